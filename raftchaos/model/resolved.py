"""What a cluster is asked to do, once every name in a document is looked up and every default filled in.

A document is written for people; a `ResolvedOrchestration` is what the log carries and what the decisions read. It
names no scenario any more, only faults with their complete parameters, so that a peer needs nothing else to run it.
What is out of range cannot be read (see `raftchaos.records.record`).
"""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Mapping
from enum import StrEnum
from functools import cached_property
from typing import Annotated, Any, Final

from msgspec import Meta, field
from msgspec.structs import replace

from raftchaos import limits
from raftchaos.model.load import LoadParameters
from raftchaos.model.mandate import Mandate
from raftchaos.model.parameters.common import CommonParameters
from raftchaos.model.pod_probes import PodProbe
from raftchaos.model.statuses import CoordinationMode
from raftchaos.model.weak_spots import Exploration, Faults
from raftchaos.records.record import Count, Finite, Integer, Record, is_plain, pack

SEED_MAX: Final = 2**53 - 1  # the largest integer that every JSON reader keeps exactly
RECOVER_WITHIN: Final = 60.0
HICCUP: Final = 5
"""Seconds of failures that a service may have at a time, if nobody says otherwise."""

_Duration = Annotated[float, Meta(gt=0, le=limits.STEP_DURATION)]
_Delay = Annotated[float, Meta(ge=0, le=limits.DEADLINE)]
_Deadline = Annotated[float, Meta(gt=0, le=limits.DEADLINE)]
_Retries = Annotated[int, Meta(ge=0, le=limits.STEP_RETRIES)]
_Name = Annotated[str, Meta(max_length=limits.NAME)]


class OnNoTargets(StrEnum):
    """What becomes of a task that finds no node to run on: it fails, or it ends without doing anything."""

    FAIL = "fail"
    SKIP = "skip"


class TargetRule(Record, frozen=True, omit_defaults=True):
    """Which nodes: those of `names`, or those whose labels hold all of `selector`; with neither, all active nodes.

    `count` then takes that many of them, `percent` (1 to 100, rounded up, at least one) that part; at most one of the
    two is given. In the mode peerToPeer `count` is instead how many nodes take each step (None: one).
    """

    names: tuple[str, ...] = ()
    selector: Mapping[str, str] = field(default_factory=dict)
    count: Annotated[int, Meta(ge=1, le=limits.NODES)] | None = None
    percent: Annotated[int, Meta(ge=1, le=100)] | None = None


class ResolvedRollout(Record, frozen=True, omit_defaults=True):
    """Iterations on more and more of the targets."""

    stages: Annotated[tuple[TargetRule, ...], Meta(min_length=1, max_length=limits.STAGES)]
    """How many of them each has: `count` or `percent`."""
    hold_seconds: _Delay
    """How long the service must be healthy after a stage."""
    group_by: str = ""
    """The label by which they join; empty: in the order of `by_hash`."""


class PodRule(Record, frozen=True, omit_defaults=True):
    """Which pods of Kubernetes: those of a namespace with all labels of `selector`, and those that `service` asks for.

    `count` takes that many of them, `percent` that part, as for nodes; with neither one pod, or all of `names`.
    """

    namespace: str
    selector: Mapping[str, str] = field(default_factory=dict)
    service: str = ""
    names: tuple[str, ...] = ()
    node_selector: Mapping[str, str] = field(default_factory=dict)
    """Labels of their nodes in Kubernetes."""
    count: Annotated[int, Meta(ge=1, le=limits.PODS)] | None = None
    percent: Annotated[int, Meta(ge=1, le=100)] | None = None
    container: str = ""
    """Empty: the first of the pod."""
    port: Annotated[int, Meta(ge=0, le=65_535)] = 0
    """0: those that the service means, or the pod declares."""


