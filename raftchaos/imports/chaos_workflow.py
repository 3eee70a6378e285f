"""Workflows and schedules of Chaos Mesh."""

from __future__ import annotations

import re
from typing import Any, Final

from raftchaos import limits
from raftchaos.imports import chaos_mesh
from raftchaos.imports.experiment import DEFAULT_SECONDS, Experiment, often
from raftchaos.imports.foreign import Part
from raftchaos.imports.never_matters import NeverMatters
from raftchaos.imports.pods import named
from raftchaos.imports.units import seconds as interval_of

_DEPTH: Final = 8  # of workflows in workflows
_VISITS: Final = 2000  # of templates, which may name each other many times


def translate(source: Part) -> list[dict[str, Any]]:
    """A Workflow as one experiment; what runs side by side there does so here where it can."""
    name, namespace = named(source, "workflow")
    experiment = Experiment(name)
    _run(experiment, source.part("spec"), namespace)
    return experiment.documents(source)


def schedule(source: Part) -> list[dict[str, Any]]:
    """A Schedule: the experiment that it repeats."""
    name, namespace = named(source, "schedule")
    spec = source.part("spec")
    experiment = Experiment(name)
    kind = spec.text("type")
    inner = spec.part(_field(kind))
    experiment.repeat(spec)
    if kind == "Workflow":
        _run(experiment, inner, namespace)
    else:
        chaos_mesh.add(experiment, name, kind, inner, namespace, 0.0, None)
    return experiment.documents(source)


def _run(experiment: Experiment, spec: Part, namespace: str) -> None:
    templates = {str(part.peek("name")): part for part in spec.parts("templates")}
    workflow = _Workflow(experiment, spec, templates, namespace)
    workflow.run(spec.text("entry"), 0.0, None, 0)
    workflow.place_checks()
    for name, part in templates.items():
        if "name" in part:  # which `run` takes
            part.lose(f"{name} is never run here")


def _field(kind: str) -> str:
    """The field for a kind: networkChaos, ioChaos, jvmChaos."""
    capitals = len(kind) - len(kind.lstrip("ABCDEFGHIJKLMNOPQRSTUVWXYZ"))
    return kind[: max(1, capitals - 1)].lower() + kind[max(1, capitals - 1) :]


class _Workflow:
    """Lays the templates of a workflow on the time-line."""

    def __init__(self, experiment: Experiment, spec: Part, templates: dict[str, Part], namespace: str) -> None:
        self._experiment = experiment
        self._spec = spec
        self._templates = templates
        self._namespace = namespace
        self._checks: list[tuple[Part, dict[str, Any], float]] = []  # each with its probe and its begin
        self._visits = 0

    def run(self, name: str, start: float, most: float | None, depth: int) -> float:
        """Adds what a template does from `start` on, `most` seconds at the longest. Returns when it ends."""
        self._visits += 1
        if name not in self._templates:
            self._spec.leave_out(f"there is no template {name!r}")
            return start
        if depth > _DEPTH or self._visits > _VISITS or len(self._experiment.effects) > limits.STEPS:
            self._spec.leave_out(f"the workflow is too long or too deep from {name!r} on")
            return start
        template = self._templates[name].again()
        template.take("name")  # by which it was found
        kind = template.text("templateType", "template_type")
        deadline = template.seconds("deadline", "duration")
        most = min(filter(None, (deadline, most)), default=None)
        end = self._inside(name, kind, template, start, most, depth)
        return end if most is None else min(end, start + most)

    def _inside(self, name: str, kind: str, template: Part, start: float, most: float | None, depth: int) -> float:
        if kind == "Serial":
            end = start
            for child in template.texts("children", "tasks"):
                if most is not None and end >= start + most:
                    template.decide(f"the deadline is over before {child!r} begins, there and here")
                    break
                end = self.run(child, end, None if most is None else start + most - end, depth + 1)
            return end
        if kind == "Parallel":
            children = template.texts("children", "tasks")
            return max((self.run(child, start, most, depth + 1) for child in children), default=start)
        if kind == "Suspend":
            return start + (most or 0)
        if kind == "StatusCheck":
            return start + self._check(name, template, start, most)
        if kind == "Schedule":
            said = template.part("schedule")
            kind = said.text("type")
            line = said.text("schedule")
            interval = interval_of(line) or DEFAULT_SECONDS
            part = said.part(_field(kind))
            if not line.startswith("@every"):
                said.leave_out(f"within an experiment {line!r} became every {DEFAULT_SECONDS:g} s")
            said.approximate(
                "the fault is repeated on time, and never twice at once", "concurrencyPolicy", "startingDeadlineSeconds"
            )
            said.ignore(NeverMatters.HISTORY)
            faults, where, length = chaos_mesh.effect(kind, part, self._namespace)
            self._experiment.add(name, often(faults, interval, length or 0), start, most or DEFAULT_SECONDS, where)
            return start + (most or DEFAULT_SECONDS)
        if kind in chaos_mesh.KINDS:
            old = re.sub("(?<=[a-z])(?=[A-Z])", "_", kind).lower()  # network_chaos, as long ago
            part = template.part(old if old in template else _field(kind))
            return chaos_mesh.add(self._experiment, name, kind, part, self._namespace, start, most)
        template.lose("runs a container; the nearest are a probe of type command, or a plug-in of your own (`custom`)")
        return start

    def _check(self, name: str, template: Part, start: float, most: float | None) -> float:
        """Adds what a StatusCheck asks, and returns how many seconds it takes. Here a service is to answer alike as
        long as faults are active."""
        template.ignore(NeverMatters.AFTER_FAILURE)
        probe = chaos_mesh.status_check(template.part("statusCheck"), name)
        if probe is None:
            return 0
        for other in self._experiment.steady_state:
            if other["parameters"] == probe["parameters"] and other["expect"] != probe["expect"]:
                template.leave_out(
                    f"{name!r} expects another answer than {other['name']!r}: it needs a file of its own"
                )
                return 0
        self._checks.append((template, probe, start))
        self._experiment.steady_state.append(probe)
        return 0 if "during" in probe else most or 0

    def place_checks(self) -> None:
        """Says in which phases the checks are asked, once all faults are on the time-line."""
        effects = self._experiment.effects
        first = min((one.start for one in effects), default=0)
        last = max((one.end for one in effects), default=0)
        for template, probe, start in self._checks:
            if start >= last:
                probe["during"] = ["after"]
            elif start > first:
                probe["during"] = ["chaos"]
                template.leave_out(f"{probe['name']!r} is asked during all faults, and not only at its time")
