"""Makes the changes of members that `raftchaos.cluster.autopilot` decides on, and hands over a stopping peer's vote."""

import asyncio
import contextlib
import logging
import math
from collections.abc import Callable, Mapping
from typing import Final

from raftchaos.cluster.autopilot.failed_nodes import removal_times
from raftchaos.cluster.autopilot.members import Departure, Member, MemberReport, describe_members
from raftchaos.cluster.autopilot.voters import VoterChange, is_candidate, next_voter_change
from raftchaos.cluster.state.autopilot import ChangeAction, ChangeReason
from raftchaos.common.errors import NoQuorum, RaftchaosError
from raftchaos.common.identity.callers import AUTOPILOT, CALLER, Caller
from raftchaos.common.identity.roles import Role
from raftchaos.common.system.clock import Backoff
from raftchaos.leader.members.member_polls import POLL_TIMEOUT_SECONDS, MemberPolls
from raftchaos.leader.members.membership import MembershipManager
from raftchaos.node.context import PeerContext
from raftchaos.node.wakeups import wait_for_event, watch_state

VOTE_HANDOVER_TIMEOUT: Final = 8.0
"""The seconds for which a stopping voter waits for its successor. A handover normally takes a fraction of a second."""
LEADERSHIP_HANDOVER_TIMEOUT: Final = 1.0
"""The seconds that a leader gives its successor to take over."""
_NOTICE_INTERVAL_SECONDS: Final = 0.1  # A stopping voter repeats its notice, because the voters change.
# A change that is wanted but not possible, as for a candidate that lags, is tried again after these seconds.
_FIRST_RETRY_SECONDS: Final = 0.05
_MAX_RETRY_SECONDS: Final = 30.0
_MAX_SLEEP_SECONDS: Final = 600.0  # Removals are due by the wall clock, which may be set meanwhile.

LOGGER = logging.getLogger(__name__)