class Pod(Record, frozen=True):
    """A pod of Kubernetes that was chosen by a rule."""

    namespace: str
    name: str
    uid: str
    """Another pod of the same name has another one."""
    container: str
    """The one that processes are looked for in."""
    node: str
    """The node of this cluster that can reach it."""
    ports: tuple[int, ...] = ()
    """The TCP ports that faults of proxies are done to."""
    probes: tuple[PodProbe, ...] = ()
    """The kubelet's probes at these ports."""

    def __str__(self) -> str:
        return f"{self.namespace}/{self.name}"


class SafetyLimits(Record, frozen=True, omit_defaults=True):
    """How many nodes and pods may be under faults at once; None is no limit.

    `max_percent` is of the active nodes, rounded down, at least one.
    """

    max_nodes: Count | None = None
    max_percent: Annotated[int, Meta(ge=0, le=100)] | None = None
    max_pods: Count | None = None


class ResolvedFault(Record, frozen=True, omit_defaults=True, dict=True):
    """One fault: a type of the registry and its complete parameters, with the names that documents use (camelCase)."""

    type: str
    parameters: Mapping[str, Any]
    one_shot: bool = False
    """It cannot be reverted; recorded when it is resolved, so that the decisions need no catalogue."""

    def __post_init__(self) -> None:
        if not is_plain(self.parameters, limits.DOCUMENT_DEPTH):
            raise ValueError("parameters that are no plain data, or are nested too deeply")

    @cached_property
    def common(self) -> CommonParameters:
        """The parameters that can be read without the fault catalogue."""
        return CommonParameters.decode(self.parameters)


class Stage(Record, frozen=True, omit_defaults=True):
    """A step that is one stage of a search for the breaking point, or one set of a search for weak spots."""

    of: str
    """Name of the search."""
    parameter: str
    value: Finite
    """Of that parameter in this stage."""
    drawn: Faults = ()
    """The set, in a search for weak spots."""


class Condition(Record, frozen=True, omit_defaults=True):
    """When a step takes place. The leader decides `expression` when it plans the step `of`, which may be this one; its
    runs say how it has decided, and the other steps with this condition follow them."""

    of: Count
    """Index of that step."""
    expression: str
    holds: bool = True
    """False: the step takes place if the condition does not hold."""
    wait_seconds: _Delay = 0.0
    """For how long it may still come to hold."""

    def __str__(self) -> str:
        return self.expression if self.holds else f"not ({self.expression})"


class ResolvedStep(Record, frozen=True):
    """One step. All of its faults start together, after `delay_before_seconds`, and last `duration_seconds`.

    `disarm` names the safety nets that its orchestration does without; each node looks at them when it resolves its
    targets.
    """

    name: str
    scenario: str
    faults: Annotated[tuple[ResolvedFault, ...], Meta(min_length=1)]
    duration_seconds: _Duration
    delay_before_seconds: _Delay = 0.0
    continue_on_failure: bool = False
    retries: _Retries = 1
    """How many new attempts follow a failure, and a loss if another node can take over."""
    backoff_seconds: _Delay | None = None
    """How long the first one after a failure waits; each further one waits twice as long. None: there is none after a
    failure."""
    disarm: tuple[str, ...] = ()
    stage: Stage | None = None
    pod_rules: tuple[PodRule, ...] = ()
    """Which pods it is done to; none: it is done to nodes."""
    pods: Annotated[tuple[Pod, ...], Meta(max_length=limits.PODS)] = ()
    """Those that the rules chose. The submitter of the orchestration has looked them up."""
    when: Condition | None = None
    """None: always."""
    retarget: bool = False
    """If a process or a pod that it is done to ends, it continues at what takes its place."""
    mandate: Mandate | None = None
    """That of its orchestration; only in what a node is given (`ResolvedOrchestration.for_nodes`)."""

    @property
    def nodes(self) -> tuple[str, ...]:
        """The nodes of its pods, sorted; none if it is done to nodes."""
        return tuple(sorted({pod.node for pod in self.pods}))

    @property
    def drawn(self) -> Faults:
        """The set of a search for weak spots that it gives to all requests; empty if it is any other step."""
        return self.stage.drawn if self.stage else ()

    def is_elsewhere(self, fault: ResolvedFault, proxies: Collection[str]) -> bool:
        """Whether a node with these proxies leaves a fault to others: of a drawn set each does what it can."""
        return bool(self.drawn) and all(name not in proxies for name in fault.common.proxies)

    def pods_on(self, node: str) -> tuple[Pod, ...]:
        """Those of its pods that this node can reach."""
        return tuple(pod for pod in self.pods if pod.node == node)

    @property
    def one_shot(self) -> bool:
        """Whether nothing of it can be reverted; then it is never attempted again once it may have happened."""
        return all(fault.one_shot for fault in self.faults)

    @property
    def lasts(self) -> bool:
        """Whether it continues for `duration_seconds`. One-shot faults that are not repeated end it earlier, once what
        they ended serves again."""
        return any(not fault.one_shot or fault.common.every is not None for fault in self.faults)


