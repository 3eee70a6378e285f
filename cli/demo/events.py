"""What the demo reports while it runs. Each result is reported once, in the order of the README."""

from dataclasses import dataclass
from enum import Enum, auto

from raftchaos.analytics.results.views import Forecast
from raftchaos.cli.demo.failover import Failover
from raftchaos.client.messages.cluster import ClusterStatus
from raftchaos.faults.results.service_map import ServiceLink
from raftchaos.scan.results.report import ScanReport
from raftchaos.verdicts.results.tasks import TaskView


class Part(Enum):
    """The parts of the demo, in order. As an event, a part means that it begins."""

    WATCH = auto()
    TEST = auto()
    SCAN = auto()


@dataclass(frozen=True)
class Progress:
    """The demo begins something that takes a while."""

    text: str


@dataclass(frozen=True)
class ServiceMap:
    """The calls within the shop, as the peers have discovered them."""

    links: list[ServiceLink]


@dataclass(frozen=True)
class ScanEnded:
    """The scan of the shop's orders service has ended."""

    command: str
    """The command line that runs the same scan."""
    report: ScanReport


@dataclass(frozen=True)
class ScanLeftOut:
    """This machine cannot capture connections, so there is no scan."""

    explanation: str


DemoEvent = Part | Progress | ClusterStatus | Forecast | TaskView | Failover | ServiceMap | ScanEnded | ScanLeftOut
"""A `TaskView` is that of an experiment that has ended."""