class Autopilot:
    """Keeps the wanted number of voters and removes failed observers, while this peer leads."""

    def __init__(
        self, peer: PeerContext, membership: MembershipManager, polls: MemberPolls, *, acting: Callable[[], bool]
    ) -> None:
        """Create the autopilot. `acting` returns whether this peer leads and has applied all earlier terms."""
        self._peer = peer
        self._membership = membership
        self._polls = polls
        self._acting = acting
        self._wake = watch_state(
            peer, lambda state: state.nodes, lambda state: state.autopilot, lambda state: state.unreverted_runs
        )
        polls.on_departure = self._wake.set

    @property
    def _is_in_charge(self) -> bool:
        return self._peer.state.autopilot.settings.enabled and self._acting()

    async def run(self) -> None:
        """Make one change after another whenever one is due, until cancelled."""
        # A command with a caller enters the audit trail.
        CALLER.set(Caller(AUTOPILOT, Role.ADMIN, self._peer.name, AUTOPILOT))
        retries = Backoff(_FIRST_RETRY_SECONDS, _MAX_RETRY_SECONDS)
        while True:
            self._wake.clear()
            delay = None
            if self._is_in_charge:
                await self._make_due_changes()
                delay = self._seconds_until_due()
            if delay == 0:
                delay = retries.next()
            if await self._is_woken_within(delay):
                retries.reset()

    async def _is_woken_within(self, seconds: float | None) -> bool:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await self._wake.wait()
        return self._wake.is_set()

    def _seconds_until_due(self) -> float | None:
        """Return the time until a change may be due, or None if only an event can make one due."""
        if self._expected_change() is not None:
            return 0.0
        delay = math.inf
        if Departure.RELOAD in self._polls.departures().values():
            delay = _MAX_RETRY_SECONDS  # A peer that does not return from its reload is replaced after all.
        if times := self._removal_times():
            seconds_until_removal = max(0.0, min(times.values()) - self._peer.clock.wall())
            delay = min(delay, seconds_until_removal, _MAX_SLEEP_SECONDS)
        return None if math.isinf(delay) else delay

    async def _make_due_changes(self) -> None:
        try:
            if self._expected_change() is not None:
                await self._change_voters()
            await self._remove_one_failed_node()
        except RaftchaosError as error:
            LOGGER.warning("the autopilot could not change the members, and will try again: %s", error)

    # ---- Voters

    def _members(self, reports: Mapping[str, MemberReport] | None) -> list[Member]:
        return describe_members(self._peer.log.status(), self._peer.state.nodes, self._polls.departures(), reports)

    def _expected_change(self) -> VoterChange | None:
        """Return the change that is due if all members are as healthy as the registry says."""
        return next_voter_change(self._members(None), self._peer.state.autopilot.settings.voters)

    async def _change_voters(self) -> None:
        """Poll the members, and make the change that their answers allow, if any."""
        names = [member.name for member in self._members(None) if member.is_voter or is_candidate(member)]
        first_reports = await self._polls.poll(names)
        if self._confirmed_change(first_reports) is None:
            return
        async with self._membership.exclusive_change():
            # The wait for a silent member, or for another change, has made the answers old. A second poll of those who
            # have answered takes only a round trip, unless one of them has failed meanwhile.
            polled_at = self._peer.clock.boot()
            reports = await self._polls.poll(first_reports)
            change = self._confirmed_change(reports)
            if change is None or self._peer.clock.boot() - polled_at >= POLL_TIMEOUT_SECONDS:
                return
            if change.name == self._peer.name and change.action is ChangeAction.DEMOTED:
                await self.hand_over_leadership()  # A leader cannot demote itself, so the next one does it.
            else:
                await self._membership.change_voter(change)

    def _confirmed_change(self, reports: Mapping[str, MemberReport]) -> VoterChange | None:
        if not self._is_in_charge:
            return None
        return next_voter_change(self._members(reports), self._peer.state.autopilot.settings.voters)

    # ---- Failed observers

    def _removal_times(self) -> dict[str, float]:
        return removal_times(self._peer.state, self._peer.log.status().quorum.voters)

    async def _remove_one_failed_node(self) -> None:
        """Remove a node that is due, unless it answers, as a failed peer with a full disk does."""
        now = self._peer.clock.wall()
        due_nodes = [self._peer.state.nodes[name] for name, due_at in self._removal_times().items() if due_at <= now]
        reports = await self._polls.poll(node.name for node in due_nodes)
        silent_nodes = [node for node in due_nodes if node.name not in reports]
        if silent_nodes and self._is_in_charge:
            await self._membership.remove_failed(silent_nodes[0], ChangeReason.FAILED_TOO_LONG)

    # ---- A peer that shuts down

    async def hand_over_vote(self) -> None:
        """Wait until this stopping peer has been demoted, if it votes and there is a successor. It stays a member."""
        try:
            async with asyncio.timeout(VOTE_HANDOVER_TIMEOUT):
                await self._wait_for_demotion()
                await self._wait_for_copy_of_ca_key()
        except TimeoutError:
            LOGGER.warning("no other peer has taken over the vote of this one within %g s", VOTE_HANDOVER_TIMEOUT)

    async def _wait_for_demotion(self) -> None:
        log = self._peer.log
        if self._peer.name not in log.status().quorum.voters:
            return
        changed = watch_state(self._peer, lambda state: state.autopilot)
        demotion_index = None
        while self._peer.state.autopilot.settings.enabled and (status := log.status()).quorum.has_quorum:
            self._polls.announce(Departure.STOP)
            if self._peer.name in status.quorum.voters:
                demotion_index = None
                if not await self._expects_change():
                    return
            else:
                # Until the demotion is committed, a new leader may undo it, and then needs this peer again.
                demotion_index = demotion_index or status.last_index
                if status.applied_index >= demotion_index:
                    LOGGER.info("%s has handed over its vote", self._peer.name)
                    return
            await wait_for_event(changed, _NOTICE_INTERVAL_SECONDS)
            changed.clear()

    async def _wait_for_copy_of_ca_key(self) -> None:
        """If this peer keeps its vote, wait until a voter that stays has the CA's key. All of them may be new."""
        while self._peer.name in (voters := self._peer.log.status().quorum.voters):
            departures = self._polls.departures()
            reports = await self._polls.poll([self._peer.name, *(name for name in voters if name not in departures)])
            own_report = reports.pop(self._peer.name, None)
            if own_report is None or not own_report.has_ca_key:
                return
            if not reports or any(report.has_ca_key for report in reports.values()):
                return
            await asyncio.sleep(_NOTICE_INTERVAL_SECONDS)

    async def _expects_change(self) -> bool:
        """Return whether the leader will change a voter. This peer may not have heard of a new successor yet."""
        if self._expected_change() is not None:
            return True
        try:
            await self._peer.log.read_barrier(timeout=LEADERSHIP_HANDOVER_TIMEOUT)
        except NoQuorum:
            return True  # An election is under way. The caller gives up if there is no quorum.
        return self._expected_change() is not None or self._peer.name not in self._peer.log.status().quorum.voters

    async def hand_over_leadership(self) -> None:
        """Let another voter take over if this peer leads. A voter that is shutting down is the last choice."""
        if self._peer.log.status().leader_ready:
            await self._peer.log.membership_changes.transfer_leadership(
                timeout=LEADERSHIP_HANDOVER_TIMEOUT, avoid=self._polls.departures().keys()
            )
