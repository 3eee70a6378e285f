"""Make a peer's analyst run `SPEED` times as fast, so that an hour passes in a minute.

With this folder first on the path, Python imports the module at the start of each process. In the analyst,
the clocks run faster, and the timestamps in messages from the main process are translated, so that one real second
becomes one minute of the recording. The main process takes readings more often, and runs the analyst from the start.
"""


# ruff: noqa: PLC0415 - the modules must be imported after their clock is replaced

import math
import sys

SPEED = 60.0


def accelerate() -> None:
    """Replace the clocks of this process, and translate the timestamps that it receives."""
    from msgspec.structs import replace

    import raftchaos.common.system.clock
    from raftchaos.common.system.clock import SystemClock
    from raftchaos.measurements.traffic_bucket import TrafficBucket

    real = SystemClock()
    wall = real.wall()
    boot = real.boot()

    class FasterClock:
        """The analyst's accelerated clocks."""

        def wall(self) -> float:
            return wall + SPEED * (real.wall() - wall)

        def boot(self) -> float:
            return boot + SPEED * (real.boot() - boot)

    raftchaos.common.system.clock.SystemClock = FasterClock  # type: ignore[assignment, misc]

    from raftchaos.analytics.analyst import insight_updater, loop, protocol, service, statistics_process
    from raftchaos.analytics.recording import uptime
    from raftchaos.analytics.recording.faults import KnownFault
    from raftchaos.analytics.recording.store import ChaosAnalytics

    def accelerated(time: float) -> float:
        return wall + SPEED * (time - wall)

    def translated(message: protocol.FromMain) -> protocol.FromMain:
        match message:
            case protocol.TrafficUpdate():
                bucket = TrafficBucket.decode(message.bucket)
                # The bucket must cover its whole minute, because seconds without a bucket are unknown.
                stretched = replace(bucket, at=int(accelerated(bucket.at)), step=int(SPEED * bucket.step))
                return replace(message, bucket=stretched.encode())
            case protocol.FaultUpdate():
                return replace(message, faults=tuple(map(translated_fault, message.faults)))
            case protocol.Observations():
                return replace(message, items=tuple(replace(item, at=accelerated(item.at)) for item in message.items))
            case protocol.Query():
                return replace(message, deadline=boot + SPEED * (message.deadline - boot))
            case _:
                return message

    def translated_fault(fault: KnownFault) -> KnownFault:
        # Round down like the fault's first requests, whose time is known only to the second, which is a minute here.
        start = accelerated(int(fault.start))
        return replace(fault, start=start, end=None if fault.end is None else accelerated(fault.end))

    record = ChaosAnalytics.record_reading
    last_reading_at: dict[frozenset[str], float] = {}  # When each kind of reading was last taken.

    def record_with_backfill(self: ChaosAnalytics, at: float, **values: float) -> None:
        """Record a reading, and repeat it for the minutes that the analyst missed because the machine was busy."""
        kind = frozenset(values)
        for missed in range(int(last_reading_at.get(kind, at) // 60) + 1, int(at // 60)):
            record(self, 60.0 * missed, **values)
        last_reading_at[kind] = at
        record(self, at, **values)

    ChaosAnalytics.record_reading = record_with_backfill  # type: ignore[method-assign]

    handle_message = service.AnalystService.handle_message
    service.AnalystService.handle_message = lambda self, message: handle_message(self, translated(message))  # type: ignore[method-assign]
    # The readings of objectives come from a Prometheus, which keeps the real time.
    assigned_objectives = service.AssignedObjectives
    service.AssignedObjectives = lambda node, tracker, _: assigned_objectives(node, tracker, real)  # type: ignore[assignment, misc]
    # A bucket's real delay is unchanged, which amounts to minutes here.
    uptime.MAX_DELAY_SECONDS *= SPEED  # type: ignore[misc]
    loop.TICK_INTERVAL_SECONDS *= SPEED  # type: ignore[misc]
    # The clock of a later process would start again from the real time.
    service._MIN_PAUSE_SECONDS = math.inf  # type: ignore[misc]
    # Fitting the models takes as long as ever, and would otherwise keep a core busy for each peer.
    statistics_process.STALL_SECONDS *= SPEED  # type: ignore[misc]
    insight_updater.UPDATE_INTERVAL_SECONDS = 30 * SPEED  # type: ignore[misc]
    insight_updater.MIN_UPDATE_INTERVAL_SECONDS = 20 * SPEED  # type: ignore[misc]
    service._MAX_FAILING_SECONDS *= SPEED  # type: ignore[misc]
    service.CLOCK_JUMP_SECONDS *= SPEED  # type: ignore[misc]
    service.SAVE_INTERVAL_SECONDS *= SPEED  # type: ignore[misc]


def feed_faster() -> None:
    """Take a reading in each accelerated minute, and start the analyst with the first."""
    from raftchaos.analytics.analyst import supervisor

    supervisor.HOST_READING_INTERVAL_SECONDS = 50 / SPEED  # type: ignore[attr-defined, misc]
    supervisor._FIRST_FIT_SECONDS = 0.0  # type: ignore[misc]


if "raftchaos.analytics.analyst" in sys.orig_argv:
    accelerate()
elif "peer" in sys.orig_argv:
    feed_faster()
