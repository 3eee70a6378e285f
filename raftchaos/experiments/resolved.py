"""The resolved form of an experiment, in which every name is looked up and every default is filled in.

Users write documents, but the replicated log stores a `ResolvedOrchestration`, and all scheduling decisions are based
on that record. The record contains the complete parameters of each fault, so a node needs no other document to run the
experiment. Values that are out of range are rejected when a record is decoded (see `raftchaos.common.records.record`).

A *safeguard* is a built-in protection that an experiment can switch off.
"""

import hashlib
from collections.abc import Mapping
from enum import StrEnum
from functools import cached_property
from typing import Annotated, Any, Final

from msgspec import Meta, field, msgpack
from msgspec.structs import replace

from raftchaos.common.identity.impersonation import Impersonation
from raftchaos.common.limits import (
    MAX_DEADLINE,
    MAX_DOCUMENT_DEPTH,
    MAX_HOOKS,
    MAX_ITERATIONS,
    MAX_LOADS,
    MAX_NODES,
    MAX_PROBES,
    MAX_PROXY_NAME_LENGTH,
    MAX_ROLLOUT_STAGES,
    MAX_STEP_DURATION,
    MAX_STEPS,
)
from raftchaos.common.node_selection import TargetRule
from raftchaos.common.records.record import Count, Integer, Record, is_plain, pack
from raftchaos.common.runs import RunId
from raftchaos.experiments.cell_definition import MAX_CELL_TEXT_LENGTH, CellDefinition
from raftchaos.experiments.independence import Independence
from raftchaos.experiments.statuses import CoordinationMode
from raftchaos.faults.spec.redirect_steps import redirect_steps
from raftchaos.faults.spec.resolved import MAX_SEED, DelaySeconds, ResolvedStep
from raftchaos.faults.spec.verdict_traffic import find_verdict_traffic
from raftchaos.probes.spec.resolved import BoundedName, ResolvedLoad, ResolvedProbe

DEFAULT_RECOVERY_TIMEOUT_SECONDS: Final = 60.0
SERVICE_RECOVERY_TIMEOUT_SECONDS: Final = 90
"""The default with a `service` probe, which judges silence. Sound clients wait for up to a minute between attempts."""

_Deadline = Annotated[float, Meta(gt=0, le=MAX_DEADLINE)]


class OnNoTargets(StrEnum):
    """The policy for a task that matches no node: it fails, or it ends without doing anything."""

    FAIL = "fail"
    SKIP = "skip"


class ResolvedRollout(Record, frozen=True, omit_defaults=True):
    """A rollout, which repeats the steps in *stages*, each on more nodes than the previous one."""

    stages: Annotated[tuple[TargetRule, ...], Meta(min_length=1, max_length=MAX_ROLLOUT_STAGES)]
    """The size of each stage, as a `count` or a `percent`."""
    hold_seconds: DelaySeconds
    """The time for which the service must stay healthy after a stage."""
    group_by: str = ""
    """The key of a node label. Nodes that have the same value for this label are adjacent in the rollout's order.

    If this is empty, the nodes are ordered only by a seeded hash of their names.
    """


class SafetyLimits(Record, frozen=True, omit_defaults=True):
    """The blast radius: how many nodes and pods may have active faults at the same time. None means no limit.

    `max_percent` is a percentage of the active nodes. It is converted to a number of nodes by rounding down, but always
    allows at least one.
    """

    max_nodes: Count | None = None
    max_percent: Annotated[int, Meta(ge=0, le=100)] | None = None
    max_pods: Count | None = None


class HookAt(StrEnum):
    """The time at which a hook is called: before the first fault, or after the last one."""

    START = "start"
    END = "end"


class ResolvedHook(Record, frozen=True):
    """An action that is performed at the start or the end of a task."""

    at: tuple[HookAt, ...]
    action: ResolvedProbe
    """The request or command and its expected result, expressed as a probe."""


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
    """A condition on the whole task. `raftchaos.experiments.spec.assertions` describes each kind."""

    kind: AssertionKind
    threshold: Annotated[float, Meta(ge=0, le=MAX_DEADLINE)]
    """The threshold, whose unit depends on the kind."""
    subject: Annotated[str, Meta(max_length=MAX_PROXY_NAME_LENGTH)] = ""
    """The name of the probe, proxy or load that the assertion is about. Empty for the kind
    `MAX_UNEXPECTED_ANOMALIES`."""

    @property
    def name(self) -> str:
        """A description of the assertion in the document's own terms."""
        if self.kind is AssertionKind.AUDIT:
            return f"{self.subject}: {self.kind}"
        return f"{self.subject}: {self.kind} {self.threshold:g}" if self.subject else f"{self.kind} {self.threshold:g}"


