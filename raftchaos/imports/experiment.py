"""A builder that turns a timeline of faults into valid `ChaosOrchestration` documents.

Translators add faults with a start time, a duration and a *placement*, which is the set of step fields that select the
targets, such as `targetPods`. The builder cuts the timeline into steps and validates the result. It removes and reports
any part that is invalid.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from itertools import pairwise, product
from typing import Any, Final

from raftchaos import limits
from raftchaos.errors import InvalidDocument
from raftchaos.imports.foreign import Part
from raftchaos.imports.units import cron, whole
from raftchaos.model.documents import API_VERSION
from raftchaos.model.faults import FAULTS
from raftchaos.model.loading import parse_submission
from raftchaos.model.variables import Given, with_given

DEFAULT_SECONDS: Final = 60.0
"""The duration of a fault that is unlimited in the source document. In raftchaos, every fault must end."""

POLICIES: Final = ("Forbid", "Allow", "Replace")

_ONE_SHOT: Final = 1.0
"""The duration of a step that contains only one-shot faults."""
_SPARE: Final = 3600
"""The default deadline of an experiment. A longer experiment gets this much time on top of its steps."""
_RECOVERS: Final = 60
"""The time that a service has to recover. A probe must take at least one sample within it."""
_IN_A_ROW: Final = 100
"""The most consecutive failures that a probe may be configured to wait for."""
_HICCUP: Final = 600
"""The longest outage that a probe may be configured to tolerate."""
_DIRECTIONS: Final = {"to": "outgoing", "from": "incoming", "both": "both"}
_IN_LIST: Final = re.compile(r"spec\.(steps|steadyState|hooks)\[(\d+)\]")

ONCE: Final = [name for name, fault in FAULTS.items() if fault.kind == "oneShot"]

Fault = tuple[str, dict[str, Any]]
"""A raftchaos fault type and its parameters."""


@dataclass(frozen=True, slots=True)
class Effect:
    """Faults that start and end together. Times are in seconds since the start of the experiment."""

    name: str
    faults: tuple[Fault, ...]
    start: float
    end: float
    where: Mapping[str, Any]
    """The step fields that select the targets, such as `targetPods`. If empty, the experiment's nodes are used."""

    @property
    def once(self) -> bool:
        """Whether every fault happens a single time and has no duration."""
        return all(type_ in ONCE and "every" not in parameters for type_, parameters in self.faults)


@dataclass(slots=True)
class Experiment:
    """A `ChaosOrchestration` under construction."""

    name: str
    description: str = ""
    effects: list[Effect] = field(default_factory=list)
    steady_state: list[dict[str, Any]] = field(default_factory=list)
    hooks: list[dict[str, Any]] = field(default_factory=list)
    spec: dict[str, Any] = field(default_factory=dict)
    """Additional fields for the document's `spec`."""

    def add(self, name: str, faults: list[Fault], start: float, seconds: float, placement: Mapping[str, Any]) -> None:
        """Add faults to the timeline, starting at `start` and lasting `seconds`.

        The namespace and the label values in `placement` may be lists. Each combination then gets its own entry.
        """
        end = start + max(seconds, _ONE_SHOT)
        self.effects += [
            Effect(name, tuple(faults), start, end, single_placement) for single_placement in _each(placement) if faults
        ]

    def repeat(self, source: Part, name: str = "schedule") -> None:
        """Consume the cron expression in the field `name` and the related scheduling fields."""
        line = source.text(name)
        zone, _, expression = line.partition(" ") if "TZ=" in line else ("", "", line)
        if not expression:
            return
        cron_expression, is_exact = cron(expression)
        if not is_exact:
            source.leave_out(f"no cron line can express {expression!r}; here it runs at {cron_expression!r}")
        deadline = source.number("startingDeadlineSeconds")
        history = source.number("historyLimit")
        schedule: dict[str, Any] = {
            "cron": cron_expression,
            "timeZone": zone.rpartition("=")[2] or source.text("timezone"),
            "startingDeadlineSeconds": deadline,
            "suspend": source.flag("suspend"),
            "historyLimit": min(int(history or 0), limits.FIRINGS),
        }
        schedule = {key: value for key, value in schedule.items() if value}
        self.spec["schedule"] = cron_expression if len(schedule) == 1 else schedule
        if (policy := source.choice("concurrencyPolicy", POLICIES, "Forbid")) != "Forbid":
            self.spec["concurrencyPolicy"] = policy

    def documents(self, source: Part) -> list[dict[str, Any]]:
        """Return the valid documents for this experiment, and report the invalid parts as lost.

        The result has several documents if the faults target different nodes, or both nodes and pods.
        """
        groups: dict[str, list[Effect]] = {}
        for entry in self.effects:
            group_key = entry.where.get("targetNodes", "targetPods" in entry.where or "targetServices" in entry.where)
            groups.setdefault(json.dumps(group_key, sort_keys=True), []).append(entry)
        candidates = [self._document(source, entries, number) for number, entries in enumerate(groups.values(), 1)]
        documents = [document for document in candidates if document]
        # The probes are worth keeping, so a placeholder stands in for the fault.
        if not documents and self.steady_state:
            plugin = name_of(self.name)
            source.leave_out(f"no fault is left: write the plug-in {plugin}, or put another fault in its place")
            entry = Effect(plugin, (("custom", {"plugin": plugin}),), 0, DEFAULT_SECONDS, {})
            documents = [document for document in [self._document(source, [entry], 1)] if document]
        elif not documents:
            source.leave_out("no step is left, so there is no experiment")
        if len(documents) > 1:
            source.decide(
                f"became {len(documents)} experiments, as it is done to different nodes, or to nodes and pods"
            )
        return documents

    def _literal(self, value: Any) -> Any:
        """Escape every `{{` in `value`, so that raftchaos does not evaluate another tool's templates."""
        if isinstance(value, Mapping):
            return {name: self._literal(child) for name, child in value.items()}
        if isinstance(value, list):
            return [self._literal(child) for child in value]
        if not isinstance(value, str):
            return value
        return value.replace("{{", "{{ '{' }}{")

    def _document(self, source: Part, entries: list[Effect], number: int) -> dict[str, Any] | None:
        nodes = entries[0].where.get("targetNodes")
        steps = _steps(entries)
        step_seconds = [step["durationSeconds"] + step.get("delayBeforeSeconds", 0) for step in steps["steps"]]
        iteration_seconds = max(step_seconds) if "stepsInParallel" in steps else sum(step_seconds)
        total_seconds = iteration_seconds * self.spec.get("maxIterations", 1)
        safety = {}
        if total_seconds + _RECOVERS > _SPARE:
            safety["deadlineSeconds"] = whole(min(total_seconds + _SPARE, limits.DEADLINE))
        probes = _named(_in_time(_without_empty(self.steady_state), sum(step_seconds), source))
        spec = {
            "description": self.description[: limits.REASON],
            "targetNodes": nodes,
            **self.spec,
            "steadyState": probes,
            "hooks": _named(_without_empty(self.hooks)),
            "safety": safety,
            **steps,
        }
        name = name_of(self.name) if number == 1 else f"{name_of(self.name)[: limits.NAME - 3].strip('-')}-{number}"
        document: dict[str, Any] = {
            "apiVersion": API_VERSION,
            "kind": "ChaosOrchestration",
            "metadata": {"name": name},
            "spec": {name: self._literal(value) for name, value in spec.items() if value not in ("", [], {}, None)},
        }
        # The round trip removes shared references, which YAML would write as aliases.
        return _valid(json.loads(json.dumps(document)), source)


