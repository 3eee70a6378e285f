"""Our document, as a translator fills it: faults on a time-line, probes, and where they are done."""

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
"""How long a fault lasts that has no end elsewhere: here everything ends."""

POLICIES: Final = ("Forbid", "Allow", "Replace")

_ONE_SHOT: Final = 1.0  # seconds that a step of a fault takes that only happens once
_SPARE: Final = 3600  # seconds: the usual deadline of an experiment
_RECOVERS: Final = 60  # seconds that a service has for it, and at least one answer comes in them
_IN_A_ROW: Final = 100  # answers that a probe may count at most
_HICCUP: Final = 600  # seconds that a probe may tolerate at most
_DIRECTIONS: Final = {"to": "outgoing", "from": "incoming", "both": "both"}
_IN_LIST: Final = re.compile(r"spec\.(steps|steadyState|hooks)\[(\d+)\]")

ONCE: Final = [name for name, fault in FAULTS.items() if fault.kind == "oneShot"]

Fault = tuple[str, dict[str, Any]]
"""A type of ours and its parameters."""


@dataclass(frozen=True, slots=True)
class Effect:
    """Faults that begin and end together, in seconds since the experiment began."""

    name: str
    faults: tuple[Fault, ...]
    start: float
    end: float
    where: Mapping[str, Any]
    """The fields of a step that say where: targetPods, or none for the nodes of the experiment."""

    @property
    def once(self) -> bool:
        """Whether it happens and is over."""
        return all(type_ in ONCE and "every" not in parameters for type_, parameters in self.faults)


@dataclass(slots=True)
class Experiment:
    """A ChaosOrchestration that grows."""

    name: str
    description: str = ""
    effects: list[Effect] = field(default_factory=list)
    steady_state: list[dict[str, Any]] = field(default_factory=list)
    hooks: list[dict[str, Any]] = field(default_factory=list)
    spec: dict[str, Any] = field(default_factory=dict)
    """Further fields."""

    def add(self, name: str, faults: list[Fault], start: float, seconds: float, where: Mapping[str, Any]) -> None:
        """Faults from `start` on. A namespace and the values of labels may be lists: then once for each."""
        end = start + max(seconds, _ONE_SHOT)
        self.effects += [Effect(name, tuple(faults), start, end, one) for one in _each(where) if faults]

    def repeat(self, source: Part, name: str = "schedule") -> None:
        """Takes over the cron line in this field, and what is said about its times."""
        line = source.text(name)
        zone, _, rest = line.partition(" ") if "TZ=" in line else ("", "", line)
        if not rest:
            return
        found, same = cron(rest)
        if not same:
            source.leave_out(f"no cron line says {rest!r}; here it runs at {found!r}")
        deadline = source.number("startingDeadlineSeconds")
        history = source.number("historyLimit")
        said: dict[str, Any] = {
            "cron": found,
            "timeZone": zone.rpartition("=")[2] or source.text("timezone"),
            "startingDeadlineSeconds": deadline,
            "suspend": source.flag("suspend"),
            "historyLimit": min(int(history or 0), limits.FIRINGS),
        }
        said = {field_: value for field_, value in said.items() if value}
        self.spec["schedule"] = found if len(said) == 1 else said
        if (policy := source.choice("concurrencyPolicy", POLICIES, "Forbid")) != "Forbid":
            self.spec["concurrencyPolicy"] = policy

    def documents(self, source: Part) -> list[dict[str, Any]]:
        """The whole experiment, valid; what is not is told as lost. Several if its faults are on different nodes, or on
        nodes and pods."""
        groups: dict[str, list[Effect]] = {}
        for effect in self.effects:
            nodes = effect.where.get("targetNodes", "targetPods" in effect.where or "targetServices" in effect.where)
            groups.setdefault(json.dumps(nodes, sort_keys=True), []).append(effect)
        made = [self._document(source, effects, number) for number, effects in enumerate(groups.values(), 1)]
        found = [document for document in made if document]
        if not found and self.steady_state:  # which is worth keeping
            plugin = name_of(self.name)
            source.leave_out(f"no fault is left: write the plug-in {plugin}, or put another fault in its place")
            effect = Effect(plugin, (("custom", {"plugin": plugin}),), 0, DEFAULT_SECONDS, {})
            found = [document for document in [self._document(source, [effect], 1)] if document]
        elif not found:
            source.leave_out("no step is left, so there is no experiment")
        if len(found) > 1:
            source.decide(f"became {len(found)} experiments, as it is done to different nodes, or to nodes and pods")
        return found

    def _literal(self, value: Any) -> Any:
        """The same value, in which braces of other tools are no expressions of ours."""
        if isinstance(value, Mapping):
            return {name: self._literal(inner) for name, inner in value.items()}
        if isinstance(value, list):
            return [self._literal(inner) for inner in value]
        if not isinstance(value, str):
            return value
        return value.replace("{{", "{{ '{' }}{")

    def _document(self, source: Part, effects: list[Effect], number: int) -> dict[str, Any] | None:
        nodes = effects[0].where.get("targetNodes")
        steps = _steps(effects)
        times = [step["durationSeconds"] + step.get("delayBeforeSeconds", 0) for step in steps["steps"]]
        lasts = (max if "stepsInParallel" in steps else sum)(times) * self.spec.get("maxIterations", 1)
        late = {"deadlineSeconds": whole(min(lasts + _SPARE, limits.DEADLINE))} if lasts + _RECOVERS > _SPARE else {}
        probes = _named(_in_time(_without_empty(self.steady_state), sum(times), source))
        spec = {
            "description": self.description[: limits.REASON],
            "targetNodes": nodes,
            **self.spec,
            "steadyState": probes,
            "hooks": _named(_without_empty(self.hooks)),
            "safety": late,
            **steps,
        }
        name = name_of(self.name) if number == 1 else f"{name_of(self.name)[: limits.NAME - 3].strip('-')}-{number}"
        document: dict[str, Any] = {
            "apiVersion": API_VERSION,
            "kind": "ChaosOrchestration",
            "metadata": {"name": name},
            "spec": {name: self._literal(value) for name, value in spec.items() if value not in ("", [], {}, None)},
        }
        apart = json.loads(json.dumps(document))  # nothing in it is there twice, which YAML would write as an alias
        return _valid(apart, source)


