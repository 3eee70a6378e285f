"""What an experiment in Kubernetes may not do, whatever it says, and what its author should know before it begins."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any, Final

from raftchaos.model.names import PROTECTED
from raftchaos.model.problems import Origin, Path, Problems
from raftchaos.model.resolved import ResolvedOrchestration, SafetyLimits, TargetRule
from raftchaos.model.safety import SELF_HARM, Safety
from raftchaos.model.statuses import CoordinationMode
from raftchaos.model.variables import rendered
from raftchaos.model.violations import ForbiddenByPolicy

_DEFAULTS: Final = Safety().complete()
_SECRET: Final = re.compile("auth|cookie|token|secret|key", re.IGNORECASE)

Spec = Mapping[str, Any]


@dataclass(frozen=True, slots=True)
class Bounds:
    """The same when an experiment is applied and when it begins."""

    protected: frozenset[str] = frozenset(PROTECTED)
    """Namespaces from which nothing is started, and whose pods are left alone."""
    radius: Mapping[str, int] | None = None
    """The most that `safety` may allow, by its fields, such as maxNodes."""

    def within(self, spec: Spec) -> dict[str, Any]:
        """The spec; where its `safety` does not limit the radius, the limit is the allowed one. What Kubernetes would
        add to it is there, too."""
        safety = spec.get("safety") or {}
        added = {name: most for name, most in (self.radius or {}).items() if safety.get(name) is None}
        return {**spec, "safety": {**_DEFAULTS, **safety, **added}} if added else dict(spec)

    def check(self, spec: Spec, namespace: str, origin: Origin, problems: Problems) -> None:
        """Adds what is out of bounds, for a spec of any form. What its expressions give counts."""
        spec = rendered({"spec": spec}, origin, Problems(), ())[0]["spec"]
        for path, name in ((("metadata", "namespace"), namespace), *_namespaces(spec, ("spec",))):
            if name in self.protected:
                problems.add(origin, path, f"{name}, which is protected", ForbiddenByPolicy("another namespace"))
        safety = spec.get("safety")
        for name, most in (self.radius or {}).items():
            found = safety.get(name) if isinstance(safety, Mapping) else None
            if isinstance(found, int) and found > most:
                problems.add(
                    origin,
                    ("spec", "safety", name),
                    str(found),
                    ForbiddenByPolicy(f"at most {most}, which the operator allows"),
                )


def _namespaces(part: Spec, path: Path) -> Iterator[tuple[Path, str]]:
    """Those whose pods a document names, and where."""
    if isinstance(part.get("else"), Mapping):
        yield from _namespaces(part["else"], (*path, "else"))
    pods: list[tuple[Path, Any]] = [(("targetPods",), part.get("targetPods"))]
    for field in ("targetServices", "steps"):
        listed = part.get(field)
        pods += [((field, index), one) for index, one in enumerate(listed if isinstance(listed, list) else [])]
    for place, one in pods:
        if isinstance(one, Mapping):
            if place[0] == "steps":
                yield from _namespaces(one, (*path, *place))
            elif isinstance(one.get("namespace"), str):
                yield (*path, *place, "namespace"), one["namespace"]


def risks(found: ResolvedOrchestration) -> Iterator[str]:
    """What its author may not have thought of, in sentences of at most 120 characters."""
    if not found.steady_state and found.explore is None:
        yield "without spec.steadyState the verdict cannot say whether the service survives"
    everywhere = found.targets == TargetRule() and not any(step.pod_rules for step in found.steps)
    if (
        everywhere
        and found.explore is None
        and found.limits == SafetyLimits()
        and found.mode is CoordinationMode.PARALLEL
    ):
        yield "all nodes may have faults at the same time: spec.safety.maxNodes limits them"
    if found.one_by_one:
        yield f"all customers get up to {len(found.steps)} sets of faults in turn: spec.explore.identity is none"
    elif found.explore is not None and not found.explore.look_only:
        if found.explore.customers_share == 1:
            yield "all requests at the entry may get faults: spec.safety.customersPercent limits them"
        if any(one.everybody for one in found.explore.candidates):
            yield "all customers get the faults of the proxies in spec.explore.everybody, in turns"
    if SELF_HARM in found.disarmed:
        yield "spec.safety.disarm lets faults cut peers off and fill their disks"
    for step in found.steps:
        if any(fault.one_shot for fault in step.faults):
            yield f"what the step {step.name[:40]!r} does cannot be reverted"
    asked = (*found.steady_state, *(hook.asks for hook in found.hooks))
    headers: list[tuple[str, Any]] = [(load.name, load.sends.headers) for load in found.load]
    headers += [(one.name, one.parameters.get("headers")) for one in asked]
    for name, said in headers:
        if any(_SECRET.search(header) for header, value in (said or {}).items() if isinstance(value, str)):
            yield f"anyone who can read this resource sees the secret in the headers of {name[:40]!r}"
