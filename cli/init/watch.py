"""The look that `raftchaos init` takes at the running system."""

import time
from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

from raftchaos.cli.peers.connection import call_peer
from raftchaos.cli.remembered_options import Options
from raftchaos.cli.views.output import print_note
from raftchaos.faults.results.service_map import DEFAULT_WATCH_SECONDS, ServiceMap
from raftchaos.onboarding.application import ApplicationDraft, while_reading
from raftchaos.suites.planning.discovery_memory import SeenSystem
from raftchaos.suites.planning.planner import environments_of

WATCH_HINT: Final = "send the service some requests meanwhile, or watch for longer with --seconds"


class Watch(NamedTuple):
    """The cluster's knowledge of the running system."""

    service_map: ServiceMap
    """What this watch has seen."""
    system: SeenSystem
    """What all watches have seen."""
    environments: Mapping[str, str]
    time_ms: int


def watch_seconds(options: Options) -> int:
    """Return how long a watch lasts."""
    return int(options.get("seconds", DEFAULT_WATCH_SECONDS))


def watch_system(peers: str, seconds: int, drafts: Sequence[ApplicationDraft]) -> Watch:
    """Watch the connections of all nodes while sending the reads of some applications."""
    if seconds:
        print_note(f"Watching the connections of all nodes for {seconds} s.")
    watched = call_peer(peers, lambda client: while_reading(drafts, client.watch_services(seconds)))
    nodes = call_peer(peers, lambda client: client.nodes())
    system = SeenSystem({service.name: service for service in watched.seen})
    return Watch(watched.service_map, system, environments_of(nodes), time.time_ns() // 1_000_000)
