"""A builder that turns a timeline of faults into valid `ChaosOrchestration` documents.

A *translator* reads a *source document*, which was written for another tool, and adds its faults to the builder. Each
fault has a start time, a duration and a *placement*: the step fields that select the targets, such as `targetPods`. The
builder divides the timeline into steps and validates the result. It removes and reports any part that is invalid.
Reading a field of a `SourceNode` *consumes* (removes) it.

A *probe* is a repeated check of the service's health, and a *hook* is an action before or after the faults. A
*one-shot* fault, such as killing a process, happens once and has no duration.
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
from raftchaos.importers.source_document import SourceNode
from raftchaos.importers.units import normalize_cron, tidy_number
from raftchaos.model.faults.catalog import FAULTS
from raftchaos.model.loader import parse_submission
from raftchaos.model.spec.documents import API_VERSION
from raftchaos.model.spec.variables import VariableOverrides, apply_overrides

DEFAULT_DURATION_SECONDS: Final = 60.0
"""The duration given to a fault that has no end in the source document. In raftchaos, every fault must end."""

CONCURRENCY_POLICIES: Final = ("Forbid", "Allow", "Replace")

_ONE_SHOT_STEP_SECONDS: Final = 1.0
"""The duration of a step that contains only one-shot faults, such as killing a process."""
_DEFAULT_DEADLINE_SECONDS: Final = 3600
"""The default deadline of an experiment.

If the steps and the recovery need more time, the deadline is set to the duration of the steps plus this value.
"""
_RECOVERY_SECONDS: Final = 60
"""The time that a service has to recover after the faults. A probe must run at least once within this time."""
_MAX_FAILURE_THRESHOLD: Final = 100
"""The upper limit of a probe's `failureThreshold`, the number of consecutive failures at which the probe fails."""
_MAX_OUTAGE_SECONDS: Final = 600
"""The upper limit of a probe's `maxOutageSeconds`, the length of the longest outage that the probe tolerates."""
_DIRECTIONS: Final = {"to": "outgoing", "from": "incoming", "both": "both"}
_LIST_ITEM_PATH: Final = re.compile(r"spec\.(steps|steadyState|hooks)\[(\d+)\]")
"""Matches the path of a validation error inside a step, probe or hook. Each of those can be removed on its own."""

ONE_SHOT_TYPES: Final = [name for name, fault in FAULTS.items() if fault.kind == "oneShot"]

TranslatedFault = tuple[str, dict[str, Any]]
"""A raftchaos fault type and its parameters."""


@dataclass(frozen=True, slots=True)
class TimelineEntry:
    """Faults that start and end together. Times are in seconds since the start of the experiment."""

    name: str
    faults: tuple[TranslatedFault, ...]
    start: float
    end: float
    placement: Mapping[str, Any]
    """The step fields that select the targets, such as `targetPods`.

    If there are none, the faults affect the nodes that the experiment as a whole targets.
    """

    @property
    def is_one_shot(self) -> bool:
        """Whether every fault happens a single time and has no duration."""
        return all(type_ in ONE_SHOT_TYPES and "every" not in parameters for type_, parameters in self.faults)


