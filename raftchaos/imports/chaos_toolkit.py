"""Experiments of the Chaos Toolkit: hypothesis, method, rollbacks."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Final

from raftchaos.imports.commands import Action
from raftchaos.imports.experiment import DEFAULT_SECONDS, Experiment, name_of, stand_in
from raftchaos.imports.foreign import Part
from raftchaos.imports.toolkit_actions import action, is_action
from raftchaos.imports.toolkit_probes import is_probe, probe
from raftchaos.imports.units import number, whole
from raftchaos.model.variables import ENVIRONMENT, is_variable

_VARIABLE: Final = re.compile(r"\$(?:\{\s*([\w.-]+)\s*(?::\w+)?\s*\}|([A-Za-z_]\w*))")
_ALWAYS: Final = ["before", "chaos", "after"]
_STRATEGIES: Final = {
    "before-method-only": ["before"],
    "after-method-only": ["after"],
    "during-method-only": ["chaos"],
    "continuously": _ALWAYS,
}
_URLS: Final = ("url", "endpoint")

_NOTICED: Final = 10.0
"""Seconds that a fault lasts at least under which the hypothesis is checked."""

_RECOVERS: Final = 10.0
"""Seconds that a service has at least to recover: less would not show whether it stays well."""
_ANSWERS: Final = 5
"""That it gives meanwhile."""

_EDGES: Final = ["before", "after"]
"""When the Chaos Toolkit asks, unless it is told otherwise."""


def translate(source: Part) -> list[dict[str, Any]]:
    """An experiment."""
    configuration = _Configuration(source.part("configuration"))
    source.fill(configuration.fill)
    values = configuration.values
    source.ignore("version", "tags", "contributions", "extensions")
    if "secrets" in source:
        source.lose("secrets are not written into experiments; a header may be `{valueFrom: NAME}`", "secrets")
    experiment = Experiment(source.text("title", default="experiment"), source.text("description"))
    running = source.part("runtime")
    running.ignore("rollbacks")
    runtime = running.part("hypothesis")
    runtime.ignore("fail_fast")
    during = _STRATEGIES.get(runtime.text("strategy"), _EDGES)
    frequency = runtime.number("frequency")
    hypothesis = source.part("steady-state-hypothesis")
    hypothesis.ignore("title", "description", "controls")
    probes: dict[str, dict[str, Any]] = {}
    for part in hypothesis.parts("probes"):
        if "ref" in part:
            part.ignore(*part.names)  # it asks twice
            continue
        name = part.text("name", default="probe")
        part.ignore("pauses")
        if found := probe(part, values, name):
            often = {"intervalSeconds": frequency} if frequency else {}
            _keep(probes, {"name": name, **found, **often, "during": during})
    _safeguards(probes, source.parts("controls"), values)
    _Method(experiment, source, probes, values).run()
    experiment.steady_state, experiment.variables = list(probes.values()), configuration.variables
    return experiment.documents(source)


def _keep(probes: dict[str, dict[str, Any]], found: dict[str, Any]) -> None:
    """Adds a probe by its name. One that asks the same is asked at its times, too."""
    name = found["name"]
    for one in probes.values():
        if {**one, "during": name} == {**found, "during": name}:
            one["during"] = [when for when in _ALWAYS if when in (*one["during"], *found["during"])]
            return
    probes[name if name not in probes else f"{name} {len(probes)}"] = found


def _safeguards(probes: dict[str, dict[str, Any]], controls: list[Part], values: Mapping[str, Any]) -> None:
    """Adds the probes of the control that ends an experiment when one of them fails, as each probe does here."""
    for control in controls:
        provider = control.part("provider")
        if provider.text("module") != "chaosaddons.controls.safeguards":
            control.lose("controls are code of the Chaos Toolkit; the nearest are `hooks`")
            continue
        control.ignore("name")
        provider.ignore("type")
        for part in provider.part("arguments").parts("probes"):
            name, often = part.text("name", default="safeguard"), part.seconds("frequency")
            if found := probe(part, values, name):
                again = {"intervalSeconds": often, "during": ["before", "chaos"]} if often else {"during": ["before"]}
                _keep(probes, {"name": name, **found, **again})


@dataclass(slots=True)
class _Method:
    """Goes through the activities and keeps the time, as the Chaos Toolkit would."""

    experiment: Experiment
    source: Part
    probes: dict[str, dict[str, Any]]
    values: Mapping[str, Any]
    now: float = 0.0
    lost: bool = False
    """Whether it has done something that nothing here does."""
    on: dict[str, tuple[str, Action, float]] = field(default_factory=dict)
    """Faults that last until something ends them: by what ends them, with their name and begin."""

    def run(self) -> None:
        method = self.source.parts("method")
        by_name = {str(part.peek("name")): part for part in method}
        for part in method:
            if name := part.text("ref"):
                part.ignore(*part.names)
                if name in self.probes or name not in by_name:
                    self._ask_again(name, self._phase())
                    continue
                part = by_name[name]  # an action, once more
                part.renew()
            pauses = part.part("pauses")
            self.now += pauses.seconds("before") or 0
            self._activity(part)
            self.now += pauses.seconds("after") or 0
        if self._phase() == "chaos":  # the hypothesis is checked before the rollbacks, while this continues
            for name in [name for name, asked in self.probes.items() if "after" in asked["during"]]:
                self._ask_again(name, "chaos")
        elif self.experiment.effects and self.probes:
            self._recover(self.now - max(effect.end for effect in self.experiment.effects))
        reverts = self._rollbacks()
        for key in list(self.on):
            self._end(key, _NOTICED if self.probes else 0, any(one.stops(key) for one in reverts))

    def _rollbacks(self) -> list[Action]:
        """What they do; much of it ends faults."""
        reverts: list[Action] = []
        for part in self.source.parts("rollbacks"):
            if "ref" in part:
                part.ignore(*part.names)
                continue
            name = part.text("name", default="rollback")
            if is_probe(part):
                part.put("tolerance", part.peek("tolerance") or True)
                self._probe(part, name, "after")
                continue
            found = action(part)
            part.ignore(*part.names)
            if found and found.request:
                self.experiment.hooks.append({"name": name, "at": ["end"], **found.request})
            reverts += [found] if found else []
            done = (
                [type_ for type_, _ in found.faults if type_ not in ("connection_refused", "blackhole")]
                if found
                else []
            )
            if found and done and not any(map(found.stops, self.on)):
                part.leave_out("it is not done afterwards; here each fault is reverted in any case")
        return reverts

    def _recover(self, there: float) -> None:
        """The hypothesis is checked once, so many seconds after the last fault."""
        often = max(probe.get("intervalSeconds", 1) for probe in self.probes.values())
        within = max(there, _RECOVERS, _ANSWERS * often)
        self.experiment.spec["recoverWithinSeconds"] = whole(within)
        if within > there:
            told = f"{there:g} s after the last fault" if there else "at once"
            self.source.decide(f"the service has {within:g} s to recover; there it must be well {told}")

    def _ask_again(self, name: str, phase: str) -> None:
        again = self.probes.get(name)
        if again is not None:
            again["during"] = [when for when in _ALWAYS if when in (*again["during"], phase)]

    def _phase(self) -> str:
        """What the time is called in which a probe is asked that comes now."""
        if self.lost or self.on or any(effect.end > self.now for effect in self.experiment.effects):
            return "chaos"
        return "after" if self.experiment.effects else "before"

    def _activity(self, part: Part) -> None:
        name = part.text("name", default="activity")
        if (part.text("type") == "probe" and not is_action(part)) or is_probe(part):
            self._probe(part, name, self._phase())
            return
        found = action(part)
        background = part.take("background") is True
        if found is None:
            self.lost = True
            return
        if found.load:
            part.decide("sent during the whole experiment, {requestsPerSecond} a second".format(**found.load))
            self.experiment.spec.setdefault("load", []).append({"name": name, **found.load})
        if found.request and not (self.on or self.experiment.effects):
            self.experiment.hooks.append({"name": name, "at": ["start"], **found.request})
        elif found.request:
            part.leave_out(f"{name!r} is not sent in between; `hooks` send requests at the start and at the end")
        self.now += found.wait
        ended = [key for key in self.on if found.stops(key)]
        for key in ended:
            self._end(key)
        if ended or not found.faults:
            return
        if found.seconds is None:
            if (key := found.key or name) in self.on:  # the new one takes its place
                self._end(key)
            self.on[key] = (name, found, self.now)
            return
        self.experiment.add(name, found.faults, self.now, found.seconds, found.where)
        if found.waits and not background:
            self.now += found.seconds

    def _probe(self, part: Part, name: str, phase: str) -> None:
        if "tolerance" not in part:
            part.decide(f"{name!r} expects nothing, so it is not asked; a probe with `expect` would judge")
            part.ignore(*part.names)
        elif found := probe(part, self.values, name):
            _keep(self.probes, {"name": name, **found, "during": [phase]})

    def _end(self, key: str, least: float = 0, reverted: bool = False) -> None:
        name, found, start = self.on.pop(key)
        seconds = self.now - start
        if seconds < 1 and not (least and reverted):
            seconds = DEFAULT_SECONDS
            self.source.decide(f"{name!r} has no end there; here it lasts {DEFAULT_SECONDS:g} s")
        elif seconds < least:
            seconds = least
            self.source.decide(f"{name!r} lasts {least:g} s, so that the probes notice it")
        self.experiment.add(name, found.faults, start, seconds, found.where)


class _Configuration:
    """The variables of an experiment. One from the environment stays a variable, unless its default is a number."""

    def __init__(self, part: Part) -> None:
        self._part = part
        self._said = {name: part.take(name) for name in part.names}
        self.values = {name: _value(said) for name, said in self._said.items()}
        self.variables: dict[str, Any] = {}
        if "prometheus_base_url" in self._said:  # which the extension reads by itself
            self.values["prometheus_base_url"] = self.fill("${prometheus_base_url}", "url")

    def fill(self, text: str, field_: str) -> Any:
        """The text of a field with the values of its variables; a variable alone keeps the type of its value."""

        def value(found: re.Match[str]) -> str:
            name = found[1] or found[2]
            said, known = self._said.get(name), self.values.get(name)
            if not _type(said) or not is_variable(name) or (number(known) is not None and field_ not in _URLS):
                if _type(said):
                    self._part.decide(f"{known!r} was written for {name}; it is not read later")
                return found[0] if known is None else str(known)
            key = str(said.get("key", "")) if isinstance(said, Mapping) and _type(said) == "env" else ""
            if known is None:
                otherwise = f", or {key} in the environment" if key else ""
                self._part.decide(f"give {name} when you run it: --set {name}=…{otherwise}")
            unknown = _placeholder(name, found.start() == 0) if field_ in _URLS else stand_in(name)
            default = unknown if known is None else known
            self.variables[name] = {ENVIRONMENT: key, "default": default} if key else default
            return stand_in(name)

        alone = _VARIABLE.fullmatch(text)
        filled = _VARIABLE.sub(value, text)
        known = self.values.get(alone[1] or alone[2]) if alone else None
        return known if isinstance(known, int | float) and filled == str(known) else filled


def _type(said: object) -> str:
    """Where a variable has its value from; empty if it stands in the file."""
    return str(said.get("type", "")) if isinstance(said, Mapping) else ""


def _value(said: object) -> Any:
    """What the file says. The environment is not read: the file may be a stranger's, and the result is printed."""
    if not isinstance(said, Mapping) or not _type(said):
        return said
    return said.get("default")


def _placeholder(name: str, whole: bool) -> str:
    """What a URL can have in the place of a value that nobody knows yet."""
    host = "80" if "port" in name.lower() else f"set-{name_of(name)}.invalid"
    return f"http://{host}" if whole else host
