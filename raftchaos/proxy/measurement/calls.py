"""Records when clients call the servers behind the proxies.

Here a call begins when a client connects, or sends data after the server has responded. This needs no parser, so it
also works for encrypted and unknown protocols. Commands that are sent together count as one call.

Calls are recorded even while no experiment runs, because the time before an experiment shows the background traffic.

Those seconds are the only view of the background that a load without pauses leaves. Such a call is a round trip, which
is what a delay multiplies. Recording costs one short method call per read, made after the data has been forwarded.
"""

from collections import defaultdict
from collections.abc import Mapping
from typing import Final

from raftchaos.measurements.call_log import MAX_SLOTS, CallLog, CallSlot

_MAX_SEND_SECONDS: Final = 0.05
"""Client data that arrives this long after the start of an unanswered call begins a new call.

Some messages never get a response, and some protocols have several calls in progress on one connection.
"""


class CallCounter:
    """The calls through one proxy since the last `CallLog`, by millisecond on the boot clock."""

    __slots__ = ("affected", "calls", "latest_unanswered", "overlapping")

    def __init__(self) -> None:
        self.calls: defaultdict[int, int] = defaultdict(int)
        self.overlapping: defaultdict[int, int] = defaultdict(int)
        """The calls that began while the preceding call had no response yet."""
        self.affected: defaultdict[int, int] = defaultdict(int)
        """The calls that a fault affected individually, by the time at which it did so."""
        self.latest_unanswered: CallDetector | None = None
        """The connection of the latest call, until that call gets a response."""

    def record_affected(self, now: float) -> None:
        """Record that a fault has affected a call."""
        self.affected[int(now * 1000)] += 1

    def take_slots(self, start_ms: int) -> list[CallSlot]:
        """Return the calls with their times relative to `start_ms`, and reset the counts."""
        slots = [
            CallSlot(max(0, at_ms - start_ms), self.calls[at_ms], self.overlapping[at_ms], self.affected[at_ms])
            for at_ms in sorted({*self.calls, *self.affected})
        ]
        self.calls.clear()
        self.overlapping.clear()
        self.affected.clear()
        return slots


class CallDetector:
    """Detects the start of each call on one connection. Its methods run for every read, so they must be fast."""

    __slots__ = ("_counter", "_sending_until")

    def __init__(self, counter: CallCounter) -> None:
        self._counter = counter
        self._sending_until = 0.0  # Until this time, client data belongs to the current call.

    def on_client_activity(self, now: float) -> None:
        """Record that the client has connected or has sent data."""
        if now >= self._sending_until:
            self._sending_until = now + _MAX_SEND_SECONDS
            counter = self._counter
            at_ms = int(now * 1000)
            counter.calls[at_ms] += 1
            if counter.latest_unanswered is not None:
                counter.overlapping[at_ms] += 1
            counter.latest_unanswered = self

    def on_server_data(self, now: float) -> None:
        """Record that the server has sent data, which ends the current call."""
        self._sending_until = now
        if self._counter.latest_unanswered is self:
            self._counter.latest_unanswered = None


def take_call_log(counters: Mapping[str, CallCounter], start_ms: int, end_ms: int) -> CallLog:
    """Return the calls of all proxies, and reset their counters. The busiest proxies are left out if space runs out."""
    slots_by_proxy: dict[str, list[CallSlot] | None] = {}
    free_slots = MAX_SLOTS
    for name, counter in sorted(counters.items(), key=lambda entry: len(entry[1].calls)):
        if slots := counter.take_slots(start_ms):
            free_slots -= len(slots)
            slots_by_proxy[name] = slots if free_slots >= 0 else None
    return CallLog(start_ms, end_ms, slots_by_proxy)
