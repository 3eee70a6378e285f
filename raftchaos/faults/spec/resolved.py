"""The resolved form of a step and its faults, which is all that a node needs in order to inject them.

A *bisection* searches for the strength at which a fault breaks the service.
"""

from collections.abc import Callable, Mapping
from functools import cached_property
from typing import Annotated, Any, Final

from msgspec import Meta, field
from msgspec.structs import replace

from raftchaos.common import limits
from raftchaos.common.identity.impersonation import Impersonation
from raftchaos.common.records.record import Count, Finite, Record, is_plain
from raftchaos.faults.parameters.common_parameters import CommonParameters, is_address
from raftchaos.faults.spec.registry import traits_of
from raftchaos.faults.spec.verdict_traffic import VerdictTraffic
from raftchaos.proxy.spec.kubelet_probes import KubeletProbe

MAX_SEED: Final = 2**53 - 1  # The largest integer that every JSON parser represents exactly.
_Duration = Annotated[float, Meta(gt=0, le=limits.MAX_STEP_DURATION)]
DelaySeconds = Annotated[float, Meta(ge=0, le=limits.MAX_DEADLINE)]
_Retries = Annotated[int, Meta(ge=0, le=limits.MAX_STEP_RETRIES)]
_RESTART_FAULTS: Final = ("pod_evict", "pod_kill", "pod_restart", "pod_rollout", "process_restart")
"""The faults that restart their `service` or their `dependency`, instead of acting on the calls between them.

This is part of the stored format, and therefore no trait: the digest of a stored experiment depends on it.
"""
_UNEVEN_PARAMETERS: Final = ("sample", "jitterMs", "quantiles", "corruptRate", "corruptPercent", "reorderPercent")
"""The parameters that make the effect of a fault differ from call to call."""


class PodRule(Record, frozen=True, omit_defaults=True):
    """A selection of Kubernetes pods: those in `namespace` that match `selector` and belong to `service`, if given.

    Either `count` or `percent` can limit the number of selected pods. Without such a limit, the rule selects all pods
    in `names`, or one pod if `names` is empty.
    """

    namespace: str
    selector: Mapping[str, str] = field(default_factory=dict)
    service: str = ""
    names: tuple[str, ...] = ()
    node_selector: Mapping[str, str] = field(default_factory=dict)
    """The labels that a pod's Kubernetes node must have."""
    count: Annotated[int, Meta(ge=1, le=limits.MAX_STEP_PODS)] | None = None
    percent: Annotated[int, Meta(ge=1, le=100)] | None = None
    container: str = ""
    """The container to target, or "" for the pod's first one."""
    port: Annotated[int, Meta(ge=0, le=65_535)] = 0
    """The port to target, or 0 for the ports that the service or the pod declares."""
    is_default: bool = False
    """Whether the rule stands in for the missing target of a step in a resource, or of one with `service`.

    Such a rule has only a `namespace`, and selects as many of its eligible pods as the blast radius allows.
    """


class Pod(Record, frozen=True):
    """A Kubernetes pod that a `PodRule` has selected."""

    namespace: str
    name: str
    uid: str
    """The identifier that distinguishes this pod from an earlier or later one with the same name."""
    container: str
    """The container in which processes are looked up."""
    node: str
    """The raftchaos node that can reach the pod."""
    ports: tuple[int, ...] = ()
    """The TCP ports that proxy faults affect."""
    probes: tuple[KubeletProbe, ...] = ()
    """The Kubernetes health checks that the kubelet performs on these ports. They are not raftchaos probes."""

    def __str__(self) -> str:
        return f"{self.namespace}/{self.name}"

    @property
    def http_ports(self) -> tuple[int, ...]:
        """The ports that are known to speak HTTP, because the kubelet sends them HTTP or gRPC probes."""
        return tuple(port for port in self.ports if any(probe.port == port and probe.path for probe in self.probes))


