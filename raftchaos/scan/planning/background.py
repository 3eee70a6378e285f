"""The work that a service does between requests: its subscriptions, and the calls that it repeats."""

from collections.abc import Collection, Iterable
from dataclasses import dataclass
from itertools import pairwise
from typing import Final

from raftchaos.proxy.results.calls import Call, CallKind, CallOutcome
from raftchaos.scan.model.profiles import CallKey, call_key, group_by_key
from raftchaos.scan.model.transactions import DATA_KINDS

_SUBSCRIPTION_BY_CANCELLATION: Final = {
    "UNSUBSCRIBE": "SUBSCRIBE",
    "PUNSUBSCRIBE": "PSUBSCRIBE",
    "SUNSUBSCRIBE": "SSUBSCRIBE",
    "UNLISTEN": "LISTEN",
    "basic.cancel": "basic.consume",
}
_MAX_EARLY_CALLS: Final = 10_000
"""The number of calls that are kept from the start of the service, whose migrations may make many more."""
_MIN_CYCLE_SECONDS: Final = 0.5
"""The shortest wait for background calls. It is longer than an immediate retry or reconnection takes."""
PERIOD_MARGIN: Final = 1.5
"""The multiple of its period within which a poller is expected, which allows for jitter."""


@dataclass(frozen=True)
class BackgroundCall:
    """A call that the idle service repeats, or with which it waits for messages."""

    example: Call
    period_seconds: float | None = None
    """The longest time between two calls, or None for a subscription. It is infinite if it could not be measured."""
    subscribers: int = 1
    """The number of connections that have the subscription."""

    @property
    def key(self) -> CallKey:
        return call_key(self.example)

    def is_repeated_by(self, call: Call) -> bool:
        """Return whether a call repeats this one, with no failure that the example did not have.

        The outcome need not be a success: a long poll stays pending, and a poller may always get 404.
        """
        failures = {CallOutcome.CONNECTION_LOST, CallOutcome.ERROR} - {self.example.outcome}
        return call_key(call) == self.key and call.outcome not in failures


class BackgroundLog:
    """The subscriptions in force, and the early calls of possible pollers. Unlike a trace, it outlives each trial."""

    def __init__(self) -> None:
        self._subscriptions: dict[tuple[int, str], Call] = {}
        self.early_calls: dict[int, Call] = {}
        """The first calls since the start that may come from a poller, by their IDs."""

    def update(self, calls: Iterable[Call], open_connections: Collection[int]) -> None:
        """Take calls into account that have started or changed."""
        for call in calls:
            if may_poll(call) and len(self.early_calls) < _MAX_EARLY_CALLS:
                self.early_calls[call.id] = call
            if _waits_for_messages(call):
                self._subscriptions[call.connection, call.name] = call
            else:
                ended_name = _SUBSCRIPTION_BY_CANCELLATION.get(call.name, call.name)
                self._subscriptions.pop((call.connection, ended_name), None)
        self._subscriptions = {
            key: call for key, call in self._subscriptions.items() if call.connection in open_connections
        }

    @property
    def subscriptions(self) -> dict[CallKey, Call]:
        """The subscriptions that are in force. A blocked call, such as BLPOP, counts as one."""
        return {call_key(call): call for call in self._subscriptions.values()}

    def waiting_calls(self, key: CallKey) -> list[Call]:
        """Return the subscription or blocked call with this key on each connection that has one."""
        return [call for call in self._subscriptions.values() if call_key(call) == key]

    def count_subscribers(self, key: CallKey) -> int:
        """Return the number of connections with a subscription.

        Blocked calls count as a single subscriber, because their number changes all the time.
        """
        calls = (call for call in self._subscriptions.values() if call_key(call) == key)
        return len({call.name if call.outcome is CallOutcome.PENDING else call.connection for call in calls})

    def absent(self, usual_calls: Iterable[BackgroundCall], recent_calls: Iterable[Call]) -> list[BackgroundCall]:
        """Return the usual calls that are neither in force as subscriptions, nor repeated by a recent call."""
        polls = list(filter(may_poll, recent_calls))
        return [
            usual
            for usual in usual_calls
            if self.count_subscribers(usual.key) < usual.subscribers and not any(map(usual.is_repeated_by, polls))
        ]


def cycle_seconds(calls: Iterable[BackgroundCall]) -> float:
    """Return the time within which each of these calls is made."""
    return _MIN_CYCLE_SECONDS + PERIOD_MARGIN * max((call.period_seconds or 0.0 for call in calls), default=0.0)


def _waits_for_messages(call: Call) -> bool:
    if call.name in _SUBSCRIPTION_BY_CANCELLATION.values():
        return call.outcome is CallOutcome.ANSWERED
    return call.kind is CallKind.BLOCKING and call.outcome is CallOutcome.PENDING


def may_poll(call: Call) -> bool:
    """Return whether a call would be background work if the idle service repeated it."""
    # Pings are left out, because they rightly stop when their pooled connection is closed.
    return call.kind in DATA_KINDS


def periodic_calls(idle_calls: Iterable[Call], earlier_calls: Iterable[Call], end: float) -> list[BackgroundCall]:
    """Return the calls that the idle service was still repeating at the time `end`.

    Args:
        earlier_calls: Calls from before the idle time that no request explains. They show the period of a slow poller.
    """
    last_earlier_starts = {call_key(call): call.started_at for call in earlier_calls}
    periodic = []
    for key, calls in group_by_key(filter(may_poll, idle_calls)).items():
        starts = [call.started_at for call in calls]
        for known_starts in (starts, [last_earlier_starts.get(key, starts[0]), *starts]):
            period = max((later - earlier for earlier, later in pairwise(known_starts)), default=0.0)
            if end - starts[-1] < 2 * period:
                periodic.append(BackgroundCall(calls[-1], period))
                break
    return periodic
