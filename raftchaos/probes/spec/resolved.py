"""The resolved form of probes and loads, in which every name is looked up and every default is filled in."""

from collections.abc import Mapping
from enum import StrEnum
from typing import Annotated, Any, Final

from msgspec import Meta
from msgspec.structs import replace

from raftchaos.common import limits
from raftchaos.common.node_selection import TargetRule
from raftchaos.common.records.record import Record, is_plain
from raftchaos.probes.catalog import http, probe_traits, service
from raftchaos.probes.catalog.base import EvidenceSource, ProbeType, SampleKind
from raftchaos.probes.spec.load_parameters import LoadParameters

DEFAULT_MAX_OUTAGE_SECONDS: Final = 5
"""The default length of the longest burst of failures that a probe tolerates."""
BoundedName = Annotated[str, Meta(max_length=limits.MAX_NAME_LENGTH)]


class ProbePhase(StrEnum):
    """A phase in which a probe must pass: before the first fault, while the steps run, or after the faults."""

    BEFORE = "before"
    CHAOS = "chaos"
    AFTER = "after"


class SourcePolicy(StrEnum):
    """Which nodes run a probe or load: a single active node (replaced if it is lost), or all target nodes."""

    ONE = "one"
    TARGETS = "targets"


class ResolvedProbe(Record, frozen=True, omit_defaults=True):
    """A repeated check of the service.

    `parameters` and `expect` include all defaults, and use the camelCase keys of documents. `raftchaos.probes.catalog`
    defines these keys for each probe type, and `raftchaos.verdicts.evaluation` decides when the steady state is
    breached.
    """

    name: BoundedName
    type: str
    parameters: Mapping[str, Any]
    expect: Mapping[str, Any]
    during: tuple[ProbePhase, ...] = (ProbePhase.BEFORE, ProbePhase.CHAOS, ProbePhase.AFTER)
    source_nodes: SourcePolicy | TargetRule = SourcePolicy.ONE
    """The nodes that run the probe."""
    interval_seconds: Annotated[float, Meta(gt=0, le=3600)] = 1.0
    timeout_seconds: Annotated[float, Meta(gt=0, le=60.0)] = 1.0
    derives_timeout: bool = False
    """Whether `timeout_seconds` applies only before the first fault, and is then derived from the response times."""
    max_outage_seconds: Annotated[int, Meta(ge=0, le=600)] = DEFAULT_MAX_OUTAGE_SECONDS
    """The length of the longest burst of failures that is tolerated."""
    failure_threshold: Annotated[int, Meta(ge=1, le=100)] = 3
    """The number of consecutive failures after which a step can be ended early."""
    success_threshold: Annotated[int, Meta(ge=1, le=100)] = 1
    """The number of consecutive successes required for the service to count as healthy.

    The evaluation requires at least 5, even if this value is lower.
    """
    allows_extra_checks: bool = False
    """Whether the probe may run more often than `interval_seconds` after it has seen a failure."""
    expects_scattered_errors: bool = False
    """Whether the probe makes those extra checks from the first fault on, without waiting for a failure."""
    is_recovery_check: bool = False
    """Whether raftchaos added this probe to check that a load works again after the faults.

    Such a probe can fail a task. It cannot make a task pass, because the document states no expectation for it.
    """
    objective: BoundedName | None = None
    """The objective from which a `prometheus` probe gets its parameters and its limits when the task is submitted."""
    preferred_nodes: tuple[BoundedName, ...] = ()
    """The nodes that could query that objective then, or that ran the service which the probe observes."""
    calls_loopback: bool = False
    """Whether the probe has a loopback address and no `from`, so that it gets its nodes when the task is submitted."""
    shared_nodes: tuple[BoundedName, ...] = ()
    """The nodes on which a watcher of other instances has some left if the tested service is watched there too."""

    def __post_init__(self) -> None:
        if not (
            is_plain(self.parameters, limits.MAX_DOCUMENT_DEPTH) and is_plain(self.expect, limits.MAX_DOCUMENT_DEPTH)
        ):
            raise ValueError("the parameters are not plain data, or are nested too deeply")

    def as_written(self) -> ResolvedProbe:
        """Return the probe without what it has got from its objective, and without the nodes that it was given."""
        if self.calls_loopback:
            return replace(self, source_nodes=SourcePolicy.ONE, calls_loopback=False, preferred_nodes=())
        if self.objective is None:
            return replace(self, preferred_nodes=())
        expect = {key: value for key, value in self.expect.items() if key not in ("above", "below")}
        return replace(self, parameters={}, expect=expect, preferred_nodes=())

    @property
    def traits(self) -> ProbeType:
        """The catalog entry of the probe's type."""
        return probe_traits(self.type)

    @property
    def sends_requests(self) -> bool:
        """Whether the probe judges the service by nothing but the requests that it sends to it."""
        return self.traits.source is EvidenceSource.REQUEST

    @property
    def counts_traffic(self) -> bool:
        """Whether the probe counts the requests of proxies or loads, instead of making checks."""
        return self.traits.samples is SampleKind.TRAFFIC

    @property
    def watches_service(self) -> bool:
        """Whether the probe records a service's activity, instead of making checks."""
        return self.type == service.PROBE.type  # The state machine asks this, and must not look up traits.

    @property
    def watched_service(self) -> str | None:
        """The service of a `service` probe, or None for any other type."""
        name: str | None = self.parameters.get("service") if self.watches_service else None
        return name

    @property
    def watched_dependency(self) -> str | None:
        """The dependency or external host that a `service` probe names, if any."""
        dependency: str | None = self.parameters.get("dependency") or self.parameters.get("externalHost")
        return dependency

    @property
    def watch_role(self) -> service.WatchRole | None:
        """The role of a `service` probe whose instances get no fault, or None for any other probe."""
        role: service.WatchRole | None = self.parameters.get("role") if self.watches_service else None
        return role

    @property
    def watches_tested_service(self) -> bool:
        """Whether it is a `service` probe without a role, as opposed to a watcher of callers or other instances."""
        return self.watches_service and self.watch_role is None

    @property
    def judges_fault_windows(self) -> bool:
        """Whether its expectations must hold under each step. A `service` probe has rules of its own instead."""
        return ProbePhase.CHAOS in self.during and not self.watches_service

    @property
    def http_request_count(self) -> int:
        """The number of requests in one check of an `http` probe, not counting the login. It is 0 for other types."""
        if self.type != http.PROBE.type:
            return 0
        sequence = self.parameters.get("sequence")
        return len(sequence) if isinstance(sequence, list) else 1


class ResolvedLoad(Record, frozen=True, omit_defaults=True):
    """Requests that are sent to a service from the time the task is accepted until it ends."""

    name: str
    parameters: LoadParameters
    """The requests and their rate, which is the total over all sending nodes."""
    source_nodes: SourcePolicy | TargetRule = SourcePolicy.ONE
    """The nodes that send the requests."""

    def __post_init__(self) -> None:
        if self.parameters.url is None and self.parameters.address is None:
            raise ValueError(f"the load {self.name!r} has neither a URL nor an address")

    @property
    def http_request_count(self) -> int:
        """The number of HTTP requests in one iteration, not counting the login. It is 0 without a URL."""
        if self.parameters.url is None:
            return 0
        return 1 if self.parameters.sequence is None else len(self.parameters.sequence)
