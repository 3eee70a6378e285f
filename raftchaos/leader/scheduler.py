"""The cron scheduler, which starts the tasks of schedules, and the runs of suites, when they are due.

Missed firings do not pile up. Only the last one counts, and only within `startingDeadlineSeconds`.
"""

import logging
from collections.abc import Awaitable, Callable
from typing import Final

from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.ownership import all_schedules
from raftchaos.cluster.state_machine.commands import FireSchedule, FireSuite
from raftchaos.common.errors import ApiServerFailed, RaftchaosError
from raftchaos.experiments.schedules import AnySchedule, Schedule, ScheduleTiming
from raftchaos.experiments.spec.cron import latest_due_ms, next_due_ms
from raftchaos.leader.schedule_warnings import ClusterWarnings, describe_obstacle, obstacle_for, should_wait
from raftchaos.leader.target_lookup import TargetResolver, look_up_targets
from raftchaos.node.context import PeerContext
from raftchaos.node.log_clock import MAX_DRIFT_SECONDS
from raftchaos.node.wakeups import wait_for_event, watch_state

_MIN_SLEEP_SECONDS: Final = 1.0
_MAX_SLEEP_SECONDS: Final = 60.0  # Sleeps are limited because the wall clock may be set during one.

LOGGER = logging.getLogger(__name__)


