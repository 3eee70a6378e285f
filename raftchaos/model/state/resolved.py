"""The resolved form of an experiment, in which every name is looked up and every default is filled in.

Users write documents, but the replicated log stores a `ResolvedOrchestration`, and all scheduling decisions are based
on that record. The record contains the complete parameters of each fault, so a *node* needs no other document to run
the experiment. Values that are out of range are rejected when a record is decoded (see `raftchaos.records.record`).

A *safeguard* is a built-in protection that an experiment can switch off. A *one-shot* fault, such as killing a process,
cannot be reverted.

A *bisection* searches for the strength at which a fault breaks the service.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from enum import StrEnum
from functools import cached_property
from typing import Annotated, Any, Final

from msgspec import Meta, field
from msgspec.structs import replace

from raftchaos import limits
from raftchaos.model.faults.common import CommonParameters
from raftchaos.model.faults.proxy import SCAN
from raftchaos.model.kubelet_probes import KubeletProbe
from raftchaos.model.load_parameters import LoadParameters
from raftchaos.model.state.impersonation import Impersonation
from raftchaos.model.state.statuses import CoordinationMode
from raftchaos.records.record import Count, Finite, Integer, Record, is_plain, pack

MAX_SEED: Final = 2**53 - 1  # The largest integer that every JSON parser represents exactly.
DEFAULT_RECOVERY_TIMEOUT_SECONDS: Final = 60.0
DEFAULT_MAX_OUTAGE_SECONDS: Final = 5
"""The default length of the longest burst of failures that a probe tolerates."""

_Duration = Annotated[float, Meta(gt=0, le=limits.MAX_STEP_DURATION)]
_Delay = Annotated[float, Meta(ge=0, le=limits.MAX_DEADLINE)]
_Deadline = Annotated[float, Meta(gt=0, le=limits.MAX_DEADLINE)]
_Retries = Annotated[int, Meta(ge=0, le=limits.MAX_STEP_RETRIES)]
_Name = Annotated[str, Meta(max_length=limits.MAX_NAME_LENGTH)]

_UNEVEN_FAULTS: Final = ("connection_limit", "corrupt", "half_open", "rate_limit")
"""The faults that by their nature spare some calls or connections."""
_UNEVEN_PARAMETERS: Final = ("sample", "jitterMs", "quantiles", "corruptRate", "corruptPercent", "reorderPercent")
"""The parameters that make the effect of a fault differ from call to call."""


class OnNoTargets(StrEnum):
    """The policy for a task that matches no node: it fails, or it ends without doing anything."""

    FAIL = "fail"
    SKIP = "skip"


class TargetRule(Record, frozen=True, omit_defaults=True):
    """A selection of nodes: those in `names`, those with all labels of `selector`, or otherwise all active nodes.

    Either `count` or `percent` can limit the number of selected nodes. A percentage is converted to a number of nodes
    by rounding up, and selects at least one. In the coordination mode `peerToPeer`, `count` is instead the number of
    nodes that run each step, and None means one.
    """

    names: tuple[str, ...] = ()
    selector: Mapping[str, str] = field(default_factory=dict)
    count: Annotated[int, Meta(ge=1, le=limits.MAX_NODES)] | None = None
    percent: Annotated[int, Meta(ge=1, le=100)] | None = None


class ResolvedRollout(Record, frozen=True, omit_defaults=True):
    """A rollout, which repeats the steps in *stages*, each on more nodes than the previous one."""

    stages: Annotated[tuple[TargetRule, ...], Meta(min_length=1, max_length=limits.MAX_ROLLOUT_STAGES)]
    """The size of each stage, as a `count` or a `percent`."""
    hold_seconds: _Delay
    """The time for which the service must stay healthy after a stage."""
    group_by: str = ""
    """The key of a node label. Nodes that have the same value for this label are adjacent in the rollout's order.

    If this is empty, the nodes are ordered only by a seeded hash of their names.
    """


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
    """Whether the rule stands in for the missing target of a step in a Kubernetes resource.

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


class SafetyLimits(Record, frozen=True, omit_defaults=True):
    """The blast radius: how many nodes and pods may have active faults at the same time. None means no limit.

    `max_percent` is a percentage of the active nodes. It is converted to a number of nodes by rounding down, but always
    allows at least one.
    """

    max_nodes: Count | None = None
    max_percent: Annotated[int, Meta(ge=0, le=100)] | None = None
    max_pods: Count | None = None


class ResolvedFault(Record, frozen=True, omit_defaults=True, dict=True):
    """A fault type from the catalog with its complete parameters, under their camelCase document keys."""

    type: str
    parameters: Mapping[str, Any]
    one_shot: bool = False
    """Whether the fault cannot be reverted.

    The flag is copied from the fault catalog, so that the replicated state machine does not depend on the catalog.
    """

    def __post_init__(self) -> None:
        if not is_plain(self.parameters, limits.MAX_DOCUMENT_DEPTH):
            raise ValueError("the parameters are not plain data, or are nested too deeply")

    @cached_property
    def common(self) -> CommonParameters:
        """The parameters that are common to many fault types, and can be read without the fault catalog."""
        return CommonParameters.decode(self.parameters)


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
    wait_seconds: _Delay = 0.0
    """The maximum time to wait for the expression to become true."""

    def __str__(self) -> str:
        return self.expression if self.expected_value else f"not ({self.expression})"