_Steps = Annotated[tuple[ResolvedStep, ...], Meta(min_length=1, max_length=MAX_STEPS)]


class ResolvedOrchestration(Record, frozen=True, omit_defaults=True, dict=True):
    """A complete, self-contained experiment that is ready to be submitted."""

    name: BoundedName
    mode: CoordinationMode
    targets: TargetRule
    steps: _Steps
    limits: SafetyLimits
    deadline_seconds: _Deadline
    seed: Integer
    description: str = ""
    on_no_targets: OnNoTargets = OnNoTargets.FAIL
    steady_state: Annotated[tuple[ResolvedProbe, ...], Meta(max_length=MAX_PROBES + 1 + MAX_LOADS)] = ()
    """The document's probes, followed by the health probe of `safety.abortOnHealthBelow` and the recovery checks."""
    recovery_timeout_seconds: Annotated[float, Meta(gt=0, le=MAX_STEP_DURATION)] = DEFAULT_RECOVERY_TIMEOUT_SECONDS
    """The time after the last fault within which the steady state must hold again."""
    assertions: Annotated[tuple[ResolvedAssertion, ...], Meta(max_length=MAX_PROBES + MAX_LOADS)] = ()

    load: Annotated[tuple[ResolvedLoad, ...], Meta(max_length=MAX_LOADS)] = ()
    iterations: Annotated[int, Meta(ge=1, le=MAX_ITERATIONS)] = 1
    """The number of times that the sequence of steps runs."""
    steps_in_parallel: bool = False
    hooks: Annotated[tuple[ResolvedHook, ...], Meta(max_length=MAX_HOOKS)] = ()
    reporting_enabled: bool = True
    """Whether the nodes keep their observations for the task's report."""
    require_approval: bool = False
    """Whether someone other than the submitter must approve the task before it starts."""
    environment: BoundedName = ""
    """The environment that the experiment is meant for. Nodes of a different environment reject it."""
    rollout: ResolvedRollout | None = None
    variables: Mapping[str, Any] = field(default_factory=dict)
    """The variables that the conditions of the steps refer to."""
    impersonation: Impersonation | None = None
    """The Kubernetes user on whose behalf the experiment was submitted, if any."""
    namespace: BoundedName = ""
    """The Kubernetes namespace of the experiment's document, or "" if it has none."""
    consents: tuple[BoundedName, ...] = ()
    """The side effects that the experiment allows, as values of `Consent`."""
    service_nodes: Annotated[tuple[str, ...], Meta(max_length=MAX_NODES)] | None = None
    """The nodes that ran all `services` at submission, among which the targets are chosen. None if it names none."""
    cell: CellDefinition | None = None
    """The cell of the result matrix that gets the result, if any."""
    release: Annotated[str, Meta(max_length=MAX_CELL_TEXT_LENGTH)] | None = None
    """The `MappedService.release` of the cell's service, if a suite run has started the experiment and knew that."""
    independence: Independence | None = None
    """None unless a suite run has started the experiment."""
    min_confirmation_seconds: Annotated[float, Meta(ge=0, le=MAX_STEP_DURATION)] = 0.0
    """For how long a recovery must last, if the harm is known to pause for longer than the usual time."""
    repaired_services: tuple[str, ...] = ()
    """The services that work as intended, by the word of the submitter, whatever earlier tasks have left broken."""
    secrets: Mapping[str, str | None] = field(default_factory=dict)
    """The secret values that were inserted into the experiment, by the name of their environment variable.

    None stands for a value that has been removed. `$NAME` is then in its place, and the experiment cannot run.
    """

    def __post_init__(self) -> None:
        if not is_plain(self.variables, MAX_DOCUMENT_DEPTH):
            raise ValueError("the variables are not plain data, or are nested too deeply")

    @cached_property
    def _steps_with_settings(self) -> tuple[ResolvedStep, ...]:
        steps = self.steps
        if self.impersonation:
            steps = tuple(replace(step, impersonation=self.impersonation) for step in steps)
        if self.consents:
            steps = tuple(step.with_consents(self.consents) for step in steps)
        if self.environment:
            steps = tuple(step.with_environment(self.environment) for step in steps)
        return steps

    @cached_property
    def steps_for_nodes(self) -> tuple[ResolvedStep, ...]:
        """The steps, each with what it needs to know of the experiment, because a node receives only its step.

        This reads the catalog of probes, so it is not for the state machine.
        """
        steps = self._steps_with_settings
        # An address with a placeholder cannot be parsed, and no node will receive such a step.
        if any(step.has_packet_fault for step in steps) and not self.missing_secrets:
            traffic = find_verdict_traffic(self.steady_state, self.load)
            steps = tuple(step.with_verdict_traffic(traffic) if step.has_packet_fault else step for step in steps)
        if self.limits.max_pods is not None:
            steps = tuple(self._with_pod_limit(step, self.limits.max_pods) for step in steps)
        return steps

    def _with_pod_limit(self, step: ResolvedStep, max_pods: int) -> ResolvedStep:
        """Return a step that knows how many pods it may take down, if it has more replaced than it selects."""
        if not step.replaced_services:
            return step
        concurrent_steps = (*(self.steps if self.steps_in_parallel else ()), *self.redirects)
        other_pods = {pod.uid for each in concurrent_steps for pod in each.pods} - {pod.uid for pod in step.pods}
        return step.with_max_pods(max(max_pods - len(other_pods), 0))

    @cached_property
    def redirects(self) -> tuple[ResolvedStep, ...]:
        """The redirects that the steps need, each as the step that a node receives."""
        return redirect_steps(self._steps_with_settings)

    def step_of(self, run: RunId) -> ResolvedStep:
        """Return the step or the redirect that a run executes. Raises `IndexError` unless `has_step_of(run)`."""
        return (self.redirects if run.is_redirect else self.steps_for_nodes)[run.step]

    def stored_step_of(self, run: RunId) -> ResolvedStep:
        """Return `step_of(run)` without the destinations of the probes, which only the catalog can tell apart."""
        return (self.redirects if run.is_redirect else self._steps_with_settings)[run.step]

    def has_step_of(self, run: RunId) -> bool:
        """Return whether the experiment has the step or the redirect that a run's ID names."""
        return 0 <= run.step < len(self.redirects if run.is_redirect else self.steps)

    @property
    def secret_values(self) -> list[str]:
        """The values that must not be shown; see `raftchaos.cluster.state.secrets`."""
        return [value for value in self.secrets.values() if value is not None]

    @property
    def missing_secrets(self) -> list[str]:
        """The sorted names of the secrets that have been removed."""
        return sorted(name for name, value in self.secrets.items() if value is None)

    @cached_property
    def targets_pods(self) -> bool:
        """Whether the experiment targets pods rather than nodes."""
        return any(step.pod_rules for step in self.steps)

    @property
    def services(self) -> list[str]:
        """The sorted names of the running services that the faults select."""
        return sorted({name for step in self.steps for name in step.services})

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
        """The hexadecimal SHA-256 of the experiment, without what is looked up at submission.

        That is its nodes, pods and objectives, and its watchers, some of which may have been dropped.
        """
        written = self if self.service_nodes is None else replace(self, service_nodes=None)
        if self.watchers:
            written = replace(written, steady_state=tuple(probe for probe in self.steady_state if not probe.watch_role))
        if self.targets_pods:
            written = replace(written, steps=tuple(step.as_written() for step in self.steps))
        if self.names_objectives or any(probe.preferred_nodes or probe.calls_loopback for probe in self.steady_state):
            written = replace(written, steady_state=tuple(probe.as_written() for probe in written.steady_state))
        return hashlib.sha256(_with_stable_headers(written.packed)).hexdigest()

    @property
    def tested_probes(self) -> list[ResolvedProbe]:
        """The `service` probes of the services that are tested."""
        return [probe for probe in self.steady_state if probe.watches_tested_service]

    @property
    def watchers(self) -> list[ResolvedProbe]:
        """The `service` probes of their callers, and of their other instances."""
        return [probe for probe in self.steady_state if probe.watch_role is not None]

    @property
    def names_objectives(self) -> bool:
        """Whether a probe of the steady state refers to an objective."""
        return any(probe.objective is not None for probe in self.steady_state)


def seed_of_name(name: str) -> int:
    """Return the default seed of an experiment: a hash of its name that is the same on every machine."""
    return int.from_bytes(hashlib.sha256(name.encode()).digest()[:8], "big") & MAX_SEED


_MAP_16: Final = b"\xde"
"""In MessagePack, the first byte of a map whose size follows in two bytes."""


def _with_stable_headers(packed: bytes) -> bytes:
    """Return a serialized experiment in a form that stays the same when its records get new optional fields.

    msgspec sizes the header of a map by the number of fields that a record's class has, including the omitted ones.
    In the digests that earlier releases have stored, the experiment has a long header, and its parts the shortest one.
    """
    fields: dict[str, Any] = msgpack.decode(packed)
    encoded_fields = [msgpack.encode(name) + msgpack.encode(value) for name, value in fields.items()]
    return b"".join([_MAP_16, len(fields).to_bytes(2, "big"), *encoded_fields])
