"""The translators for the Workflow and Schedule resources of Chaos Mesh.

A workflow is a tree of templates that run in series or in parallel. The translator walks the tree and places each
template's faults on the experiment's timeline. All times are in seconds since the start of the workflow.

A StatusCheck becomes a *probe*, which is a repeated check of the service's health. Together, the probes form the
experiment's *steady state*. A probe's `during` field lists the *phases* in which it runs: `before` the faults, during
the faults (`chaos`), or `after` them.
"""

from __future__ import annotations

import re
from typing import Any, Final

from raftchaos import limits
from raftchaos.importers import chaos_mesh
from raftchaos.importers.builder import DEFAULT_DURATION_SECONDS, ExperimentBuilder, repeat_faults
from raftchaos.importers.ignored_fields import IgnoredField
from raftchaos.importers.pods import take_name_and_namespace
from raftchaos.importers.source_document import SourceNode
from raftchaos.importers.units import parse_seconds

_MAX_TEMPLATE_DEPTH: Final = 8
_MAX_TEMPLATE_VISITS: Final = 2000  # A depth limit is not enough, since templates can be reused many times.


def translate(source: SourceNode) -> list[dict[str, Any]]:
    """Translate a Workflow into an experiment. Parallel templates remain parallel where possible."""
    name, namespace = take_name_and_namespace(source, "workflow")
    experiment = ExperimentBuilder(name)
    _add_workflow(experiment, source.child("spec"), namespace)
    return experiment.build(source)


def translate_schedule(source: SourceNode) -> list[dict[str, Any]]:
    """Translate a Schedule into a recurring experiment."""
    name, namespace = take_name_and_namespace(source, "schedule")
    spec = source.child("spec")
    experiment = ExperimentBuilder(name)
    kind = spec.text("type")
    scheduled_spec = spec.child(_field_name_for_kind(kind))
    experiment.take_schedule(spec)
    if kind == "Workflow":
        _add_workflow(experiment, scheduled_spec, namespace)
    else:
        chaos_mesh.add_resource(experiment, name, kind, scheduled_spec, namespace, 0.0, None)
    return experiment.build(source)


def _add_workflow(experiment: ExperimentBuilder, spec: SourceNode, namespace: str) -> None:
    templates = {str(template.peek("name")): template for template in spec.children("templates")}
    walker = _WorkflowWalker(experiment, spec, templates, namespace)
    walker.visit(spec.text("entry"), 0.0, None, 0)
    walker.assign_probe_phases()
    for name, template in templates.items():
        if "name" in template:  # A visit removes the `name` field, so this template was never visited.
            template.report_lost(f"the template {name} is never run, so it was not imported")


def _field_name_for_kind(kind: str) -> str:
    """Return the name of the field that holds the spec for a kind of resource, such as `ioChaos` for `IOChaos`."""
    leading_capital_count = len(kind) - len(kind.lstrip("ABCDEFGHIJKLMNOPQRSTUVWXYZ"))
    # In a kind such as `JVMChaos`, the last of the leading capitals begins the next word, and stays uppercase.
    prefix_length = max(1, leading_capital_count - 1)
    return kind[:prefix_length].lower() + kind[prefix_length:]