class Phase(StrEnum):
    """When a probe has to hold: before the first fault, while the steps run, and once the faults are off."""

    BEFORE = "before"
    CHAOS = "chaos"
    AFTER = "after"


class Askers(StrEnum):
    """Which nodes ask a probe: one active node, and another if that is lost; or every target of the task."""

    ONE = "one"
    TARGETS = "targets"


class ResolvedProbe(Record, frozen=True, omit_defaults=True):
    """One question about the service, asked again and again. `parameters` and `expect` are those of its type, complete,
    with the names that documents use (`raftchaos.model.probes`).

    `core.judging` says when a service breaks. `failure_threshold` bad answers in a row may end a step early. The
    service is healthy after `success_threshold` good ones, but never after fewer than five.
    """

    name: _Name
    type: str
    parameters: Mapping[str, Any]
    expect: Mapping[str, Any]
    during: tuple[Phase, ...] = (Phase.BEFORE, Phase.CHAOS, Phase.AFTER)
    asked_by: Askers | TargetRule = Askers.ONE
    interval_seconds: Annotated[float, Meta(gt=0, le=3600)] = 1.0
    timeout_seconds: Annotated[float, Meta(gt=0, le=60.0)] = 1.0
    hiccup_seconds: Annotated[int, Meta(ge=0, le=600)] = HICCUP
    """How long a burst of failures is tolerated."""
    failure_threshold: Annotated[int, Meta(ge=1, le=100)] = 3
    success_threshold: Annotated[int, Meta(ge=1, le=100)] = 1

    def __post_init__(self) -> None:
        if not (is_plain(self.parameters, limits.DOCUMENT_DEPTH) and is_plain(self.expect, limits.DOCUMENT_DEPTH)):
            raise ValueError("parameters that are no plain data, or are nested too deeply")


class HookAt(StrEnum):
    """When a hook is called: before the first fault, or after the last one."""

    START = "start"
    END = "end"


class ResolvedHook(Record, frozen=True):
    """What is done for a task at its start or its end."""

    at: tuple[HookAt, ...]
    asks: ResolvedProbe
    """The request or command, and what tells that it worked."""


class ResolvedLoad(Record, frozen=True, omit_defaults=True):
    """Requests that a service gets from the acceptance of the task until its end."""

    name: str
    sends: LoadParameters
    """The rate is that of all nodes together."""
    sent_by: Askers | TargetRule = Askers.ONE


class Claim(StrEnum):
    """What an assertion says, in the word of the document."""

    HOLDS = "holdsForShare"
    DETECTS = "detectsWithinSeconds"
    RECOVERS = "recoversWithinSeconds"
    AMPLIFICATION = "retryAmplificationBelow"
    BREAKER = "breakerOpensWithinSeconds"
    ANOMALIES = "unexpectedAnomaliesAtMost"
    LEDGER = "ledger"
    """No assertion of a document says it: each load with a ledger does."""


class ResolvedAssertion(Record, frozen=True):
    """Something that must be true of the whole task; `raftchaos.model.assertions` says what each claim means."""

    claim: Claim
    bound: Annotated[float, Meta(ge=0, le=limits.DEADLINE)]
    of: Annotated[str, Meta(max_length=limits.PROXY_NAME)] = ""
    """The probe, proxy or load that it is about; empty for anomalies."""

    @property
    def name(self) -> str:
        """In the words of the document."""
        if self.claim is Claim.LEDGER:
            return f"{self.of}: {self.claim}"
        return f"{self.of}: {self.claim} {self.bound:g}" if self.of else f"{self.claim} {self.bound:g}"


