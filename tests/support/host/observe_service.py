"""Watch SERVICE and its DEPENDENCY on this host as a peer does, and print each result as a line of JSON."""

import signal
import sys

import msgspec

from raftchaos.faults.discovery.containers import ContainerReader
from raftchaos.faults.discovery.inventory import read_inventory
from raftchaos.faults.observation.instances import InstanceFinder, Observation
from raftchaos.faults.observation.observer import ObservationResult, ServiceObserver
from raftchaos.faults.selection.resolver import ServiceResolver
from raftchaos.faults.spec.resolved import ResolvedStep
from raftchaos.faults.traffic import Selection


def print_result(result: ObservationResult) -> None:
    sys.stdout.buffer.write(msgspec.json.encode(result) + b"\n")
    sys.stdout.flush()


if __name__ == "__main__":
    containers = ContainerReader()
    finder = InstanceFinder(ServiceResolver(lambda: read_inventory(containers.read())), None)
    ServiceObserver(Observation(Selection(*sys.argv[1:]), ResolvedStep("none", "none", (), 1.0)), finder, print_result)
    signal.pause()
