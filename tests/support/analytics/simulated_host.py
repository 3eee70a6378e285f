"""A host whose readings pass through the real supervisor and the real analyst, in one process and in simulated time."""

from collections.abc import Callable, Mapping
from pathlib import Path

from raftchaos.analytics.analyst.protocol import FROM_MAIN, HOST_READING_INTERVAL_SECONDS, FromMain, HostReading
from raftchaos.analytics.analyst.service import AnalystService
from raftchaos.analytics.analyst.supervisor import AnalystProcess
from raftchaos.analytics.insights.metric_model import fit_all
from raftchaos.analytics.results.recorded_metrics import with_mountpoint
from raftchaos.analytics.results.views import Insight
from raftchaos.common import limits
from raftchaos.common.records.frames import frame_receiver
from tests.support.fakes.fake_clock import FakeClock

START = 1_700_000_000.0 // 3600 * 3600
DISK = with_mountpoint("/var")
Usage = Callable[[float], float]
"""Returns a usage in percent, given the seconds since `START`."""


class SimulatedHost:
    """Takes the place of the sockets, the processes and the samplers."""

    def __init__(
        self, folder: Path, usages: Mapping[str, Usage], *, may_pause: bool = True, now: float = START
    ) -> None:
        """Start a peer. `usages` may have the keys `cpu`, `memory` and `disk`; the others are constant.

        With the key `inodes`, the disk also has a limited number of those.
        """
        self.clock = FakeClock(now)
        self.supervisor = AnalystProcess(folder, "node-1", self.clock)
        self.service: AnalystService | None = None
        self.start_count = 0
        self.fit_times: list[float] = []
        """When the models were fitted, in seconds since `START`."""
        self.running_seconds = 0.0
        self._folder = folder
        self._usages: dict[str, Usage] = {"cpu": lambda _: 5.0, "memory": lambda _: 40.0, "disk": lambda _: 20.0}
        self._usages |= usages
        self._may_pause = may_pause
        self.supervisor.start()

    @property
    def elapsed(self) -> float:
        """The seconds since `START`."""
        return self.clock.now - START

    def insight(self, metric: str = DISK) -> Insight | None:
        """Return the insight that the main process reports."""
        return next((insight for insight in self.supervisor.report.insights if insight.metric == metric), None)

    def run(self, seconds: float, until: Callable[[], object] = lambda: False) -> None:
        """Take readings for `seconds`, or until a condition holds."""
        end = self.clock.now + seconds
        while self.clock.now < end and not until():
            self.clock.now += HOST_READING_INTERVAL_SECONDS
            values = {resource: usage(self.elapsed) for resource, usage in self._usages.items()}
            gauges = {"cpu_percent": values["cpu"], "memory_percent": values["memory"]}
            inodes = {"/var": values["inodes"]} if "inodes" in values else {}
            self.supervisor.observe(HostReading(self.clock.now, gauges, {"/var": values["disk"]}, inodes))
            if not self._may_pause:
                self.supervisor.request_report()
            self.work()
            if self.service is not None:
                self.running_seconds += HOST_READING_INTERVAL_SECONDS

    def work(self) -> None:
        """Let the analyst work, if the supervisor wants it to run."""
        if not self.supervisor.is_running:
            return
        if self.service is None:
            self.start_count += 1
            self.service = AnalystService(self._folder, "node-1", self.clock, start=self.supervisor._connect())
        self.deliver()
        updater = self.service._insight_updater
        updater.tick(self.clock.boot())
        while request := updater.next_request():
            if self.elapsed not in self.fit_times:
                self.fit_times.append(self.elapsed)
            request.on_done(fit_all([request.subject])[request.subject.metric])
        self.supervisor._on_message(self.service.tick())
        self.deliver()
        if not self.supervisor.is_running:
            self.service = None

    def deliver(self) -> None:
        """Pass the queued messages to the analyst, and its replies to the supervisor."""
        assert self.service is not None
        messages: list[FromMain] = []
        receive = frame_receiver(FROM_MAIN, messages.append, limits.MAX_ANALYST_MESSAGE_BYTES)
        while self.supervisor._queue:
            receive(self.supervisor._queue.popleft())
        for message in messages:
            if (reply := self.service.handle_message(message)) is not None:
                self.supervisor._on_message(reply)