class Scheduler:
    """Fires schedules while this peer leads.

    Each firing is recorded in the replicated log, so a new leader never repeats one.
    """

    def __init__(
        self,
        peer: PeerContext,
        *,
        acting: Callable[[], bool],
        resolve_pods: TargetResolver,
        ask_for_warnings: Callable[[], Awaitable[ClusterWarnings]],
    ) -> None:
        """Create the scheduler.

        Args:
            acting: Returns whether this peer is the leader and has applied the log entries of all earlier leaders.
            resolve_pods: Returns the given experiment with its target pods looked up.
            ask_for_warnings: Returns the warnings of all nodes, within a bounded time.
        """
        self._peer = peer
        self._is_active_leader = acting
        self._resolve_pods = resolve_pods
        self._ask_for_warnings = ask_for_warnings
        # These hold the problems that were logged for the schedules, so that each problem is logged only once.
        self._logged_invalid_timings: set[tuple[str, ScheduleTiming]] = set()
        self._logged_pod_failures: dict[str, int] = {}
        self._wake = watch_state(peer, lambda state: state.schedules, lambda state: state.suites)

    async def run(self) -> None:
        """Fire due schedules until cancelled."""
        while True:
            now_ms = self._now_ms()
            active_schedules = _active_schedules(self._peer.state)
            if self._is_active_leader():
                for schedule in active_schedules:
                    if _clock_was_set_back(schedule, now_ms) or 0 < schedule.next_due_ms <= now_ms:
                        await self._fire(schedule)
            delays_ms = (schedule.next_due_ms - self._now_ms() for schedule in active_schedules if schedule.next_due_ms)
            delay_seconds = min(delays_ms, default=_MAX_SLEEP_SECONDS * 1000) / 1000
            timeout = None
            if active_schedules and self._is_active_leader():
                timeout = min(max(delay_seconds, _MIN_SLEEP_SECONDS), _MAX_SLEEP_SECONDS)
            await wait_for_event(self._wake, timeout)
            self._wake.clear()

    def _now_ms(self) -> int:
        return int(self._peer.clock.wall() * 1000)

    async def _fire(self, schedule: AnySchedule) -> None:
        now_ms = self._now_ms()
        name = schedule.name
        deadline_seconds = schedule.starting_deadline_seconds
        try:
            next_ms = _next_firing_ms(schedule, now_ms)
            if _clock_was_set_back(schedule, now_ms):
                # Only correct the due time. The command starts no task, because it carries no experiment.
                command_type = FireSchedule if isinstance(schedule, Schedule) else FireSuite
                await self._propose(command_type(self._peer.state.term, name, schedule.next_due_ms, next_ms))
                return
            last_due_ms = latest_due_ms(schedule.timing, schedule.next_due_ms, now_ms)
        # The peer that accepted the schedule may support a time zone or cron syntax that this peer does not.
        except (ValueError, KeyError) as error:
            if (name, schedule.timing) not in self._logged_invalid_timings:
                message = (
                    "this peer cannot compute when the schedule %s is due (%s); "
                    "the schedule will not fire until another peer leads"
                )
                LOGGER.error(message, name, error)
            self._logged_invalid_timings.add((name, schedule.timing))
            return
        late_seconds = (now_ms - last_due_ms) / 1000
        skip_reason = (
            f"it was due {late_seconds:.0f} s ago and missed its starting deadline"
            if late_seconds > deadline_seconds
            else ""
        )
        if isinstance(schedule, Schedule):
            await self._fire_experiment(schedule, next_ms, skip_reason)
        else:  # Its run looks up the targets and their warnings for each experiment.
            term = self._peer.state.term
            await self._propose(FireSuite(term, name, schedule.next_due_ms, next_ms, last_due_ms, skip_reason))

    async def _fire_experiment(self, schedule: Schedule, next_ms: int, skip_reason: str) -> None:
        name = schedule.name
        orchestration = None
        try:
            if not skip_reason:
                orchestration = await look_up_targets(schedule.orchestration, self._peer.state, self._resolve_pods)
        # The Kubernetes API server may be restarting, so retry until the deadline.
        except ApiServerFailed as error:
            if self._logged_pod_failures.get(name) != schedule.next_due_ms:
                LOGGER.warning("the schedule %s is due, but its pods cannot be listed yet: %s", name, error.message)
            self._logged_pod_failures[name] = schedule.next_due_ms
            return
        except RaftchaosError as error:
            skip_reason = error.message
        if orchestration is not None and not schedule.run_despite_warnings:
            obstacle = obstacle_for(await self._ask_for_warnings(), self._peer.state, orchestration)
            if obstacle is not None:
                if should_wait(obstacle, schedule, self._peer.state, self._now_ms()):
                    return
                orchestration = None
                skip_reason = describe_obstacle(obstacle)
                LOGGER.warning("the schedule %s skips its run: %s", name, skip_reason)
        await self._propose(
            FireSchedule(
                term=self._peer.state.term,
                name=name,
                at_ms=schedule.next_due_ms,
                next_ms=next_ms,
                orchestration=orchestration,
                reason=skip_reason,
            )
        )

    async def _propose(self, command: FireSchedule | FireSuite) -> None:
        try:
            result = (await self._peer.propose(command)).result
            if result.get("cannotStart"):
                skip = type(command)(command.term, command.name, command.at_ms, command.next_ms, reason=result["error"])
                await self._peer.propose(skip)
        except RaftchaosError as error:  # The next iteration or the next leader retries.
            LOGGER.warning("the schedule %s is due, but could not start: %s", command.name, error.message)


def _active_schedules(state: ClusterState) -> list[AnySchedule]:
    return [schedule for _, schedule in all_schedules(state) if not schedule.suspended]


def _clock_was_set_back(schedule: AnySchedule, now_ms: int) -> bool:
    """Return whether the clock is now behind `planned_ms`, the time at which the schedule's due time was computed.

    If so, the due time came from a clock that was running ahead. It may be too late and must be computed again.
    """
    return schedule.planned_ms > now_ms + MAX_DRIFT_SECONDS * 1000


def _next_firing_ms(schedule: AnySchedule, now_ms: int) -> int:
    """Return the next firing time that has not started a task yet.

    If the clock was set back, a firing time that has already started a task can lie in the future again.
    """
    used_times_ms = {firing.at_ms for firing in schedule.firings if firing.task}
    firing_ms = next_due_ms(schedule.timing, now_ms, schedule.name)
    while firing_ms in used_times_ms:
        firing_ms = next_due_ms(schedule.timing, firing_ms, schedule.name)
    return firing_ms