_Steps = Annotated[tuple[ResolvedStep, ...], Meta(min_length=1, max_length=limits.STEPS)]


class ResolvedOrchestration(Record, frozen=True, omit_defaults=True, dict=True):
    """A whole experiment, ready to be submitted: nothing in it refers to anything outside of it."""

    name: _Name
    mode: CoordinationMode
    targets: TargetRule
    steps: _Steps
    limits: SafetyLimits
    deadline_seconds: _Deadline
    seed: Integer
    description: str = ""
    on_no_targets: OnNoTargets = OnNoTargets.FAIL
    steady_state: Annotated[tuple[ResolvedProbe, ...], Meta(max_length=limits.PROBES + 1)] = ()
    """What must be true of the service: the probes of the document, and that of `abortOnHealthBelow`."""
    recover_within_seconds: Annotated[float, Meta(gt=0, le=limits.STEP_DURATION)] = RECOVER_WITHIN
    """How long after the last fault the service may need until the steady state holds again."""
    assertions: Annotated[tuple[ResolvedAssertion, ...], Meta(max_length=limits.PROBES + limits.LOADS)] = ()

    load: Annotated[tuple[ResolvedLoad, ...], Meta(max_length=limits.LOADS)] = ()
    iterations: Annotated[int, Meta(ge=1, le=limits.ITERATIONS)] = 1
    """How often the steps are run through."""
    steps_in_parallel: bool = False
    hooks: Annotated[tuple[ResolvedHook, ...], Meta(max_length=limits.HOOKS)] = ()
    reported: bool = True
    """Nodes keep what they have seen for its report."""
    require_approval: bool = False
    """It begins only once another person than its submitter has approved it."""
    environment: _Name = ""
    """What it is meant for; nodes of another one refuse it."""
    rollout: ResolvedRollout | None = None
    variables: Mapping[str, Any] = field(default_factory=dict)
    """Those that the conditions of its steps name."""
    mandate: Mandate | None = None
    explore: Exploration | None = None
    """It is a search for weak spots. Its only step has the fault `explore`, which tells the proxies the same; or, if
    it goes one by one, each set has a step."""

    def __post_init__(self) -> None:
        if not is_plain(self.variables, limits.DOCUMENT_DEPTH):
            raise ValueError("variables that are no plain data, or are nested too deeply")

    @cached_property
    def for_nodes(self) -> tuple[ResolvedStep, ...]:
        """Its steps with all that a node needs, which sees nothing else of it."""
        return tuple(replace(step, mandate=self.mandate) for step in self.steps) if self.mandate else self.steps

    @property
    def one_by_one(self) -> bool:
        """Whether it is a search for weak spots in which all requests get one set after another."""
        return self.explore is not None and self.explore.one_by_one

    @property
    def in_pods(self) -> bool:
        """Whether it is done to pods, not to nodes."""
        return any(step.pod_rules for step in self.steps)

    @property
    def disarmed(self) -> list[str]:
        """The safety nets that it does without, sorted."""
        return sorted({name for step in self.steps for name in step.disarm})

    @cached_property
    def packed(self) -> bytes:
        """Its bytes, made once: who needs their number or their hash takes them from here."""
        return pack(self)

    @cached_property
    def digest(self) -> str:
        """SHA-256 of its bytes in hexadecimal: the same for equal orchestrations, whichever pods were there when they
        were submitted."""
        asked = replace(self, steps=tuple(replace(step, pods=()) for step in self.steps)) if self.in_pods else self
        return hashlib.sha256(asked.packed).hexdigest()


def seed_of_name(name: str) -> int:
    """The seed of an orchestration that gives none: a hash of its name, the same on every machine."""
    return int.from_bytes(hashlib.sha256(name.encode()).digest()[:8], "big") & SEED_MAX