def _steps(entries: list[Effect]) -> dict[str, Any]:
    """Convert a timeline into the `steps` and `stepsInParallel` fields of a document.

    Normally each interval in which the same faults are active becomes one step. If simultaneous faults have different
    targets, each entry becomes its own step instead, and the steps run in parallel.
    """
    steps: list[dict[str, Any]] = []
    timeline_end = max((entry.end for entry in entries), default=0.0)
    ends = {entry.end for entry in entries if not entry.once}
    delay = 0.0
    for start, end in pairwise(sorted({0.0, timeline_end, *ends, *(entry.start for entry in entries)})):
        active = [
            entry for entry in entries if entry.start == start or (entry.start < start < entry.end and not entry.once)
        ]
        if any(entry.where != active[0].where for entry in active):
            parallel_steps = [
                _step([entry], _ONE_SHOT if entry.once else entry.end - entry.start, entry.start) for entry in entries
            ]
            return {"stepsInParallel": True, "steps": _named(parallel_steps)}
        if active:
            steps.append(_step(active, _ONE_SHOT if _once(active) else end - start, delay))
            delay = 0.0
        if _once(active):  # This also holds for a gap without faults.
            delay += max(0.0, end - start - (_ONE_SHOT if active else 0))
    return {"steps": _named(steps)}


def _each(placement: Mapping[str, Any]) -> list[Mapping[str, Any]]:
    """Return one placement per combination of namespace and label values, since a step takes one of each."""
    pods = placement.get("targetPods")
    if not pods:
        return [placement]
    namespaces = _listed(pods["namespace"])
    labels = pods.get("selector", {})
    selectors = [dict(zip(labels, values, strict=True)) for values in product(*map(_listed, labels.values()))]
    return [
        {**placement, "targetPods": {**pods, "namespace": namespace, **({"selector": selector} if selector else {})}}
        for namespace in namespaces
        for selector in selectors
    ]


def _listed(value: Any) -> list[Any]:
    return value if isinstance(value, list) else [value]


def _in_time(probes: list[dict[str, Any]], duration_seconds: float, source: Part) -> list[dict[str, Any]]:
    """Lower the probes' thresholds and intervals in place, so that each probe can fail in the time available."""
    for probe in probes:
        max_threshold = _IN_A_ROW
        if "chaos" in probe.get("during", ["chaos"]):
            max_threshold = min(max_threshold, 1 + int(duration_seconds / probe.get("intervalSeconds", 1)))
        if probe.get("intervalSeconds", 1) > _RECOVERS:
            source.decide(f"{probe['name']!r} runs every {_RECOVERS} s, which is more often than in the original")
            probe["intervalSeconds"] = _RECOVERS
        if probe.get("failureThreshold", 3) > max_threshold:
            probe["failureThreshold"] = max_threshold
    return probes