class ResolvedStep(Record, frozen=True):
    """A step, whose faults start together after `delay_before_seconds` and last for `duration_seconds`."""

    name: str
    scenario: str
    faults: Annotated[tuple[ResolvedFault, ...], Meta(min_length=1)]
    duration_seconds: _Duration
    delay_before_seconds: _Delay = 0.0
    continue_on_failure: bool = False
    retries: _Retries = 1
    """The maximum number of retries. A step is retried after a failure, or if another node can replace a lost one."""
    backoff_seconds: _Delay | None = None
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
    def nodes(self) -> tuple[str, ...]:
        """The sorted names of the raftchaos nodes that can reach the step's pods. Empty if the step targets nodes."""
        return tuple(sorted({pod.node for pod in self.pods}))

    @property
    def affects_calls_at_random(self) -> bool:
        """Whether any of the step's faults has a `probability` between 0 and 1."""
        probabilities = (fault.parameters.get("probability", 1) for fault in self.faults)
        return any(isinstance(probability, float) and 0 < probability < 1 for probability in probabilities)

    @property
    def affects_calls_unevenly(self) -> bool:
        """Whether the step's faults can treat two equal calls differently, so that one says little about the next."""
        return self.affects_calls_at_random or any(
            fault.type in _UNEVEN_FAULTS
            or any(fault.parameters.get(name) for name in _UNEVEN_PARAMETERS)
            or fault.parameters.get("percent") not in (None, 100)
            for fault in self.faults
        )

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

    `parameters` and `expect` include all defaults, and use the camelCase keys of documents. `raftchaos.model.probes`
    defines these keys for each probe type, and `raftchaos.core.evaluation` decides when the steady state is breached.
    """

    name: _Name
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

    Such a probe can fail a task. It cannot make a task pass, because the document states no objective for it.
    """

    def __post_init__(self) -> None:
        if not (
            is_plain(self.parameters, limits.MAX_DOCUMENT_DEPTH) and is_plain(self.expect, limits.MAX_DOCUMENT_DEPTH)
        ):
            raise ValueError("the parameters are not plain data, or are nested too deeply")

    @property
    def http_request_count(self) -> int:
        """The number of requests in one check of an `http` probe, not counting the login. It is 0 for other types."""
        if self.type != "http":
            return 0
        sequence = self.parameters.get("sequence")
        return len(sequence) if isinstance(sequence, list) else 1


class HookAt(StrEnum):
    """The time at which a hook is called: before the first fault, or after the last one."""

    START = "start"
    END = "end"


class ResolvedHook(Record, frozen=True):
    """An action that is performed at the start or the end of a task."""

    at: tuple[HookAt, ...]
    action: ResolvedProbe
    """The request or command and its expected result, expressed as a probe."""


class ResolvedLoad(Record, frozen=True, omit_defaults=True):
    """Requests that are sent to a service from the time the task is accepted until it ends."""

    name: str
    parameters: LoadParameters
    """The requests and their rate, which is the total over all sending nodes."""
    source_nodes: SourcePolicy | TargetRule = SourcePolicy.ONE
    """The nodes that send the requests."""

    @property
    def is_removed(self) -> bool:
        """Whether an earlier build stored this load, and its kind no longer exists.

        `raftchaos.records.migrations` leaves such a load without a target. No node sends it, and its audit has no
        result.
        """
        return self.parameters.url is None and self.parameters.address is None

    @property
    def http_request_count(self) -> int:
        """The number of HTTP requests in one iteration, not counting the login. It is 0 without a URL."""
        if self.parameters.url is None:
            return 0
        return 1 if self.parameters.sequence is None else len(self.parameters.sequence)


class AssertionKind(StrEnum):
    """The kind of an assertion. The values are the field names in documents."""

    MIN_SUCCESS_RATE = "minSuccessRate"
    MAX_DETECTION_SECONDS = "maxDetectionSeconds"
    MAX_RECOVERY_SECONDS = "maxRecoverySeconds"
    MAX_RETRY_AMPLIFICATION = "maxRetryAmplification"
    MAX_BREAKER_TRIP_SECONDS = "maxBreakerTripSeconds"
    MAX_UNEXPECTED_ANOMALIES = "maxUnexpectedAnomalies"
    AUDIT = "audit"
    """The assertion that a load's confirmed writes can still be read after the faults (the *write audit*).

    A document cannot list this assertion. It is added for each load that has the field `audit`.
    """


