"""First on the path of a peer, this lets its analyst live `SPEED` times as fast: an hour is over in a minute.

Python imports it at the start of each process. It changes nothing but the analyst: its clocks run faster from now on,
and the times in what main tells it are translated, so that a second of the world is a minute of its recording.
"""

from __future__ import annotations

import sys

SPEED = 60.0


def hasten() -> None:
    """Replace the clocks of this process, and translate what it is told."""
    from msgspec.structs import replace

    import raftchaos.clock
    from raftchaos.clock import SystemClock
    from raftchaos.core.stats.traffic_bucket import TrafficBucket

    real = SystemClock()
    wall, boot = real.wall(), real.boot()

    class FasterClock:
        """The clocks of the analyst."""

        def wall(self) -> float:
            return wall + SPEED * (real.wall() - wall)

        def boot(self) -> float:
            return boot + SPEED * (real.boot() - boot)

    raftchaos.clock.SystemClock = FasterClock  # type: ignore[assignment, misc]

    from raftchaos.analytics.analyst import loop, protocol, service
    from raftchaos.analytics.recording import store as recording_store
    from raftchaos.analytics.recording import uptime
    from raftchaos.analytics.recording.faults import KnownFault
    from raftchaos.analytics.recording.store import ChaosAnalytics

    def then(time: float) -> float:
        return wall + SPEED * (time - wall)

    def translated(message: protocol.FromMain) -> protocol.FromMain:
        match message:
            case protocol.TrafficUpdate():
                cell = TrafficBucket.decode(message.bucket)
                return replace(message, bucket=replace(cell, at=int(then(cell.at)), step=cell.step).encode())
            case protocol.FaultUpdate():
                return replace(message, faults=tuple(map(moved, message.faults)))
            case protocol.ClusterEvent():
                return replace(message, at=then(message.at))
            case protocol.Query():
                return replace(message, deadline=boot + SPEED * (message.deadline - boot))

    def moved(fault: KnownFault) -> KnownFault:
        start = then(int(fault.start))  # as its first requests, of which only the second is known: a minute here
        return replace(fault, start=start, end=None if fault.end is None else then(fault.end))

    record = ChaosAnalytics.record_reading
    read: dict[frozenset[str], float] = {}  # when each kind of reading was taken last

    def kept(self: ChaosAnalytics, at: float, **values: float) -> None:
        """A busy machine wakes the analyst late by some of its minutes: what is read now stands for those, too."""
        kind = frozenset(values)
        for missed in range(int(read.get(kind, at) // 60) + 1, int(at // 60)):
            record(self, 60.0 * missed, **values)
        read[kind] = at
        record(self, at, **values)

    ChaosAnalytics.record_reading = kept  # type: ignore[method-assign]

    take = service.AnalystService.handle_message
    service.AnalystService.handle_message = lambda self, message: take(self, translated(message))  # type: ignore[method-assign]
    uptime.MAX_DELAY_SECONDS *= SPEED  # type: ignore[misc]  # a cell is as late as ever, and that is minutes here
    recording_store.MAX_DELAY_SECONDS = uptime.MAX_DELAY_SECONDS  # type: ignore[misc]
    loop.TICK_INTERVAL_SECONDS *= SPEED  # type: ignore[misc]
    loop.HOST_SAMPLE_INTERVAL_SECONDS = SPEED / 3  # type: ignore[misc]  # a reading in each of its minutes
    service.CLOCK_JUMP_SECONDS *= SPEED  # type: ignore[misc]
    service.SAVE_INTERVAL_SECONDS *= SPEED  # type: ignore[misc]


if "raftchaos.analytics.analyst" in sys.orig_argv:
    hasten()
