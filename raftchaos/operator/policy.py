"""The operator's policy, which limits every experiment in Kubernetes, and warnings about risky experiments."""

import json
import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any, Final

from raftchaos.common.identity.impersonation import Confinement
from raftchaos.common.node_selection import TargetRule
from raftchaos.common.schema.errors import Origin, Path, Problems, format_value
from raftchaos.common.schema.names import SYSTEM_NAMESPACES
from raftchaos.common.schema.violations import ForbiddenByPolicy
from raftchaos.experiments.resolved import ResolvedOrchestration, SafetyLimits
from raftchaos.experiments.spec.safety import Safety
from raftchaos.experiments.spec.variables import render_document
from raftchaos.experiments.statuses import CoordinationMode
from raftchaos.experiments.suite_plan import CheckSettings, ServiceSettings
from raftchaos.faults.spec.safeguards import SELF_HARM
from raftchaos.probes.catalog.http_requests import PLACEHOLDER, parse_json_body

_SAFETY_DEFAULTS: Final = Safety().to_document()
_SECRET_FIELD_NAME: Final = re.compile("auth|passw|cookie|token|secret|key", re.IGNORECASE)

Spec = Mapping[str, Any]


@dataclass(frozen=True, slots=True)
class OperatorPolicy:
    """The limits that the operator enforces, both when an experiment is applied and when it starts."""

    protected_namespaces: frozenset[str] = frozenset(SYSTEM_NAMESPACES)
    """The namespaces in which no experiment may be created, and whose pods must not be targeted."""
    max_blast_radius: Mapping[str, int] | None = None
    """The highest allowed value for each field of `spec.safety`, such as maxNodes."""

    def apply_limits(self, spec: Spec) -> dict[str, Any]:
        """Return a copy of the spec in which each limit that `safety` omits is set to the policy's maximum.

        If any limit is added, the other omitted fields of `safety` also get their default values, as Kubernetes would
        fill them in.
        """
        safety = spec.get("safety") or {}
        if not isinstance(safety, Mapping):
            return dict(spec)  # `check` refuses an expression whose result lacks a limit.
        added_limits = {
            name: maximum for name, maximum in (self.max_blast_radius or {}).items() if safety.get(name) is None
        }
        if not added_limits:
            return dict(spec)
        return {**spec, "safety": {**_SAFETY_DEFAULTS, **safety, **added_limits}}

    def confinement(self, namespaces: tuple[str, ...]) -> Confinement:
        """Return the bounds within which the leader may plan cells for a user who has rights in these namespaces."""
        maximums = self.max_blast_radius or {}
        return Confinement(namespaces, max_nodes=maximums.get("maxNodes"), max_pods=maximums.get("maxPods"))

    def check(self, spec: Spec, namespace: str, origin: Origin, problems: Problems, prefix: Path = ()) -> None:
        """Add each violation of the policy to `problems`.

        The spec is a result of `apply_limits`, and does not have to be valid. Template expressions in the spec are
        evaluated first, so the policy applies to their results. `origin` and `prefix` locate the document.
        """
        rendered_document, *_ = render_document({"spec": spec}, origin, Problems(), ())
        spec = rendered_document["spec"]
        for path, name in ((("metadata", "namespace"), namespace), *_target_namespaces(spec, ("spec",))):
            self.check_namespace(name, origin, problems, (*prefix, *path))
        safety = spec.get("safety")
        for name, maximum in (self.max_blast_radius or {}).items():
            requested_limit = safety.get(name) if isinstance(safety, Mapping) else None
            if not isinstance(requested_limit, int) or requested_limit > maximum:
                problems.add(
                    origin,
                    (*prefix, "spec", "safety", name),
                    format_value(requested_limit),
                    ForbiddenByPolicy(f"at most {maximum}, the operator's limit"),
                )

    def check_namespace(self, namespace: str, origin: Origin, problems: Problems, path: Path) -> None:
        """Add a violation to `problems` if the namespace that the field at `path` names is protected."""
        if namespace in self.protected_namespaces:
            problems.add(origin, path, f"{namespace}, which is protected", ForbiddenByPolicy("another namespace"))