class ResolvedFault(Record, frozen=True, omit_defaults=True, dict=True):
    """A fault type from the catalog with its complete parameters, under their camelCase document keys."""

    type: str
    parameters: Mapping[str, Any]
    one_shot: bool = False
    """Whether the fault cannot be reverted.

    The flag is copied from the fault catalog, so that the replicated state machine does not depend on the catalog.
    """
    is_redirected: bool = False
    """Whether the fault acts on connections that its task has to redirect to a proxy."""
    verdict_traffic: VerdictTraffic | None = None
    """The destinations of the task's probes. Only `ResolvedOrchestration.steps_for_nodes` sets this."""
    consents: tuple[str, ...] = ()
    """The side effects that the experiment allows. Only `ResolvedOrchestration.steps_for_nodes` sets this."""
    environment: str = ""
    """The environment of the task. Only `ResolvedOrchestration.steps_for_nodes` sets this."""
    until_recovered: bool = False
    """Whether the fault's step has `until: recovered`. A new field of the step would change all stored digests."""
    max_pods: Count | None = None
    """What `maxPods` leaves for a step that replaces pods. Only `ResolvedOrchestration.steps_for_nodes` sets this."""

    def __post_init__(self) -> None:
        if not is_plain(self.parameters, limits.MAX_DOCUMENT_DEPTH):
            raise ValueError("the parameters are not plain data, or are nested too deeply")

    @cached_property
    def common(self) -> CommonParameters:
        """The parameters that are common to many fault types, and can be read without the fault catalog."""
        return CommonParameters.decode(self.parameters)

    def decode_with[T](self, decode: Callable[[Mapping[str, Any]], T]) -> T:
        """Return `decode(self.parameters)`, computed once, since a node needs it for every request to start a run."""
        if decode not in self._decoded:
            self._decoded[decode] = decode(self.parameters)
        decoded: T = self._decoded[decode]
        return decoded

    @cached_property
    def _decoded(self) -> dict[object, Any]:
        return {}

    @property
    def restarted_dependency(self) -> str | None:
        """The name or address of the dependency that the fault restarts, if it does."""
        return self.common.dependency if self.common.dependency and self._restarts_by_name else None

    @property
    def restarted_service(self) -> str | None:
        """The name of the service under test that the fault restarts, if it does."""
        return self.common.service if self.common.service and self._restarts_by_name else None

    @property
    def restarted_name(self) -> str | None:
        """The service or the dependency that the fault restarts, if it restarts either."""
        return self.restarted_dependency or self.restarted_service

    @property
    def also_restarted(self) -> tuple[str, ...]:
        """The other services that systemd restarts too, as far as they run on the fault's node."""
        return self.common.also_restarts if self._restarts_by_name else ()

    @property
    def spares_others(self) -> bool:
        """Whether the fault affects only one of several instances or name servers."""
        return self.common.instance is not None or bool(self.parameters.get("onlyFirstServer"))

    @property
    def _restarts_by_name(self) -> bool:
        return self.type in _RESTART_FAULTS

    @property
    def target_service(self) -> str | None:
        """The running service on whose node or in whose pods the fault is injected, if it names one."""
        restarted = self.restarted_dependency
        return self.common.service if restarted is None or is_address(restarted) else restarted


class StepStage(Record, frozen=True, omit_defaults=True):
    """The position of a step in a bisection. It is unrelated to rollout stages."""

    bisection_name: str
    """The name of the bisection that this stage belongs to."""
    parameter: str
    """The name of the fault parameter that the bisection varies."""
    value: Finite
    """The parameter's value in this stage."""


class Condition(Record, frozen=True, omit_defaults=True):
    """The condition under which a step runs.

    Several resolved steps can share a condition. The Raft leader evaluates the condition once, when it plans the step
    with the index `step_index`. The runs of that step record the result, and the other steps reuse that result.
    """

    step_index: Count
    """The index of the step at which the expression is evaluated."""
    expression: str
    expected_value: bool = True
    """The value that the expression must have for the step to run. It is False for an `else` step."""
    wait_seconds: DelaySeconds = 0.0
    """The maximum time to wait for the expression to become true."""

    def __str__(self) -> str:
        return self.expression if self.expected_value else f"not ({self.expression})"


