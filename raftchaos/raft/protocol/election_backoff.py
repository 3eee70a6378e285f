"""Exponential backoff of the election timeout, which ends a series of elections on hosts that are too busy.

Raft needs an election timeout that is longer than a working leader's longest pause. Otherwise every leader is deposed
in turn. That pause is unknown, so the timeout doubles while elections recur, as in the eventually perfect failure
detector of Chandra and Toueg (1996). It halves again once the leader has been punctual for a while.

A leader on an overloaded host is usually late many times before it is too late. So the timeout also grows, by a smaller
factor, as a precaution when several heartbeats are late. Moving work to another thread or process would not keep the
leader punctual, because Linux shares a processor among sessions or cgroups first.

Four limits grow together, because each of them alone would depose a slow leader: the follower's election timeout, the
time in which it refuses pre-votes, the time after which a leader without answers steps down, and the time after which a
silent connection is closed. Heartbeats and keepalives keep their intervals, so a peer with a short timeout can follow
one with a long timeout. A leader whose process dies closes its connections, and is replaced as quickly as ever.

Each peer decides by itself, from the terms and messages that it sees. Peers need not agree, because timeouts affect
only when a leader is replaced. DESIGN.md explains why leases do not depend on them.
"""

import logging
from collections import deque
from typing import Final

from raftchaos.raft.protocol.state import RaftState
from raftchaos.raft.pysyncobj_adapter import now

logger = logging.getLogger(__name__)

MAX_FACTOR: Final = 8
"""The limit of the backoff, at which the default timeout is 2.4 to 4.8 s.

A leader that pauses for longer lets the leases expire, so waiting for it would gain nothing.
"""
PRECAUTION_FACTOR: Final = 3
"""The factor after late heartbeats. It is the largest at which a failover still ends before the leases expire.

With the default timeout, such a failover takes at most about 1.8 s.
"""
CALM_SECONDS: Final = 30.0
"""The timeout halves after this long without an election, and without a silence that half of it would not cover."""
_MIN_USEFUL_TERM_SECONDS: Final = 4.0
"""A term is *short* if its leader was lost sooner. A new leader needs about this long to give its first verdict.

With the time to notice the loss, elections form a series if they are less than 4.6 s apart by default.
"""
_SHORT_TERMS_BEFORE_BACKOFF: Final = 2
"""The backoff begins after this many short terms in a row. A single one may be a split vote."""
_LATE_CONTACTS_BEFORE_PRECAUTION: Final = 3
"""The precaution begins after this many late messages. One or two may be this peer's own delay while it catches up."""
_LATE_CONTACTS_WINDOW_SECONDS: Final = 5.0


class ElectionBackoff:
    """Scales the timeouts in `RaftState.timeouts`."""

    def __init__(self, state: RaftState) -> None:
        self._state = state
        self._configured = state.timeouts
        self.factor = 1
        """How many times longer than configured the timeouts are."""
        self.has_recurring_elections = False
        """Whether elections have lengthened the timeouts, rather than the precaution alone."""
        self._late_contacts_at: deque[float] = deque(maxlen=_LATE_CONTACTS_BEFORE_PRECAUTION)
        self._term_began_at: float | None = None
        """When this peer entered the current term, or None if that was before its start."""
        self._short_terms = 0
        self._contact_at: float | None = None
        """The time of the last message between leader and follower, or None if no other is to follow it promptly."""
        self._calm_since = now()

    def on_new_term(self) -> None:
        """Double the timeouts if this election continues a series."""
        began_at = self._term_began_at
        self._term_began_at = now()
        self._contact_at = None
        # A term also includes the time that it takes to notice the loss of its leader.
        is_short = began_at is not None and now() - began_at < _MIN_USEFUL_TERM_SECONDS + self._configured.election_max
        self._short_terms = self._short_terms + 1 if is_short else 0
        if not self.has_recurring_elections and self._short_terms < _SHORT_TERMS_BEFORE_BACKOFF:
            return
        self.has_recurring_elections = True
        self._calm_since = now()
        if self.factor < MAX_FACTOR:
            self._set_factor(min(2 * self.factor, MAX_FACTOR))
            logger.warning(
                "elections keep recurring, so the election timeout is now %g s instead of %g s; "
                "check whether the peers are short of CPU time, or their disks or the network are slow",
                self._state.timeouts.election_min,
                self._configured.election_min,
            )

    def on_contact(self) -> None:
        """Record a message from the leader or, on the leader, a reply from a follower."""
        previous_contact_at = self._contact_at
        contact_at = now()
        self._contact_at = None if self._state.is_resting else contact_at
        # An observer gets fewer heartbeats, so its silences say nothing about the leader.
        if previous_contact_at is None or not self._state.is_voter:
            return
        silence = contact_at - previous_contact_at
        if silence > self._state.timeouts.election_min / 2:
            self._calm_since = contact_at
        if silence > self._configured.election_min / 2 and self.factor <= PRECAUTION_FACTOR:
            self._on_late_contact()

    def _on_late_contact(self) -> None:
        """Begin or prolong the precaution if several messages have been late within a short time."""
        times = self._late_contacts_at
        times.append(now())
        if len(times) < _LATE_CONTACTS_BEFORE_PRECAUTION or times[-1] - times[0] > _LATE_CONTACTS_WINDOW_SECONDS:
            return
        self._calm_since = now()
        if self.factor < PRECAUTION_FACTOR:
            self._set_factor(PRECAUTION_FACTOR)
            logger.info("heartbeats are late, so the election timeout is now %g s", self._state.timeouts.election_min)

    def shrink_if_calm(self) -> None:
        """Halve the timeouts if they have been longer than necessary for `CALM_SECONDS`."""
        if self.factor == 1 or now() - self._calm_since < CALM_SECONDS:
            return
        self._calm_since = now()
        self._set_factor(self.factor // 2)
        if self.factor == 1:
            self.has_recurring_elections = False
        logger.info("the leader is stable, so the election timeout is back at %g s", self._state.timeouts.election_min)

    def _set_factor(self, factor: int) -> None:
        self.factor = factor
        self._state.timeouts = self._configured.lengthened(factor)