class _WorkflowWalker:
    """A recursive walk that places the templates of a workflow on the timeline."""

    def __init__(
        self, experiment: ExperimentBuilder, spec: SourceNode, templates: dict[str, SourceNode], namespace: str
    ) -> None:
        self._experiment = experiment
        self._spec = spec
        self._templates = templates
        self._namespace = namespace
        self._status_checks: list[tuple[SourceNode, dict[str, Any], float]] = []  # (template, probe, start time)
        self._visit_count = 0

    def visit(self, name: str, start: float, max_seconds: float | None, depth: int) -> float:
        """Add a template at `start`, limited to `max_seconds` if given, and return the time at which it ends."""
        self._visit_count += 1
        if name not in self._templates:
            self._spec.note_omission(f"there is no template {name!r}")
            return start
        if (
            depth > _MAX_TEMPLATE_DEPTH
            or self._visit_count > _MAX_TEMPLATE_VISITS
            or len(self._experiment.timeline) > limits.MAX_STEPS
        ):
            self._spec.note_omission(f"the workflow is too long or too deep; it was cut off at {name!r}")
            return start
        template = self._templates[name].fresh_copy()
        template.take("name")  # Mark the field as used. The template was looked up by this name.
        kind = template.text("templateType", "template_type")
        deadline = template.seconds("deadline", "duration")
        max_seconds = min(filter(None, (deadline, max_seconds)), default=None)
        end = self._visit_by_kind(name, kind, template, start, max_seconds, depth)
        return end if max_seconds is None else min(end, start + max_seconds)

    def _visit_by_kind(
        self, name: str, kind: str, template: SourceNode, start: float, max_seconds: float | None, depth: int
    ) -> float:
        if kind == "Serial":
            end = start
            for child in template.texts("children", "tasks"):
                if max_seconds is not None and end >= start + max_seconds:
                    template.note_approximation(
                        f"the deadline passes before {child!r} begins, so it would not run in Chaos Mesh either"
                    )
                    break
                end = self.visit(child, end, None if max_seconds is None else start + max_seconds - end, depth + 1)
            return end
        if kind == "Parallel":
            children = template.texts("children", "tasks")
            return max((self.visit(child, start, max_seconds, depth + 1) for child in children), default=start)
        if kind == "Suspend":
            return start + (max_seconds or 0)
        if kind == "StatusCheck":
            return start + self._add_status_check(name, template, start, max_seconds)
        if kind == "Schedule":
            schedule_spec = template.child("schedule")
            kind = schedule_spec.text("type")
            schedule_text = schedule_spec.text("schedule")
            interval = parse_seconds(schedule_text) or DEFAULT_DURATION_SECONDS
            chaos_spec = schedule_spec.child(_field_name_for_kind(kind))
            if not schedule_text.startswith("@every"):
                schedule_spec.note_omission(
                    f"a step cannot follow the schedule {schedule_text!r}; the fault repeats every "
                    f"{DEFAULT_DURATION_SECONDS:g} s"
                )
            schedule_spec.report_approximated(
                "not needed: repetitions always start on time and never overlap",
                "concurrencyPolicy",
                "startingDeadlineSeconds",
            )
            schedule_spec.ignore(IgnoredField.HISTORY)
            faults, placement, active_seconds = chaos_mesh.translate_spec(kind, chaos_spec, self._namespace)
            self._experiment.add_faults(
                name,
                repeat_faults(faults, interval, active_seconds or 0),
                start,
                max_seconds or DEFAULT_DURATION_SECONDS,
                placement,
            )
            return start + (max_seconds or DEFAULT_DURATION_SECONDS)
        if kind in chaos_mesh.CHAOS_KINDS:
            legacy_field = re.sub("(?<=[a-z])(?=[A-Z])", "_", kind).lower()  # Old releases use `network_chaos`.
            chaos_spec = template.child(legacy_field if legacy_field in template else _field_name_for_kind(kind))
            return chaos_mesh.add_resource(
                self._experiment, name, kind, chaos_spec, self._namespace, start, max_seconds
            )
        template.report_lost(
            "runs a container; the nearest are a probe of type command, or a plug-in of your own (`custom`)"
        )
        return start

    def _add_status_check(self, name: str, template: SourceNode, start: float, max_seconds: float | None) -> float:
        """Add a StatusCheck as a probe, and return its duration in seconds.

        An experiment has one steady state for all its faults, so its probes must not contradict each other. If an
        earlier check sends the same request but expects a different response, the new check is omitted and reported to
        the user.
        """
        template.ignore(IgnoredField.FAILURE_POLICY)
        probe = chaos_mesh.translate_status_check(template.child("statusCheck"), name)
        if probe is None:
            return 0
        for earlier_probe in self._experiment.steady_state:
            if earlier_probe["parameters"] == probe["parameters"] and earlier_probe["expect"] != probe["expect"]:
                template.note_omission(
                    f"{name!r} expects a different response than {earlier_probe['name']!r}: move it to a "
                    "separate experiment"
                )
                return 0
        self._status_checks.append((template, probe, start))
        self._experiment.steady_state.append(probe)
        # Only a check that runs once has `during` at this point. Such a check takes no time on the timeline.
        if "during" in probe:
            return 0
        return max_seconds or 0

    def assign_probe_phases(self) -> None:
        """Set the phases in which each probe runs. Call this after all faults are on the timeline."""
        timeline = self._experiment.timeline
        first_start = min((entry.start for entry in timeline), default=0)
        last_end = max((entry.end for entry in timeline), default=0)
        for template, probe, start in self._status_checks:
            if start >= last_end:
                probe["during"] = ["after"]
            elif start > first_start:
                probe["during"] = ["chaos"]
                template.note_omission(
                    f"{probe['name']!r} runs during all faults, not only at its place in the workflow"
                )
