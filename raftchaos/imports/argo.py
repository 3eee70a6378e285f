"""Workflows of Argo: the ChaosEngines of Litmus that they apply, at the times that their steps say."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any, Final

from raftchaos.imports import litmus
from raftchaos.imports.experiment import Experiment
from raftchaos.imports.foreign import Part
from raftchaos.imports.never_matters import NeverMatters
from raftchaos.imports.pods import named
from raftchaos.imports.units import seconds

_PARAMETER: Final = re.compile(r"\{\{\s*(?:([\w.-]*)\.)?([\w-]+)\s*\}\}")
_SLEEP: Final = re.compile(r"(?:^|[\s;&])sleep (\d+\w?)")
_HARNESS: Final = re.compile(
    r"litmus-checker|kubectl (?:apply -f (?:/tmp/|\S*(?:hub\.litmuschaos|chaos-charts))|delete chaosengine)"
)
"""Containers that install, start or remove resources of Litmus."""
_VISITS: Final = 200  # of templates, which may name each other many times


def translate(source: Part) -> list[dict[str, Any]]:
    """A Workflow or CronWorkflow as one experiment."""
    name, namespace = named(source, "workflow")
    around, experiment = source.part("spec"), Experiment(name)
    spec = around.part("workflowSpec") if "workflowSpec" in around else around
    if isinstance(lines := around.peek("schedules"), list) and len(lines) == 1:
        around.put("schedule", around.take("schedules")[0])
    experiment.repeat(around)
    spec.ignore(NeverMatters.ARGO_PODS)
    around.ignore(NeverMatters.ARGO_PODS)
    workflow = _Workflow(experiment, spec, namespace)
    end = 0.0
    for entry in spec.texts("entrypoint") or list(workflow.templates):
        end = workflow.run(entry, end, {})
    if last := spec.text("onExit"):
        workflow.run(last, end, {})
    for called, template in workflow.templates.items():
        if "name" in template:  # which `run` takes
            template.approximate(f"no step names {called}, so it does not run, there or here")
    return experiment.documents(source)


def _values(part: Part) -> dict[str, str]:
    parameters = part.pairs("parameters")
    return {name: parameters.text(name) for name in parameters.names}


class _Workflow:
    """Lays the templates of a workflow on the time-line."""

    def __init__(self, experiment: Experiment, spec: Part, namespace: str) -> None:
        self._experiment, self._spec, self._namespace = experiment, spec, namespace
        self._parameters = _values(spec.part("arguments"))
        self.templates = {str(part.peek("name")): part for part in spec.parts("templates")}
        self._definitions: dict[str, Mapping[str, Any]] = {}
        self._visits = 0

    def run(self, name: str, start: float, arguments: Mapping[str, str]) -> float:
        """Adds what a template does from `start` on. Returns when it ends."""
        self._visits += 1
        if name not in self.templates or self._visits > _VISITS:
            self._spec.leave_out(f"the template {name!r} is not in this file, or the workflow is too long")
            return start
        template = self.templates[name].again()
        template.take("name")  # by which it was found
        template.ignore(NeverMatters.ARGO_PODS)
        inputs = template.part("inputs")
        defaults = {name: value for name, value in _values(inputs).items() if value}
        values = {**self._parameters, **defaults, **arguments}
        for part in (template, inputs):
            part.fill(lambda text, _: _PARAMETER.sub(lambda found: self._value(template, values, found), text))
        if "steps" in template:
            for group in template.groups("steps"):
                start = max((self._step(step, start) for step in group), default=start)
            return start
        if "dag" in template:
            return self._graph(template.part("dag").parts("tasks"), start)
        if "suspend" in template.names:
            return start + (template.part("suspend").seconds("duration") or 0)
        return self._applied(template, inputs, start)

    def _value(self, template: Part, values: Mapping[str, str], found: re.Match[str]) -> str:
        if found[2] in values and (found[1] or "").endswith("parameters"):
            return values[found[2]]
        if found[1] != "workflow":  # its name or id, which only label things
            template.leave_out(f"{found[0]} has no value in this file; {found[2]!r} stands in its place")
        return self._namespace if found[2] == "namespace" else found[2]

    def _step(self, step: Part, start: float) -> float:
        step.ignore(NeverMatters.LABEL)
        return self.run(step.text("template"), start, _values(step.part("arguments")))

    def _graph(self, tasks: list[Part], start: float) -> float:
        """Runs each task when those that it depends on have ended."""
        left = {task.text("name"): (task, task.texts("dependencies")) for task in tasks}
        ends: dict[str, float] = {}
        while ready := [name for name, (_, before) in left.items() if ends.keys() >= set(before)]:
            for name in ready:
                task, before = left.pop(name)
                ends[name] = self._step(task, max((ends[one] for one in before), default=start))
        for task, _ in left.values():
            task.lose("it depends on a task that never ends")
        return max(ends.values(), default=start)

    def _applied(self, template: Part, inputs: Part, start: float) -> float:
        """Adds the engines in the artifacts or the manifest of a template."""
        documents: list[Part] = []
        for artifact in inputs.parts("artifacts"):
            documents += artifact.part("raw").inner("data")
            artifact.ignore(NeverMatters.ARGO_ARTIFACT)
        applied = template.part("resource")
        if applied.peek("action") == "delete":
            applied.approximate("nothing is deleted; every fault is reverted at its end")
        applied.choice("action", ("create", "apply"))
        applied.ignore(NeverMatters.ARGO_RESOURCE)
        for document in [*documents, *applied.inner("manifest")]:
            start = self._document(document, start)
        if "container" not in template:
            return start
        container = template.part("container")
        line = " ".join(str(word) for name in ("image", "command", "args") for word in _listed(container.peek(name)))
        waits = sum(seconds(time) or 0 for time in _SLEEP.findall(line))
        if _HARNESS.search(line):
            container.ignore(NeverMatters.ARGO_HARNESS)
        else:
            container.lose(f"no container is run here: {line[:80]!r}; the nearest are `hooks` and `load`")
        return start + waits if self._experiment.effects else start

    def _document(self, document: Part, start: float) -> float:
        kind = document.text("kind")
        document.ignore(NeverMatters.RESOURCE)
        if kind == "ChaosEngine":
            _, namespace = named(document, "", self._namespace)
            return litmus.engine(self._experiment, document.part("spec"), namespace, start, self._definitions)
        if kind == "ChaosExperiment":
            self._definitions |= litmus.define(document)
        else:
            document.lose(f"{kind or 'this document'} is no ChaosEngine: import it by itself, or apply it before")
        return start


def _listed(value: object) -> list[object]:
    return value if isinstance(value, list) else [] if value is None else [value]