def _steps(effects: list[Effect]) -> dict[str, Any]:
    """The fields of a document that say what is done when: a step for each stretch of time in which the same faults are
    on; or one for each fault, side by side, if some of them are on different targets meanwhile."""
    steps: list[dict[str, Any]] = []
    last = max((effect.end for effect in effects), default=0.0)
    ends = {effect.end for effect in effects if not effect.once}
    waited = 0.0
    for start, end in pairwise(sorted({0.0, last, *ends, *(effect.start for effect in effects)})):
        together = [one for one in effects if one.start == start or (one.start < start < one.end and not one.once)]
        if any(one.where != together[0].where for one in together):
            apart = [_step([one], _ONE_SHOT if one.once else one.end - one.start, one.start) for one in effects]
            return {"stepsInParallel": True, "steps": _named(apart)}
        if together:
            steps.append(_step(together, _ONE_SHOT if _once(together) else end - start, waited))
            waited = 0.0
        if _once(together):
            waited += max(0.0, end - start - (_ONE_SHOT if together else 0))
    return {"steps": _named(steps)}


def _each(where: Mapping[str, Any]) -> list[Mapping[str, Any]]:
    """The same for each namespace and each value of a label, of which a step has one."""
    pods = where.get("targetPods")
    if not pods:
        return [where]
    spaces = _listed(pods["namespace"])
    labels = pods.get("selector", {})
    chosen = [dict(zip(labels, values, strict=True)) for values in product(*map(_listed, labels.values()))]
    return [
        {**where, "targetPods": {**pods, "namespace": space, **({"selector": one} if one else {})}}
        for space in spaces
        for one in chosen
    ]


def _listed(value: Any) -> list[Any]:
    return value if isinstance(value, list) else [value]


def _in_time(probes: list[dict[str, Any]], lasts: float, source: Part) -> list[dict[str, Any]]:
    """The probes with thresholds that they can reach while the steps run, for this many seconds."""
    for probe in probes:
        most = _IN_A_ROW
        if "chaos" in probe.get("during", ["chaos"]):
            most = min(most, 1 + int(lasts / probe.get("intervalSeconds", 1)))
        if probe.get("intervalSeconds", 1) > _RECOVERS:
            source.decide(f"{probe['name']!r} is asked every {_RECOVERS} s, and so more often than there")
            probe["intervalSeconds"] = _RECOVERS
        if probe.get("failureThreshold", 3) > most:
            probe["failureThreshold"] = most
    return probes