class ResolvedAssertion(Record, frozen=True):
    """A condition on the whole task. `raftchaos.model.spec.assertions` describes each kind."""

    kind: AssertionKind
    threshold: Annotated[float, Meta(ge=0, le=limits.MAX_DEADLINE)]
    """The threshold, whose unit depends on the kind."""
    subject: Annotated[str, Meta(max_length=limits.MAX_PROXY_NAME_LENGTH)] = ""
    """The name of the probe, proxy or load that the assertion is about. Empty for the kind
    `MAX_UNEXPECTED_ANOMALIES`."""

    @property
    def name(self) -> str:
        """A description of the assertion in the document's own terms."""
        if self.kind is AssertionKind.AUDIT:
            return f"{self.subject}: {self.kind}"
        return f"{self.subject}: {self.kind} {self.threshold:g}" if self.subject else f"{self.kind} {self.threshold:g}"


_Steps = Annotated[tuple[ResolvedStep, ...], Meta(min_length=1, max_length=limits.MAX_STEPS)]


class ResolvedOrchestration(Record, frozen=True, omit_defaults=True, dict=True):
    """A complete, self-contained experiment that is ready to be submitted."""

    name: _Name
    mode: CoordinationMode
    targets: TargetRule
    steps: _Steps
    limits: SafetyLimits
    deadline_seconds: _Deadline
    seed: Integer
    description: str = ""
    on_no_targets: OnNoTargets = OnNoTargets.FAIL
    steady_state: Annotated[tuple[ResolvedProbe, ...], Meta(max_length=limits.MAX_PROBES + 1 + limits.MAX_LOADS)] = ()
    """The document's probes, followed by the health probe of `safety.abortOnHealthBelow` and the recovery checks."""
    recovery_timeout_seconds: Annotated[float, Meta(gt=0, le=limits.MAX_STEP_DURATION)] = (
        DEFAULT_RECOVERY_TIMEOUT_SECONDS
    )
    """The time after the last fault within which the steady state must hold again."""
    assertions: Annotated[tuple[ResolvedAssertion, ...], Meta(max_length=limits.MAX_PROBES + limits.MAX_LOADS)] = ()

    load: Annotated[tuple[ResolvedLoad, ...], Meta(max_length=limits.MAX_LOADS)] = ()
    iterations: Annotated[int, Meta(ge=1, le=limits.MAX_ITERATIONS)] = 1
    """The number of times that the sequence of steps runs."""
    steps_in_parallel: bool = False
    hooks: Annotated[tuple[ResolvedHook, ...], Meta(max_length=limits.MAX_HOOKS)] = ()
    reporting_enabled: bool = True
    """Whether the nodes keep their observations for the task's report."""
    require_approval: bool = False
    """Whether someone other than the submitter must approve the task before it starts."""
    environment: _Name = ""
    """The environment that the experiment is meant for. Nodes of a different environment reject it."""
    rollout: ResolvedRollout | None = None
    variables: Mapping[str, Any] = field(default_factory=dict)
    """The variables that the conditions of the steps refer to."""
    impersonation: Impersonation | None = None
    """The Kubernetes user on whose behalf the experiment was submitted, if any."""
    namespace: _Name = ""
    """The Kubernetes namespace of the experiment's document, or "" if it has none."""

    def __post_init__(self) -> None:
        if not is_plain(self.variables, limits.MAX_DOCUMENT_DEPTH):
            raise ValueError("the variables are not plain data, or are nested too deeply")

    @cached_property
    def steps_for_nodes(self) -> tuple[ResolvedStep, ...]:
        """The steps, each with a copy of `impersonation`, because a node receives only its step."""
        return (
            tuple(replace(step, impersonation=self.impersonation) for step in self.steps)
            if self.impersonation
            else self.steps
        )

    @property
    def is_scan(self) -> bool:
        """Whether this is a scan. It has a single step, in which a client chooses the faults from moment to moment."""
        return self.steps[0].faults[0].type == SCAN

    @property
    def targets_pods(self) -> bool:
        """Whether the experiment targets pods rather than nodes."""
        return any(step.pod_rules for step in self.steps)

    @property
    def disabled_safeguards(self) -> list[str]:
        """The sorted names of the safeguards that are switched off."""
        return sorted({name for step in self.steps for name in step.disabled_safeguards})

    @cached_property
    def packed(self) -> bytes:
        """The serialized experiment, cached for callers that need its size or hash."""
        return pack(self)

    @cached_property
    def digest(self) -> str:
        """The hexadecimal SHA-256 of the experiment, excluding the pods that were looked up at submission."""
        without_pods = (
            replace(self, steps=tuple(replace(step, pods=()) for step in self.steps)) if self.targets_pods else self
        )
        return hashlib.sha256(without_pods.packed).hexdigest()


def seed_of_name(name: str) -> int:
    """Return the default seed of an experiment: a hash of its name that is the same on every machine."""
    return int.from_bytes(hashlib.sha256(name.encode()).digest()[:8], "big") & MAX_SEED