def _target_namespaces(section: Spec, path: Path) -> Iterator[tuple[Path, str]]:
    """Yield each namespace whose pods a spec or a step targets, as (path of the field, namespace name)."""
    if isinstance(section.get("else"), Mapping):
        yield from _target_namespaces(section["else"], (*path, "else"))
    children: list[tuple[Path, Any]] = [(("targetPods",), section.get("targetPods"))]
    for field in ("targetServices", "steps"):
        elements = section.get(field)
        if isinstance(elements, list):
            children += [((field, index), element) for index, element in enumerate(elements)]
    for child_path, child in children:
        if isinstance(child, Mapping):
            if child_path[0] == "steps":
                yield from _target_namespaces(child, (*path, *child_path))
            elif isinstance(child.get("namespace"), str):
                yield (*path, *child_path, "namespace"), child["namespace"]


def risk_warnings(experiment: ResolvedOrchestration) -> Iterator[str]:
    """Yield a warning of at most 120 characters for each risk that the experiment's author may have overlooked."""
    if all(probe.is_recovery_check for probe in experiment.steady_state):
        yield "without spec.steadyState the verdict cannot say whether the service survives"
    if any(rule.is_default for step in experiment.steps if not step.services for rule in step.pod_rules):
        yield (
            "without targetServices or targetPods, a step acts on all pods here that allow faults, "
            "and is refused if none does"
        )
    targets_all_nodes = experiment.targets == TargetRule() and not any(step.pod_rules for step in experiment.steps)
    if targets_all_nodes and experiment.limits == SafetyLimits() and experiment.mode is CoordinationMode.PARALLEL:
        yield "all nodes may have faults at the same time; set spec.safety.maxNodes to limit this"
    if SELF_HARM in experiment.disabled_safeguards:
        yield "spec.safety.disableSafeguards allows faults to disconnect raftchaos peers and to fill their disks"
    for step in experiment.steps:
        if any(fault.one_shot for fault in step.faults):
            yield f"the effects of the step {step.name[:40]!r} cannot be reverted"
    probes = (*experiment.steady_state, *(hook.action for hook in experiment.hooks))
    senders = [(load.name, load.parameters.to_document()) for load in experiment.load]
    senders += [(probe.name, dict(probe.parameters)) for probe in probes]
    for name, parameters in senders:
        yield from _secret_warnings(name, parameters)


def service_warnings(service: ServiceSettings) -> Iterator[str]:
    """Yield the warnings of `risk_warnings` that the settings of a suite's service already show."""
    for text in filter(None, (service.application, service.instance, service.audit)):
        fields = json.loads(text)
        for parameters in (fields, *fields.get("requests", ())):
            yield from _secret_warnings(service.name, parameters)


def check_warnings(checks: Iterable[CheckSettings]) -> Iterator[str]:
    """Yield the warnings of `risk_warnings` that the checks of a suite already show."""
    for number, check in enumerate(checks, 1):
        yield from _secret_warnings(f"check {number}", check.as_written())


def _secret_warnings(sender: str, parameters: Mapping[str, Any]) -> Iterator[str]:
    for place in sorted(_places_of_literal_secrets(parameters)):
        yield f"anyone who can read this resource sees the secret in the {place} of {sender[:40]!r}"


def _places_of_literal_secrets(parameters: Mapping[str, Any]) -> set[str]:
    """Return the parts of a probe's or load's requests that seem to hold a credential, not a reference to one."""
    places = set()
    for request in (parameters, *parameters.get("login", ()), *parameters.get("sequence", ())):
        body = request.get("body")
        fields_by_place = {
            "headers": request.get("headers"),
            "form": request.get("form"),
            "body": parse_json_body(body) if isinstance(body, str) else body,
        }
        for place, fields in fields_by_place.items():
            if isinstance(fields, Mapping) and any(_is_literal_secret(name, value) for name, value in fields.items()):
                places.add(place)
    return places


def _is_literal_secret(name: str, value: object) -> bool:
    return isinstance(value, str) and bool(_SECRET_FIELD_NAME.search(name)) and not PLACEHOLDER.search(value)