def _once(effects: list[Effect]) -> bool:
    return all(effect.once for effect in effects)


def name_of(text: str) -> str:
    """A name for a document: the letters and digits of the text, with hyphens between them."""
    name = re.sub(r"[^a-z0-9]+", "-", text.lower()).strip("-")[: limits.NAME].strip("-")
    return name or "imported"


def often(faults: list[Fault], seconds: float, active: float) -> list[Fault]:
    """The same faults again and again: at an interval, continuous ones for `active` seconds each time."""
    pulse = {"activeSeconds": whole(active), "dormantSeconds": whole(seconds - active)}
    rhythm: dict[bool, dict[str, Any]] = {True: {"every": {"seconds": whole(seconds)}}, False: {"pulse": pulse}}
    return [
        (type_, {**said, **(rhythm[type_ in ONCE] if type_ in ONCE or 0 < active < seconds else {})})
        for type_, said in faults
    ]


def hosts(names: list[str]) -> dict[str, Any]:
    """The parameter of network faults for the other end; none: every host."""
    return {} if not names else {"hosts": names[0] if len(names) == 1 else names}


def direction(said: Part, default: str = "both") -> str:
    """Which packets are meant by the `direction` to or from the other end."""
    return _DIRECTIONS[said.choice("direction", _DIRECTIONS, default)]


def patience(tries: float, between: float) -> dict[str, float]:
    """The fields of a probe that has failed after this many bad answers in a row, `between` seconds apart."""
    return {"failureThreshold": tries, "hiccupSeconds": whole(min((tries - 1) * between, _HICCUP))}


def ports(said: list[str]) -> object:
    """The parameter of network faults for ports, of which some may be ranges: 8000:8010."""
    found = [int(port) if port.isdecimal() else port.replace(":", "-") for port in said]
    return found[0] if len(found) == 1 else found


def _step(effects: list[Effect], seconds: float, before: float) -> dict[str, Any]:
    faults = [fault for effect in effects for fault in effect.faults]
    step: dict[str, Any] = {"name": ", ".join(dict.fromkeys(effect.name for effect in effects))}
    if len(faults) == 1:
        step["scenario"] = faults[0][0]
        step["parameters"] = faults[0][1]
    else:
        step["faults"] = [{"type": type_, "parameters": parameters} for type_, parameters in faults]
    step["durationSeconds"] = whole(seconds)
    step["delayBeforeSeconds"] = whole(before)
    step.update({name: value for name, value in effects[0].where.items() if name != "targetNodes"})
    return {name: value for name, value in step.items() if value not in ({}, 0)}


def _without_empty(items: list[dict[str, Any]]) -> list[dict[str, Any]]:
    return [{name: value for name, value in item.items() if value != {}} for item in items]


def _named(items: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """The same with names that are allowed, each once."""
    taken: set[str] = set()
    for item in items:
        printable = "".join(letter if letter.isprintable() else " " for letter in item["name"]).replace("/", "-")
        base = name = " ".join(printable.split())[: limits.NAME].strip() or "step"
        count = 1
        while name in taken:
            count += 1
            name = f"{base[: limits.NAME - 5]} {count}"
        taken.add(name)
        item["name"] = name
    return items


def _valid(document: dict[str, Any], source: Part) -> dict[str, Any] | None:
    """The document without the steps, probes, hooks and the schedule that are refused, each with its reason."""
    spec = document["spec"]
    while spec.get("steps"):
        try:
            parse_submission(with_given(document, Given()), "")
        except InvalidDocument as error:
            problem = error.details["problems"][0]
            match = _IN_LIST.match(problem["path"])
            said = problem["message"]
            if match:
                item = spec[match[1]].pop(int(match[2]))
                rest = problem["path"][match.end() + 1 :]
                name = str(item.get("name", match[1]))
                source.leave_out(f"{name!r}: {rest}{': ' if rest else ''}{said}", name)
            else:
                source.leave_out(f"{problem['path']}: {said}")
                if not problem["path"].startswith("spec.schedule"):
                    return None
                del spec["schedule"]
        else:
            document["spec"] = {name: value for name, value in spec.items() if value != []}
            return document
    return None