@dataclass(slots=True)
class ExperimentBuilder:
    """A `ChaosOrchestration` under construction."""

    name: str
    description: str = ""
    timeline: list[TimelineEntry] = field(default_factory=list)
    steady_state: list[dict[str, Any]] = field(default_factory=list)
    """The experiment's probes."""
    hooks: list[dict[str, Any]] = field(default_factory=list)
    spec: dict[str, Any] = field(default_factory=dict)
    """Additional fields for the document's `spec`."""

    def add_faults(
        self, name: str, faults: list[TranslatedFault], start: float, seconds: float, placement: Mapping[str, Any]
    ) -> None:
        """Add faults to the timeline, starting at `start` and lasting `seconds`.

        The namespace and the label values in `placement` may be lists. Each combination of a namespace and label values
        then gets its own timeline entry.
        """
        end = start + max(seconds, _ONE_SHOT_STEP_SECONDS)
        self.timeline += [
            TimelineEntry(name, tuple(faults), start, end, single_placement)
            for single_placement in _expand_placement(placement)
            if faults
        ]

    def take_schedule(self, source: SourceNode, name: str = "schedule") -> None:
        """Consume the cron expression in the field `name` and the related scheduling fields."""
        schedule_text = source.text(name)
        zone = ""
        expression = schedule_text
        if "TZ=" in schedule_text:
            zone, _, expression = schedule_text.partition(" ")
        if not expression:
            return
        cron_expression, is_exact = normalize_cron(expression)
        if not is_exact:
            source.note_omission(f"cron cannot express {expression!r}; the schedule was changed to {cron_expression!r}")
        deadline = source.number("startingDeadlineSeconds")
        history_limit = source.number("historyLimit")
        schedule: dict[str, Any] = {
            "cron": cron_expression,
            "timeZone": zone.rpartition("=")[2] or source.text("timezone"),
            "startingDeadlineSeconds": deadline,
            "suspend": source.flag("suspend"),
            "historyLimit": min(int(history_limit or 0), limits.MAX_SCHEDULE_FIRINGS),
        }
        schedule = {key: value for key, value in schedule.items() if value}
        self.spec["schedule"] = cron_expression if len(schedule) == 1 else schedule
        if (policy := source.choice("concurrencyPolicy", CONCURRENCY_POLICIES, "Forbid")) != "Forbid":
            self.spec["concurrencyPolicy"] = policy

    def build(self, source: SourceNode) -> list[dict[str, Any]]:
        """Return the valid documents for this experiment. Invalid parts are removed, and reported to the user.

        The result has several documents if the faults target different nodes, or both nodes and pods.
        """
        groups: dict[str, list[TimelineEntry]] = {}
        for entry in self.timeline:
            # Entries with the same `targetNodes` form one group. Entries without `targetNodes` form two groups: those
            # that target pods, and the rest.
            targets_pods = "targetPods" in entry.placement or "targetServices" in entry.placement
            group_key = entry.placement.get("targetNodes", targets_pods)
            groups.setdefault(json.dumps(group_key, sort_keys=True), []).append(entry)
        candidates = [
            self._build_document(source, entries, number) for number, entries in enumerate(groups.values(), 1)
        ]
        documents = [document for document in candidates if document]
        # If no fault could be imported, use a placeholder fault, so that the probes are not lost.
        if not documents and self.steady_state:
            plugin = slugify(self.name)
            source.note_omission(
                f"no fault could be imported: write the plug-in {plugin}, or replace that placeholder with a fault"
            )
            entry = TimelineEntry(plugin, (("custom", {"plugin": plugin}),), 0, DEFAULT_DURATION_SECONDS, {})
            documents = [document for document in [self._build_document(source, [entry], 1)] if document]
        elif not documents:
            source.note_omission("no step could be imported, so there is no experiment")
        if len(documents) > 1:
            source.note_approximation(
                f"became {len(documents)} experiments, because the faults target different nodes, or both "
                "nodes and pods"
            )
        return documents

    def _escape_expressions(self, value: Any) -> Any:
        """Escape every `{{` in `value`, so that raftchaos does not evaluate another tool's templates."""
        if isinstance(value, Mapping):
            return {name: self._escape_expressions(child) for name, child in value.items()}
        if isinstance(value, list):
            return [self._escape_expressions(child) for child in value]
        if not isinstance(value, str):
            return value
        return value.replace("{{", "{{ '{' }}{")

    def _build_document(self, source: SourceNode, entries: list[TimelineEntry], number: int) -> dict[str, Any] | None:
        """Return a valid document for timeline entries that target the same nodes, or None if none can be built.

        `number` is the document's position among the experiment's documents, starting at 1. It makes the document's
        name unique.
        """
        nodes = entries[0].placement.get("targetNodes")
        steps = _build_steps(entries)
        step_seconds = [step["durationSeconds"] + step.get("delayBeforeSeconds", 0) for step in steps["steps"]]
        iteration_seconds = max(step_seconds) if "stepsInParallel" in steps else sum(step_seconds)
        total_seconds = iteration_seconds * self.spec.get("maxIterations", 1)
        safety = {}
        if total_seconds + _RECOVERY_SECONDS > _DEFAULT_DEADLINE_SECONDS:
            safety["deadlineSeconds"] = tidy_number(min(total_seconds + _DEFAULT_DEADLINE_SECONDS, limits.MAX_DEADLINE))
        probes = _assign_unique_names(
            _clamp_probe_settings(_drop_empty_mappings(self.steady_state), sum(step_seconds), source)
        )
        spec = {
            "description": self.description[: limits.MAX_REASON_LENGTH],
            "targetNodes": nodes,
            **self.spec,
            "steadyState": probes,
            "hooks": _assign_unique_names(_drop_empty_mappings(self.hooks)),
            "safety": safety,
            **steps,
        }
        name = (
            slugify(self.name)
            if number == 1
            else f"{slugify(self.name)[: limits.MAX_NAME_LENGTH - 3].strip('-')}-{number}"
        )
        document: dict[str, Any] = {
            "apiVersion": API_VERSION,
            "kind": "ChaosOrchestration",
            "metadata": {"name": name},
            "spec": {
                name: self._escape_expressions(value) for name, value in spec.items() if value not in ("", [], {}, None)
            },
        }
        # The round trip through JSON copies objects that occur more than once, which YAML would write as aliases.
        return _remove_invalid_parts(json.loads(json.dumps(document)), source)


