"""The services that discovery has seen, over all of its watches. Suites plan their cells from it.

One watch lasts seconds, and misses a rare call or lookup. `raftchaos.suites.planning.discovery_memory` adds each
watch to what is known, and the state machine only stores the result.
"""

from collections.abc import Mapping
from typing import Final

from raftchaos.common.records.record import Count, Record
from raftchaos.experiments.suite_plan import ServiceName
from raftchaos.faults.results.inventory import PodController, ServiceKind
from raftchaos.faults.results.service_map import InstanceChoice

MAX_SEEN_BYTES: Final = 2 * 1024 * 1024
"""The encoded size beyond which the services that were seen longest ago are forgotten. It holds 10,000 links."""


class SeenLink(Record, frozen=True, omit_defaults=True):
    """The calls from a service to all ports of one dependency."""

    dependency: ServiceName
    node: str
    """A node on which the calls were seen."""
    seen_day: Count
    """The latest day on which they were seen, counted from 1970. A finer time would change with every watch."""
    protocol: str | None = None
    is_protocol_guessed: bool = False
    speaks_http: bool = False
    server_nodes: tuple[str, ...] = ()
    has_lasting_connections: bool = False
    is_idle: bool = False
    """Whether no watch has seen any traffic on its connections."""
    host_name: str | None = None
    addresses: tuple[str, ...] = ()
    """For a dependency without a peer, the latest addresses that were dialed, as HOST:PORT."""
    is_quiet: bool = False
    """Whether its connections carried no traffic during any watch, although they may have shortly before."""
    is_encrypted: bool = False
    instance_count: Count = 1
    """The instances or addresses of the dependency that the service could dial at the latest watch."""
    instance_choice: InstanceChoice | None = None
    name_server_count: Count = 0
    cluster_host_name: str | None = None
    """The DNS name of the Kubernetes Service whose ClusterIP was dialed."""


class SeenService(Record, frozen=True, omit_defaults=True):
    """A service as it last ran, with all the links that it was seen to have."""

    name: ServiceName
    kind: ServiceKind
    nodes: tuple[str, ...]
    seen_day: Count
    aliases: tuple[str, ...] = ()
    instance_count: Count = 1
    container: str | None = None
    """For a Compose service, the name of one container on the first of `nodes`."""
    listens: bool = False
    release: ServiceName | None = None
    links: tuple[SeenLink, ...] = ()
    is_gone: bool = False
    """Whether the latest watch has shown that it runs nowhere."""
    bound_services: tuple[ServiceName, ...] = ()
    """The other services that systemd takes down with a restart of this one."""
    controller: PodController | None = None
    has_volumes: bool = False
    """Whether its pods can write to volumes that outlast them."""
    other_calls: tuple[ServiceName, ...] = ()
    """The dependencies that get no cells, since they were seen only behind a proxy of raftchaos or during a fault."""
    ports: tuple[Count, ...] = ()
    """The lowest TCP ports on which it listens."""
    unix_sockets: tuple[str, ...] = ()
    """The paths of some Unix sockets that it was seen to serve or to be connected to, unless it runs in pods."""
    server_program: str | None = None
    """The program that listens on all of its ports, such as nginx, or None unless there is exactly one."""


SeenServices = Mapping[str, SeenService]