class ResolvedStep(Record, frozen=True):
    """A step, whose faults start together after `delay_before_seconds` and last for `duration_seconds`."""

    name: str
    scenario: str
    faults: Annotated[tuple[ResolvedFault, ...], Meta(min_length=1)]
    duration_seconds: _Duration
    delay_before_seconds: DelaySeconds = 0.0
    continue_on_failure: bool = False
    retries: _Retries = 1
    """The maximum number of retries. A step is retried after a failure, or if another node can replace a lost one."""
    backoff_seconds: DelaySeconds | None = None
    """The delay before a failed step is first retried, or None if failures are not retried.

    The delay doubles with each further retry.
    """
    disabled_safeguards: tuple[str, ...] = ()
    """The names of the safeguards that the experiment has switched off.

    A node consults this list when it looks up the targets of the step's faults.
    """
    stage: StepStage | None = None
    pod_rules: tuple[PodRule, ...] = ()
    """The rules that select the step's pods. They are empty if the step targets nodes."""
    pods: Annotated[tuple[Pod, ...], Meta(max_length=limits.MAX_STEP_PODS)] = ()
    """The pods that the rules selected, as looked up when the experiment was submitted."""
    when: Condition | None = None
    """The step's condition, or None if it always runs."""
    retarget: bool = False
    """Whether a fault moves to the replacement process or pod if the original one exits."""
    impersonation: Impersonation | None = None
    """The Kubernetes user on whose behalf the step runs. Only `ResolvedOrchestration.steps_for_nodes` sets this."""

    @property
    def until_recovered(self) -> bool:
        """Whether the service has to recover while the faults last, and the step ends as soon as it has."""
        return self.faults[0].until_recovered

    @property
    def verdict_traffic(self) -> VerdictTraffic | None:
        """The destinations of the task's probes, if `with_verdict_traffic` has added them."""
        return self.faults[0].verdict_traffic

    def with_verdict_traffic(self, traffic: VerdictTraffic) -> ResolvedStep:
        """Return the step with the destinations of its task's probes.

        The faults hold them, because a new field of the step would change the digests of stored experiments.
        """
        return replace(self, faults=tuple(replace(fault, verdict_traffic=traffic) for fault in self.faults))

    @property
    def consents(self) -> tuple[str, ...]:
        """The side effects that the experiment allows, if `with_consents` has added them."""
        return self.faults[0].consents

    def with_consents(self, consents: tuple[str, ...]) -> ResolvedStep:
        """Return the step with the consents of its experiment. The faults hold them, as in `with_verdict_traffic`."""
        return replace(self, faults=tuple(replace(fault, consents=consents) for fault in self.faults))

    @property
    def environment(self) -> str:
        """The environment of the task if `with_environment` has added it, or else ""."""
        return self.faults[0].environment

    def with_environment(self, environment: str) -> ResolvedStep:
        """Return the step with the environment of its task, which the faults hold too."""
        return replace(self, faults=tuple(replace(fault, environment=environment) for fault in self.faults))

    @property
    def max_pods(self) -> int | None:
        """How many pods of one workload may be down at once, if `with_max_pods` has added a limit."""
        return self.faults[0].max_pods

    def with_max_pods(self, max_pods: int) -> ResolvedStep:
        """Return the step with that limit, which the faults hold too."""
        return replace(self, faults=tuple(replace(fault, max_pods=max_pods) for fault in self.faults))

    @property
    def has_packet_fault(self) -> bool:
        """Whether any of the step's faults selects packets, and can spare some."""
        return any("spareScrapes" in fault.parameters for fault in self.faults)

    @property
    def nodes(self) -> tuple[str, ...]:
        """The sorted names of the raftchaos nodes that can reach the step's pods. Empty if the step targets nodes."""
        return tuple(sorted({pod.node for pod in self.pods}))

    @property
    def services(self) -> list[str]:
        """The sorted names of the targeted services. Of the pods that a rule selects, only theirs count."""
        return sorted({fault.target_service for fault in self.faults if fault.target_service})

    @property
    def restarted_services(self) -> frozenset[str]:
        """The services under test that the step restarts."""
        return frozenset(fault.restarted_service for fault in self.faults if fault.restarted_service)

    @property
    def replaced_services(self) -> frozenset[str]:
        """Those of them whose pods Kubernetes replaces as in its daily work, so that no request may fail."""
        faults = (fault for fault in self.faults if traits_of(fault.type).replaces_pods)
        return frozenset(fault.restarted_service for fault in faults if fault.restarted_service)

    @property
    def restarted_in_pods(self) -> frozenset[str]:
        """Those of them that are restarted within their pods, whose networks and packet faults remain."""
        faults = (fault for fault in self.faults if fault.type == "pod_restart")
        return frozenset(fault.restarted_service for fault in faults if fault.restarted_service)

    @property
    def also_restarted(self) -> frozenset[str]:
        """The other services that systemd restarts too, as far as they run on a node of the step."""
        return frozenset(name for fault in self.faults for name in fault.also_restarted)

    def as_written(self) -> ResolvedStep:
        """Return the step without its pods, and without the rule that follows from its `service`."""
        written_rules = tuple(rule for rule in self.pod_rules if not (rule.is_default and self.services))
        return replace(self, pod_rules=written_rules, pods=())

    @property
    def affects_calls_at_random(self) -> bool:
        """Whether any of the step's faults has a `probability` between 0 and 1."""
        probabilities = (fault.parameters.get("probability", 1) for fault in self.faults)
        return any(isinstance(probability, float) and 0 < probability < 1 for probability in probabilities)

    @property
    def affects_calls_unevenly(self) -> bool:
        """Whether the step's faults can treat two equal calls differently, so that one says little about the next."""
        return self.affects_calls_at_random or any(
            traits_of(fault.type).affects_calls_unevenly
            or any(fault.parameters.get(name) for name in _UNEVEN_PARAMETERS)
            or fault.parameters.get("percent") not in (None, 100)
            for fault in self.faults
        )

    def may_move_to_new_pods(self, attempt: int) -> bool:
        """Return whether the pods are looked up again if those of a run are gone. `attempt` counts from 1."""
        return self.retarget and bool(self.pods) and attempt <= limits.MAX_RETARGETS

    def pods_on(self, node: str) -> tuple[Pod, ...]:
        """Return the step's pods that a node can reach."""
        return tuple(pod for pod in self.pods if pod.node == node)

    @property
    def one_shot(self) -> bool:
        """Whether all of the faults are one-shot. Such a step is never retried once it may have taken effect."""
        return all(fault.one_shot for fault in self.faults)

    @property
    def runs_full_duration(self) -> bool:
        """Whether the step lasts for all of `duration_seconds`.

        If all faults are one-shot and none is repeated (parameter `every`), the step ends as soon as its targets are
        serving again.
        """
        return any(not fault.one_shot or fault.common.every is not None for fault in self.faults)