def _build_steps(entries: list[TimelineEntry]) -> dict[str, Any]:
    """Convert a timeline into the `steps` and `stepsInParallel` fields of a document.

    Normally each interval in which the same faults are active becomes one step. If simultaneous faults have different
    targets, each entry becomes its own step instead, and the steps run in parallel.
    """
    steps: list[dict[str, Any]] = []
    timeline_end = max((entry.end for entry in entries), default=0.0)
    ends = {entry.end for entry in entries if not entry.is_one_shot}
    delay = 0.0
    for start, end in pairwise(sorted({0.0, timeline_end, *ends, *(entry.start for entry in entries)})):
        active_entries = [
            entry
            for entry in entries
            if entry.start == start or (entry.start < start < entry.end and not entry.is_one_shot)
        ]
        if any(entry.placement != active_entries[0].placement for entry in active_entries):
            parallel_steps = [
                _build_step(
                    [entry], _ONE_SHOT_STEP_SECONDS if entry.is_one_shot else entry.end - entry.start, entry.start
                )
                for entry in entries
            ]
            return {"stepsInParallel": True, "steps": _assign_unique_names(parallel_steps)}
        if active_entries:
            steps.append(
                _build_step(
                    active_entries, _ONE_SHOT_STEP_SECONDS if _all_one_shot(active_entries) else end - start, delay
                )
            )
            delay = 0.0
        # The condition is also true if no entry is active. The idle time becomes the delay of the next step.
        if _all_one_shot(active_entries):
            delay += max(0.0, end - start - (_ONE_SHOT_STEP_SECONDS if active_entries else 0))
    return {"steps": _assign_unique_names(steps)}


def _expand_placement(placement: Mapping[str, Any]) -> list[Mapping[str, Any]]:
    """Return one placement per combination of namespace and label values.

    A step accepts only a single namespace, and a single value for each label.
    """
    pods = placement.get("targetPods")
    if not pods:
        return [placement]
    namespaces = _as_list(pods["namespace"])
    labels = pods.get("selector", {})
    selectors = [dict(zip(labels, values, strict=True)) for values in product(*map(_as_list, labels.values()))]
    return [
        {**placement, "targetPods": {**pods, "namespace": namespace, **({"selector": selector} if selector else {})}}
        for namespace in namespaces
        for selector in selectors
    ]


def _as_list(value: Any) -> list[Any]:
    return value if isinstance(value, list) else [value]


def _clamp_probe_settings(
    probes: list[dict[str, Any]], duration_seconds: float, source: SourceNode
) -> list[dict[str, Any]]:
    """Lower the probes' thresholds and intervals in place, so that each probe has enough time to detect a failure.

    A probe that runs during the faults (the phase `chaos`) must be able to reach its `failureThreshold` within
    `duration_seconds`. Every probe must run at least once within the recovery time.
    """
    for probe in probes:
        max_threshold = _MAX_FAILURE_THRESHOLD
        if "chaos" in probe.get("during", ["chaos"]):
            max_threshold = min(max_threshold, 1 + int(duration_seconds / probe.get("intervalSeconds", 1)))
        if probe.get("intervalSeconds", 1) > _RECOVERY_SECONDS:
            source.note_approximation(
                f"{probe['name']!r} runs every {_RECOVERY_SECONDS} s, which is more often than in the original"
            )
            probe["intervalSeconds"] = _RECOVERY_SECONDS
        if probe.get("failureThreshold", 3) > max_threshold:
            probe["failureThreshold"] = max_threshold
    return probes


def _all_one_shot(entries: list[TimelineEntry]) -> bool:
    return all(entry.is_one_shot for entry in entries)


def slugify(text: str) -> str:
    """Return a valid document name: the letters and digits of `text`, with hyphens between the words."""
    name = re.sub(r"[^a-z0-9]+", "-", text.lower()).strip("-")[: limits.MAX_NAME_LENGTH].strip("-")
    return name or "imported"