def _once(entries: list[Effect]) -> bool:
    return all(entry.once for entry in entries)


def name_of(text: str) -> str:
    """Return a valid document name: the letters and digits of `text`, with hyphens between the words."""
    name = re.sub(r"[^a-z0-9]+", "-", text.lower()).strip("-")[: limits.NAME].strip("-")
    return name or "imported"


def often(faults: list[Fault], interval_seconds: float, active_seconds: float) -> list[Fault]:
    """Return the faults with parameters that repeat them every `interval_seconds`.

    A continuous fault pulses, and is active for `active_seconds` each time. It is unchanged unless that time is
    positive and shorter than the interval.
    """
    pulse = {"activeSeconds": whole(active_seconds), "dormantSeconds": whole(interval_seconds - active_seconds)}
    repeated: list[Fault] = []
    for type_, parameters in faults:
        repetition: dict[str, Any] = {}
        if type_ in ONCE:
            repetition = {"every": {"seconds": whole(interval_seconds)}}
        elif 0 < active_seconds < interval_seconds:
            repetition = {"pulse": pulse}
        repeated.append((type_, {**parameters, **repetition}))
    return repeated


def hosts(names: list[str]) -> dict[str, Any]:
    """Return the `hosts` parameter of a network fault. Without names it is omitted, which selects every host."""
    if not names:
        return {}
    return {"hosts": names[0] if len(names) == 1 else names}


def direction(source: Part, default: str = "both") -> str:
    """Consume a `direction` of `to`, `from` or `both`, and return its raftchaos equivalent."""
    return _DIRECTIONS[source.choice("direction", _DIRECTIONS, default)]


def patience(failure_count: float, interval_seconds: float) -> dict[str, float]:
    """Return the fields of a probe that fails after `failure_count` consecutive failed samples."""
    return {
        "failureThreshold": failure_count,
        "hiccupSeconds": whole(min((failure_count - 1) * interval_seconds, _HICCUP)),
    }


def ports(port_texts: list[str]) -> object:
    """Return the value of a network fault's `ports` parameter. A range is given as `8000:8010`."""
    port_values = [int(port) if port.isdecimal() else port.replace(":", "-") for port in port_texts]
    return port_values[0] if len(port_values) == 1 else port_values


def _step(entries: list[Effect], seconds: float, delay_seconds: float) -> dict[str, Any]:
    faults = [fault for entry in entries for fault in entry.faults]
    step: dict[str, Any] = {"name": ", ".join(dict.fromkeys(entry.name for entry in entries))}
    if len(faults) == 1:
        step["scenario"] = faults[0][0]
        step["parameters"] = faults[0][1]
    else:
        step["faults"] = [{"type": type_, "parameters": parameters} for type_, parameters in faults]
    step["durationSeconds"] = whole(seconds)
    step["delayBeforeSeconds"] = whole(delay_seconds)
    step.update({name: value for name, value in entries[0].where.items() if name != "targetNodes"})
    return {name: value for name, value in step.items() if value not in ({}, 0)}


def _without_empty(items: list[dict[str, Any]]) -> list[dict[str, Any]]:
    return [{name: value for name, value in item.items() if value != {}} for item in items]


def _named(items: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """Make the names of steps, probes or hooks valid and unique, in place, and return the list."""
    used_names: set[str] = set()
    for item in items:
        printable = "".join(letter if letter.isprintable() else " " for letter in item["name"]).replace("/", "-")
        base = name = " ".join(printable.split())[: limits.NAME].strip() or "step"
        count = 1
        while name in used_names:
            count += 1
            name = f"{base[: limits.NAME - 5]} {count}"
        used_names.add(name)
        item["name"] = name
    return items


def _valid(document: dict[str, Any], source: Part) -> dict[str, Any] | None:
    """Remove invalid steps, probes, hooks and schedules until the document is valid, and report each.

    Return None if no step remains, or if another part of the document is invalid.
    """
    spec = document["spec"]
    while spec.get("steps"):
        try:
            parse_submission(with_given(document, Given()), "")
        except InvalidDocument as error:
            problem = error.details["problems"][0]
            match = _IN_LIST.match(problem["path"])
            message = problem["message"]
            if match:
                item = spec[match[1]].pop(int(match[2]))
                field_path = problem["path"][match.end() + 1 :]
                name = str(item.get("name", match[1]))
                source.leave_out(f"{name!r}: {field_path}{': ' if field_path else ''}{message}", name)
            else:
                source.leave_out(f"{problem['path']}: {message}")
                if not problem["path"].startswith("spec.schedule"):
                    return None
                del spec["schedule"]
        else:
            document["spec"] = {name: value for name, value in spec.items() if value != []}
            return document
    return None
