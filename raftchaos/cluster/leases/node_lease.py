"""The node's side of the lease protocol, in which only contact with a quorum renews the lease.

The node sends pings to the leader and records when it sent each one. The leader's reply, a pong, proves that the leader
had a quorum after the ping arrived. No leader is allowed to declare the node failed until that ping is
`limits.NODE_FAILURE_TIMEOUT` seconds old. That timeout covers two periods: the node may keep faults active until the
ping is `limits.LEASE_SECONDS` old, and then has `limits.REVERT_BUDGET` seconds to revert them.

All times are in seconds of this machine's boot clock, and are never compared with the clock of another machine.
"""

import math
from dataclasses import dataclass
from typing import Final, NamedTuple

from raftchaos.common import limits

MAX_OPEN_PINGS: Final = 40
"""The maximum number of unanswered pings that a node remembers. A node sends this many in 20 s."""
MAX_PENDING_PONGS: Final = 12
"""The maximum number of pongs (replies to pings) that wait on a node. A node receives this many in 6 s.

Each pong carries a commit index, and waits until the node has applied the Raft log up to that index.
"""


@dataclass(frozen=True, slots=True)
class LeaseChange:
    """How a call to a method of `NodeLease` changed the lease.

    If both fields are set, an old lease expired and then a new one began.
    """

    renewed: bool = False
    """Whether the lease was extended, or a new one began."""
    expired_epoch: int | None = None
    """The epoch of a lease that has just expired, or None. Faults started under that lease must end permanently."""


UNCHANGED = LeaseChange()


class _SentPing(NamedTuple):
    sent_at: float
    is_resting: bool


class _PendingPong(NamedTuple):
    """A pong that takes effect once the node has applied the log up to `commit_index`."""

    ping_sent_at: float
    commit_index: int


class NodeLease:
    """The lease of a node, from one start of its process until the process exits.

    An *epoch* is one uninterrupted lease. An epoch begins when a pong takes effect while no lease is valid, and ends
    when the lease expires. A fault must not outlive the epoch in which it was permitted or started, so callers record
    the current epoch whenever they act on a fault. Epochs are numbered from 1, and 0 means that there has never been a
    lease.
    """

    def __init__(self) -> None:
        self._sent_pings: dict[int, _SentPing] = {}
        self._pending_pongs: list[_PendingPong] = []
        self._seq = 0
        self._newest_pong = 0
        self._applied_index = 0
        self._end = 0.0
        self._confirmed_at = 0.0
        self._needed_since = math.inf  # When the first ping since the latest rest was sent.
        self._epoch = 0
        self._epoch_is_open = False  # True from the start of an epoch until `check` reports its expiry.

    @property
    def end(self) -> float:
        """The expiry time of the latest lease in boot seconds, or 0.0 if there has never been one."""
        return self._end

    @property
    def confirmed_at(self) -> float:
        """When the latest answered ping was sent, in boot seconds, or 0.0 if none has been answered."""
        return self._confirmed_at

    @property
    def is_wanted(self) -> bool:
        """Whether the latest ping asked for a lease. It is true before the first ping."""
        return not (self._seq and self._sent_pings[self._seq].is_resting)

    @property
    def epoch(self) -> int:
        """The epoch of the latest lease."""
        return self._epoch

    @property
    def newest_pong(self) -> int:
        """The highest sequence number of any received pong.

        The next ping includes this number, to show the leader that its pongs reach the node.
        """
        return self._newest_pong

    def is_valid(self, now: float) -> bool:
        """Return whether the lease is valid now. This is correct even if `check` has not yet reported an expiry."""
        return self._epoch_is_open and now < self._end

    def age(self, now: float) -> float | None:
        """Return the seconds since the ping that last renewed the lease, or None if there was none since a rest."""
        if self._end < self._needed_since + limits.LEASE_SECONDS:
            return None
        return now - (self._end - limits.LEASE_SECONDS)

    def begin_rest(self) -> None:
        """Note that the node lets its lease expire on purpose. The lease stays valid until then."""
        self._needed_since = math.inf

    def ping(self, now: float, *, is_resting: bool = False) -> int:
        """Record a new ping and return its sequence number.

        Only the last `MAX_OPEN_PINGS` pings are remembered. The pong for the ping of a resting node renews nothing.
        """
        self._seq += 1
        if not is_resting:
            self._needed_since = min(self._needed_since, now)
        self._sent_pings[self._seq] = _SentPing(now, is_resting)
        self._sent_pings.pop(self._seq - MAX_OPEN_PINGS, None)
        return self._seq

    def on_pong(self, seq: int, commit_index: int, now: float) -> LeaseChange:
        """Process the pong for the ping `seq`. The pong takes effect once the log is applied up to `commit_index`.

        A pong is accepted for any remembered ping, not only the newest, because on a slow link the newest ping is
        always still in flight.

        A pong is also accepted from a leader that has since been deposed. This is safe because a quorum confirmed that
        leader before the next election. The new leader waits for at least a whole lease after the election before it
        declares any node failed.
        """
        ping = self._sent_pings.get(seq)
        if ping is None:
            return self.check(now)
        self._newest_pong = max(self._newest_pong, seq)
        self._confirmed_at = max(self._confirmed_at, ping.sent_at)
        if ping.is_resting:
            return self.check(now)
        self._pending_pongs.append(_PendingPong(ping.sent_at, commit_index))
        del self._pending_pongs[:-MAX_PENDING_PONGS]
        return self._take_effect(now)

    def on_applied(self, applied_index: int, now: float) -> LeaseChange:
        """Record the node's applied index, and let the pongs that waited for that index take effect.

        A node that lags behind the leader's commit index may have missed an emergency stop, and so must not renew its
        lease.
        """
        self._applied_index = max(self._applied_index, applied_index)
        return self._take_effect(now)

    def check(self, now: float) -> LeaseChange:
        """Return whether the lease has just expired, as a `LeaseChange`. Each expiry is reported exactly once.

        Call this method when the time `end` is reached, even if no message arrives.
        """
        if self._epoch_is_open and now >= self._end:
            self._epoch_is_open = False
            return LeaseChange(expired_epoch=self._epoch)
        return UNCHANGED

    def _take_effect(self, now: float) -> LeaseChange:
        """Renew the lease with the newest pong whose commit index has been applied.

        An expired lease is never extended. A new epoch begins instead.
        """
        expired_epoch = self.check(now).expired_epoch
        ping_times = [pong.ping_sent_at for pong in self._pending_pongs if pong.commit_index <= self._applied_index]
        if not ping_times:
            return LeaseChange(expired_epoch=expired_epoch)
        self._pending_pongs = [pong for pong in self._pending_pongs if pong.commit_index > self._applied_index]
        end = max(ping_times) + limits.LEASE_SECONDS
        if end <= now or (self._epoch_is_open and end <= self._end):
            return LeaseChange(expired_epoch=expired_epoch)
        if not self._epoch_is_open:
            self._epoch_is_open = True
            self._epoch += 1
        self._end = end
        return LeaseChange(renewed=True, expired_epoch=expired_epoch)
