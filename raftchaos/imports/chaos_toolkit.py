"""Experiments of the Chaos Toolkit: hypothesis, method, rollbacks."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Final

from raftchaos.imports.commands import Action
from raftchaos.imports.experiment import DEFAULT_SECONDS, Experiment, name_of, stand_in
from raftchaos.imports.foreign import Part
from raftchaos.imports.never_matters import NeverMatters
from raftchaos.imports.toolkit_actions import action, is_action
from raftchaos.imports.toolkit_probes import is_probe, probe
from raftchaos.imports.units import number, whole
from raftchaos.model.variables import ENVIRONMENT, is_variable

_VARIABLE: Final = re.compile(r"\$(?:\{\s*([\w.-]+)\s*(?::\w+)?\s*\}|([A-Za-z_]\w*))")
_ALWAYS: Final = ["before", "chaos", "after"]
_STRATEGIES: Final = {
    "default": ["before", "after"],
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

_OFTEN: Final = (
    "one good answer is enough there; here a probe must hold for seconds, so a service that is healthy only at times "
    "does not pass"
)


def journal(source: Part) -> list[dict[str, Any]]:
    """The experiment in the journal of a run."""
    experiment = source.part("experiment")
    source.ignore(NeverMatters.TOOLKIT_RUN)
    return translate(experiment)


def translate(source: Part) -> list[dict[str, Any]]:
    """An experiment."""
    variables = source.part("configuration")
    configuration = _Configuration(variables)
    source.fill(configuration.fill)
    variables.ignore(NeverMatters.VARIABLE)
    values = configuration.values
    source.lose("secrets are not written into experiments; a header may be `{valueFrom: NAME}`", "secrets")
    experiment = Experiment(source.text("title", default="experiment"), source.text("description"))
    source.ignore(NeverMatters.DESCRIPTION)
    running = source.part("runtime")
    running.part("rollbacks").only("strategy", "default", "always", otherwise="every fault is reverted in any case")
    runtime = running.part("hypothesis")
    during = _STRATEGIES[runtime.choice("strategy", _STRATEGIES, "default")]
    often = {"intervalSeconds": frequency} if (frequency := runtime.number("frequency")) else {}
    strict = {"hiccupSeconds": 0} if runtime.flag("fail_fast") else {}
    if "chaos" in during and not strict:
        runtime.decide("the hypothesis must hold during the whole fault here; there only with --fail-fast", "strategy")
    hypothesis = source.part("steady-state-hypothesis")
    hypothesis.ignore(NeverMatters.DESCRIPTION)
    lists = hypothesis.parts("probes"), source.parts("method"), source.parts("rollbacks")
    by_name = {str(part.peek("name")): part for parts in lists for part in parts if "ref" not in part}
    asked, method, rollbacks = ([one for part in parts if (one := _meant(part, by_name))] for parts in lists)
    probes: dict[str, dict[str, Any]] = {}
    for part in asked:
        name = part.text("name", default="probe")
        part.approximate("the probe is asked again and again, without these pauses", "pauses")
        if found := probe(part, values, name):
            _keep(probes, {"name": name, **found, **often, **strict, "during": during})
    if probes:
        hypothesis.decide(_OFTEN)
    _safeguards(probes, source.parts("controls"), values)
    _Method(experiment, source, probes, values).run(method, rollbacks)
    experiment.steady_state, experiment.variables = list(probes.values()), configuration.variables
    return experiment.documents(source)


def _meant(part: Part, by_name: Mapping[str, Part]) -> Part | None:
    """An activity, or the one that it refers to."""
    if "ref" not in part:
        return part.again()
    name = part.text("ref")
    if name not in by_name:
        part.lose(f"there is no activity {name!r}")
        return None
    meant = by_name[name].again()
    if "tolerance" in part:  # its own counts
        meant.put("tolerance", part.take("tolerance"))
    part.ignore(NeverMatters.TOOLKIT_REFERENCE)
    return meant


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
        control.ignore(NeverMatters.LABEL)
        provider.only("type", "python", otherwise="a control is a module of Python")
        for part in provider.part("arguments").parts("probes"):
            name, often = part.text("name", default="safeguard"), part.seconds("frequency")
            if found := probe(part, values, name):
                again = {"intervalSeconds": often, "during": ["before", "chaos"]} if often else {"during": ["before"]}
                _keep(probes, {"name": name, **found, **again})


def _asks(part: Part) -> bool:
    """Whether an activity is a probe: by what it calls if that is known, else by its type."""
    return (part.choice("type", ("probe", "action")) == "probe" and not is_action(part)) or is_probe(part)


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

    def run(self, method: list[Part], rollbacks: list[Part]) -> None:
        latest = 0.0
        for part in method:
            began, background, pauses = self.now, part.flag("background"), part.part("pauses")
            self.now += pauses.seconds("before") or 0
            self._activity(part)
            self.now += pauses.seconds("after") or 0
            latest = max(latest, self.now)
            if background:
                self.now = began
        self.now = latest  # the method ends when those in the background have
        if self._phase() == "chaos":  # the hypothesis is checked before the rollbacks, while this continues
            for name in [name for name, asked in self.probes.items() if "after" in asked["during"]]:
                if "chaos" not in self.probes[name]["during"]:
                    self.source.decide("the hypothesis must hold during the whole fault here; there only at its end")
                self._ask_again(name, "chaos")
        elif self.experiment.effects and self.probes:
            self._recover(self.now - max(effect.end for effect in self.experiment.effects))
        reverts = self._rollbacks(rollbacks)
        for key in list(self.on):
            self._end(key, _NOTICED if self.probes else 0, any(one.stops(key) for one in reverts))

    def _rollbacks(self, rollbacks: list[Part]) -> list[Action]:
        """What they do; much of it ends faults."""
        reverts: list[Action] = []
        for part in rollbacks:
            name = part.text("name", default="rollback")
            part.ignore(NeverMatters.TOOLKIT_ROLLBACK)
            part.approximate("all faults are reverted together, without these pauses", "pauses")
            if _asks(part):
                if is_probe(part) and "tolerance" not in part:  # it raises if the pods are not ready
                    part.put("tolerance", True)
                self._probe(part, name, "after")
                continue
            found = action(part)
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
        if not there:
            self.source.decide(f"the service has {within:g} s to recover; there it must be healthy at once")
        elif within > there:  # which leaves time to see that it stays healthy
            afterwards = [probe for probe in self.probes.values() if "after" in probe["during"]]
            self.experiment.deadlines = [(probe, whole(there)) for probe in afterwards]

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
        if _asks(part):
            self._probe(part, name, self._phase())
            return
        found = action(part)
        if found is None:
            self.lost = True
            return
        if found.load:
            part.decide("sent during the whole experiment, {requestsPerSecond} a second".format(**found.load))
            self.experiment.spec.setdefault("load", []).append({"name": name, **found.load})
        if found.request and not (self.on or self.lost or self.experiment.effects):
            self.experiment.hooks.append({"name": name, "at": ["start"], **found.request})
        elif found.request:
            part.leave_out(f"{name!r} is not sent in between; `hooks` send requests at the start and at the end")
        self.now += found.wait
        ended = [key for key in self.on if found.stops(key)]
        for key in ended:
            self._end(key, _NOTICED if self.now - self.on[key][2] < 1 else 0, reverted=True)
            self.now = max(self.now, self.experiment.effects[-1].end)
        if found.ends and not ended and not found.faults:
            part.decide(f"{name!r} ends a fault that this experiment has not begun, so it does nothing here")
        if ended or not found.faults:
            return
        if found.seconds is None:
            if (key := found.key or name) in self.on:  # the new one takes its place
                self._end(key)
            self.on[key] = (name, found, self.now)
            return
        self.experiment.add(name, found.faults, self.now, found.seconds, found.where)
        if found.waits:
            self.now += found.seconds

    def _probe(self, part: Part, name: str, phase: str) -> None:
        if "tolerance" not in part:
            part.approximate(f"{name!r} expects nothing, so it is not asked; a probe with `expect` would judge")
        elif found := probe(part, self.values, name):
            if name not in self.probes:
                part.decide(f"{name!r} decides the verdict here; there only the hypothesis does")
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
        self._said = {name: _variable(part, name) for name in part.names}
        self.values = {name: _value(said) for name, said in self._said.items()}
        self.variables: dict[str, Any] = {}
        if "prometheus_base_url" in self._said:  # which the extension reads by itself
            self.values["prometheus_base_url"] = self.fill("${prometheus_base_url}", "url")

    def fill(self, text: str, field_: str) -> Any:
        """The text of a field with the values of its variables; a variable alone keeps the type of its value."""

        def value(found: re.Match[str]) -> str:
            name = found[1] or found[2]
            self._part.take(name)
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


def _variable(configuration: Part, name: str) -> Any:
    """A value, or a mapping that says where it comes from."""
    if not _type(configuration.peek(name)):
        return configuration.peek(name)  # it is taken where it is used
    part = configuration.part(name)
    if part.peek("type") != "env":
        said = {"type": part.peek("type"), "default": part.peek("default")}
        part.lose("only the environment is read for variables: give this one with --set")
        return said
    part.approximate("the value has the type of its default", "env_var_type")
    default = part.peek("default")
    part.take("default")
    return {"type": part.text("type"), "key": part.text("key"), "default": default}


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