def repeat_faults(
    faults: list[TranslatedFault], interval_seconds: float, active_seconds: float
) -> list[TranslatedFault]:
    """Return the faults with parameters that repeat them every `interval_seconds`.

    A one-shot fault happens once in each interval. Any other fault is switched on for `active_seconds` in each
    interval, provided that `active_seconds` is positive and shorter than the interval. Otherwise that fault is left
    unchanged.
    """
    pulse = {
        "activeSeconds": tidy_number(active_seconds),
        "dormantSeconds": tidy_number(interval_seconds - active_seconds),
    }
    repeated: list[TranslatedFault] = []
    for type_, parameters in faults:
        repetition: dict[str, Any] = {}
        if type_ in ONE_SHOT_TYPES:
            repetition = {"every": {"seconds": tidy_number(interval_seconds)}}
        elif 0 < active_seconds < interval_seconds:
            repetition = {"pulse": pulse}
        repeated.append((type_, {**parameters, **repetition}))
    return repeated


def hosts_parameter(names: list[str]) -> dict[str, Any]:
    """Return the `hosts` parameter of a network fault, or no parameter (meaning every host) if `names` is empty."""
    if not names:
        return {}
    return {"hosts": names[0] if len(names) == 1 else names}


def take_direction(source: SourceNode, default: str = "both") -> str:
    """Consume a `direction` of `to`, `from` or `both`, and return its raftchaos equivalent."""
    return _DIRECTIONS[source.choice("direction", _DIRECTIONS, default)]


def failure_tolerance(failure_count: float, interval_seconds: float) -> dict[str, float]:
    """Return the fields that make a probe fail after `failure_count` consecutive failed checks.

    `maxOutageSeconds` is the length of the longest outage that the probe tolerates.
    """
    return {
        "failureThreshold": failure_count,
        "maxOutageSeconds": tidy_number(min((failure_count - 1) * interval_seconds, _MAX_OUTAGE_SECONDS)),
    }


def ports_parameter(port_texts: list[str]) -> object:
    """Return the value of a network fault's `ports` parameter. A range such as `8000:8010` becomes `8000-8010`."""
    port_values = [int(port) if port.isdecimal() else port.replace(":", "-") for port in port_texts]
    return port_values[0] if len(port_values) == 1 else port_values


def _build_step(entries: list[TimelineEntry], seconds: float, delay_seconds: float) -> dict[str, Any]:
    faults = [fault for entry in entries for fault in entry.faults]
    step: dict[str, Any] = {"name": ", ".join(dict.fromkeys(entry.name for entry in entries))}
    if len(faults) == 1:
        [(type_, parameters)] = faults
        step["scenario"] = type_
        step["parameters"] = parameters
    else:
        step["faults"] = [{"type": type_, "parameters": parameters} for type_, parameters in faults]
    step["durationSeconds"] = tidy_number(seconds)
    step["delayBeforeSeconds"] = tidy_number(delay_seconds)
    step.update({name: value for name, value in entries[0].placement.items() if name != "targetNodes"})
    return {name: value for name, value in step.items() if value not in ({}, 0)}


def _drop_empty_mappings(items: list[dict[str, Any]]) -> list[dict[str, Any]]:
    return [{name: value for name, value in item.items() if value != {}} for item in items]


def _assign_unique_names(items: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """Make the names of steps, probes or hooks valid and unique, in place, and return the list."""
    used_names: set[str] = set()
    for item in items:
        printable = "".join(character if character.isprintable() else " " for character in item["name"]).replace(
            "/", "-"
        )
        base = name = " ".join(printable.split())[: limits.MAX_NAME_LENGTH].strip() or "step"
        suffix_number = 1
        while name in used_names:
            suffix_number += 1
            name = f"{base[: limits.MAX_NAME_LENGTH - 5]} {suffix_number}"
        used_names.add(name)
        item["name"] = name
    return items


def _remove_invalid_parts(document: dict[str, Any], source: SourceNode) -> dict[str, Any] | None:
    """Remove invalid steps, probes, hooks and schedules until the document is valid, and report each removal.

    Return None if no step remains, or if another part of the document is invalid.
    """
    spec = document["spec"]
    while spec.get("steps"):
        try:
            parse_submission(apply_overrides(document, VariableOverrides()), "")
        except InvalidDocument as error:
            problem = error.details["problems"][0]
            match = _LIST_ITEM_PATH.match(problem["path"])
            message = problem["message"]
            if match:
                list_name, index = match.groups()
                item = spec[list_name].pop(int(index))
                field_path = problem["path"][match.end() + 1 :]
                name = str(item.get("name", list_name))
                location = f"{field_path}: " if field_path else ""
                source.note_omission(f"{name!r}: {location}{message}", name)
            else:
                source.note_omission(f"{problem['path']}: {message}")
                if not problem["path"].startswith("spec.schedule"):
                    return None
                del spec["schedule"]
        else:
            document["spec"] = {name: value for name, value in spec.items() if value != []}
            return document
    return None
