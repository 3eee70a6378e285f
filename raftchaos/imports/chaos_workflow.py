"""The translators for the Workflow and Schedule resources of Chaos Mesh.

A workflow is a tree of templates that run in series or in parallel. The translator walks the tree and places each
template's faults on the experiment's timeline. All times are in seconds since the start of the workflow.
"""

from __future__ import annotations

import re
from typing import Any, Final

from raftchaos import limits
from raftchaos.imports import chaos_mesh
from raftchaos.imports.experiment import DEFAULT_SECONDS, Experiment, often
from raftchaos.imports.foreign import Part
from raftchaos.imports.never_matters import NeverMatters
from raftchaos.imports.pods import named
from raftchaos.imports.units import seconds

_DEPTH: Final = 8
_VISITS: Final = 2000  # Templates can refer to each other many times, so depth alone is no bound.


def translate(source: Part) -> list[dict[str, Any]]:
    """Translate a Workflow into an experiment. Parallel templates remain parallel where possible."""
    name, namespace = named(source, "workflow")
    experiment = Experiment(name)
    _run(experiment, source.part("spec"), namespace)
    return experiment.documents(source)


def schedule(source: Part) -> list[dict[str, Any]]:
    """Translate a Schedule into a recurring experiment."""
    name, namespace = named(source, "schedule")
    spec = source.part("spec")
    experiment = Experiment(name)
    kind = spec.text("type")
    scheduled_spec = spec.part(_field(kind))
    experiment.repeat(spec)
    if kind == "Workflow":
        _run(experiment, scheduled_spec, namespace)
    else:
        chaos_mesh.add(experiment, name, kind, scheduled_spec, namespace, 0.0, None)
    return experiment.documents(source)


def _run(experiment: Experiment, spec: Part, namespace: str) -> None:
    templates = {str(template.peek("name")): template for template in spec.parts("templates")}
    workflow = _Workflow(experiment, spec, templates, namespace)
    workflow.run(spec.text("entry"), 0.0, None, 0)
    workflow.place_checks()
    for name, template in templates.items():
        if "name" in template:  # Visiting a template consumes its name.
            template.lose(f"{name} is never run here")


def _field(kind: str) -> str:
    """Return the name of the field that holds a kind's spec: `networkChaos`, `ioChaos` or `jvmChaos`."""
    capitals = len(kind) - len(kind.lstrip("ABCDEFGHIJKLMNOPQRSTUVWXYZ"))
    # The last of several leading capitals begins the next word.
    prefix_length = max(1, capitals - 1)
    return kind[:prefix_length].lower() + kind[prefix_length:]


class _Workflow:
    """A recursive walk that places the templates of a workflow on the timeline."""

    def __init__(self, experiment: Experiment, spec: Part, templates: dict[str, Part], namespace: str) -> None:
        self._experiment = experiment
        self._spec = spec
        self._templates = templates
        self._namespace = namespace
        self._checks: list[tuple[Part, dict[str, Any], float]] = []  # (template, probe, start time)
        self._visits = 0

    def run(self, name: str, start: float, max_seconds: float | None, depth: int) -> float:
        """Add a template at `start`, limited to `max_seconds` if given, and return the time at which it ends."""
        self._visits += 1
        if name not in self._templates:
            self._spec.leave_out(f"there is no template {name!r}")
            return start
        if depth > _DEPTH or self._visits > _VISITS or len(self._experiment.effects) > limits.STEPS:
            self._spec.leave_out(f"the workflow is too long or too deep from {name!r} on")
            return start
        template = self._templates[name].again()
        template.take("name")  # The name was used to look up the template.
        kind = template.text("templateType", "template_type")
        deadline = template.seconds("deadline", "duration")
        max_seconds = min(filter(None, (deadline, max_seconds)), default=None)
        end = self._inside(name, kind, template, start, max_seconds, depth)
        return end if max_seconds is None else min(end, start + max_seconds)

    def _inside(
        self, name: str, kind: str, template: Part, start: float, max_seconds: float | None, depth: int
    ) -> float:
        if kind == "Serial":
            end = start
            for child in template.texts("children", "tasks"):
                if max_seconds is not None and end >= start + max_seconds:
                    template.decide(f"the deadline is over before {child!r} begins, there and here")
                    break
                end = self.run(child, end, None if max_seconds is None else start + max_seconds - end, depth + 1)
            return end
        if kind == "Parallel":
            children = template.texts("children", "tasks")
            return max((self.run(child, start, max_seconds, depth + 1) for child in children), default=start)
        if kind == "Suspend":
            return start + (max_seconds or 0)
        if kind == "StatusCheck":
            return start + self._check(name, template, start, max_seconds)
        if kind == "Schedule":
            schedule_spec = template.part("schedule")
            kind = schedule_spec.text("type")
            line = schedule_spec.text("schedule")
            interval = seconds(line) or DEFAULT_SECONDS
            chaos_spec = schedule_spec.part(_field(kind))
            if not line.startswith("@every"):
                schedule_spec.leave_out(f"within an experiment {line!r} became every {DEFAULT_SECONDS:g} s")
            schedule_spec.approximate(
                "the fault is repeated on time, and never twice at once", "concurrencyPolicy", "startingDeadlineSeconds"
            )
            schedule_spec.ignore(NeverMatters.HISTORY)
            faults, placement, active_seconds = chaos_mesh.effect(kind, chaos_spec, self._namespace)
            self._experiment.add(
                name, often(faults, interval, active_seconds or 0), start, max_seconds or DEFAULT_SECONDS, placement
            )
            return start + (max_seconds or DEFAULT_SECONDS)
        if kind in chaos_mesh.KINDS:
            legacy_field = re.sub("(?<=[a-z])(?=[A-Z])", "_", kind).lower()  # Old releases use `network_chaos`.
            chaos_spec = template.part(legacy_field if legacy_field in template else _field(kind))
            return chaos_mesh.add(self._experiment, name, kind, chaos_spec, self._namespace, start, max_seconds)
        template.lose("runs a container; the nearest are a probe of type command, or a plug-in of your own (`custom`)")
        return start

    def _check(self, name: str, template: Part, start: float, max_seconds: float | None) -> float:
        """Add a StatusCheck as a probe, and return its duration in seconds.

        An experiment has one steady state for all its faults, so a check that expects a different response to the same
        request as an earlier check is reported as lost.
        """
        template.ignore(NeverMatters.AFTER_FAILURE)
        probe = chaos_mesh.status_check(template.part("statusCheck"), name)
        if probe is None:
            return 0
        for earlier_probe in self._experiment.steady_state:
            if earlier_probe["parameters"] == probe["parameters"] and earlier_probe["expect"] != probe["expect"]:
                template.leave_out(
                    f"{name!r} expects a different response than {earlier_probe['name']!r}: it needs a file of its own"
                )
                return 0
        self._checks.append((template, probe, start))
        self._experiment.steady_state.append(probe)
        return 0 if "during" in probe else max_seconds or 0

    def place_checks(self) -> None:
        """Set the phases in which each probe runs. Call this after all faults are on the timeline."""
        timeline = self._experiment.effects
        first_start = min((entry.start for entry in timeline), default=0)
        last_end = max((entry.end for entry in timeline), default=0)
        for template, probe, start in self._checks:
            if start >= last_end:
                probe["during"] = ["after"]
            elif start > first_start:
                probe["during"] = ["chaos"]
                template.leave_out(f"{probe['name']!r} runs during all faults, not only at its place in the workflow")
