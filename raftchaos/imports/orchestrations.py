"""Chaos orchestrations of mockforge.io, in camelCase as resources and in snake_case as files."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from typing import Any, Final

from raftchaos.imports.experiment import DEFAULT_SECONDS, Experiment, Fault, direction, hosts
from raftchaos.imports.foreign import Part
from raftchaos.imports.http_requests import request
from raftchaos.imports.mock_servers import KNOWN, configured
from raftchaos.imports.never_matters import NeverMatters
from raftchaos.imports.pods import labels_of, named, selected
from raftchaos.imports.units import whole

_VARIABLE: Final = re.compile(r"\{\{\s*([\w.]+)\s*\}\}")
_MOST: Final = 1000  # iterations
_NOWHERE: Final = "set-the-hosts.invalid"


def translate(source: Part) -> list[dict[str, Any]]:
    """An orchestration as one experiment; a scenario as one of a single step."""
    name, namespace = named(source, "")
    spec = source.part("spec") if "spec" in source else source
    _fill(spec)
    title = "" if name and "description" in spec and "type" not in spec else spec.text("name")
    experiment = Experiment(name or title or "orchestration", spec.text("description") or title)
    spec.ignore(NeverMatters.HISTORY, NeverMatters.DESCRIPTION, NeverMatters.LABEL)
    if "type" in spec:
        lasts = spec.take("durationSeconds", "duration_seconds")
        only = {"name": title, "scenario": spec.take("type"), "parameters": spec.take("config"), "duration": lasts}
        spec.put("steps", [only])
    services = {part.text("name"): part for part in spec.parts("targetServices", "target_services")}
    experiment.repeat(spec)
    _hooks(experiment, spec)
    if "assertions" in spec:
        spec.lose("not carried over; `steadyState` says what must be true", "assertions")
    if spec.flag("loop_orchestration", "loopOrchestration"):
        times = spec.number("max_iterations", "maxIterations") or _MOST
        experiment.spec["maxIterations"] = min(int(times), _MOST)
    spec.approximate("without `loopOrchestration` it runs once, there and here", "max_iterations", "maxIterations")
    together = spec.flag("parallel")
    now = 0.0
    places = _Places(services, namespace)
    for step in spec.parts("steps"):
        end = _step(experiment, step, now, places)
        now = now if together else end
    return experiment.documents(source)


def _fill(spec: Part) -> None:
    """Puts the values of the variables in their places."""
    variables = spec.part("variables")
    values = {name: variables.peek(name) for name in variables.names}

    def value(found: re.Match[str]) -> str:
        variables.take(found[1])
        return str(values.get(found[1], found[0]))

    spec.fill(lambda text: _VARIABLE.sub(value, text))
    variables.ignore(NeverMatters.VARIABLE)


def _hooks(experiment: Experiment, spec: Part) -> None:
    """Requests before and after an orchestration; others are told as lost."""
    for hook in spec.parts("hooks"):
        name = hook.text("name", default="hook")
        when = hook.text("type", "hookType", "hook_type")
        at = {"pre": "start", "post": "end"}.get(when.removesuffix("_orchestration"))
        for action in hook.parts("actions"):
            if at and action.text("type") == "http":
                experiment.hooks.append({"name": name, "at": [at], **request(action)})
            else:
                action.lose("`hooks` send requests and run commands, before the first step and after the last one")


class _Places:
    """Where steps are done: at the services that they name, or at all of them."""

    def __init__(self, services: Mapping[str, Part], namespace: str) -> None:
        self._services = services
        self._namespace = namespace

    def of(self, parameters: Part, many: Mapping[str, int]) -> dict[str, Any]:
        """The fields of a step that say where; empty for nodes."""
        labels = parameters.take("sourceSelector", "targetPods")
        names = parameters.texts("targets", "services", "affectedServices")
        if labels:
            return selected(parameters, labels, self._namespace, **many)
        known = [name for name in names if name in self._services] or self._services
        return {"targetServices": [self._service(name, many) for name in known]} if known else {}

    def _service(self, name: str, many: Mapping[str, int]) -> dict[str, Any]:
        part = self._services[name].again()
        labels = labels_of(part.take("selector"))
        namespace = part.text("namespace")
        part.take("name")  # by which it was found
        part.decide(f"one pod of {name} each time; `percent: 100` takes all")
        more = {**({"selector": labels} if labels else {}), **many}
        return {"name": name, "namespace": namespace or self._namespace, **more}


def _step(experiment: Experiment, step: Part, now: float, places: _Places) -> float:
    name = step.text("name", default="step")
    scenario = step.peek("scenario")
    now += step.seconds("delayBeforeSeconds", "delay_before_seconds") or 0
    length = step.seconds("durationSeconds", "duration_seconds", "duration") or DEFAULT_SECONDS
    going_on = {"continueOnFailure": True} if step.flag("continueOnFailure", "continue_on_failure") else {}
    whole_ = step.part("scenario") if isinstance(scenario, Mapping) else None
    called = re.sub(r"[^a-z]", "", str(whole_.peek("name") if whole_ else step.text("scenario")).lower())
    parameters = step.part("parameters")
    many = {"count": int(count)} if (count := parameters.number("killCount", "kill_count")) and count > 1 else {}
    where = places.of(parameters, many)
    config = whole_.part("config" if "config" in whole_ else "chaos_config") if whole_ else step.part("config")
    if not config.names and not parameters.names and called in KNOWN:
        step.put("config", KNOWN[called])
        config = step.part("config")
    if whole_:
        whole_.ignore(NeverMatters.DESCRIPTION, NeverMatters.LABEL)
    if whole_ or config.names:
        faults = configured(config)
    elif make := _SCENARIOS.get(called):
        faults = make(parameters)
    else:
        step.lose(f"the scenario {scenario!r} is not known here; `raftchaos fault types` lists what there is")
        return now + length
    if faults and faults[0][0] in _IN_PODS_ONLY and not where:
        step.leave_out("no pods are named: set their labels in `targetPods`")
        where = selected(step, "", "")
    elif faults and faults[0][0] in _OF_HOSTS and not where and "hosts" not in faults[0][1]:
        step.leave_out("it says neither pods nor hosts: set `hosts`, or every connection of the nodes is meant")
        faults = [(type_, {**said, "hosts": _NOWHERE}) for type_, said in faults]
    experiment.add(name, faults, now, length, {**where, **going_on})
    return now + length


def _share(said: Part, default: float) -> float:
    """A probability: a share, or a percentage."""
    share = said.number("probability", "error_rate", "errorRate", "failureRate", "failure_rate")
    return default if share is None else share / 100 if share > 1 else share


def _latency(said: Part) -> list[Fault]:
    delay = said.number("latency_ms", "latencyMs", "delay_ms", "delayMs", "fixed_delay_ms")
    jitter = said.number("jitter_ms", "jitterMs")
    parameters: dict[str, Any] = {"latencyMs": 100 if delay is None else delay}
    if jitter:
        parameters["jitterMs"] = jitter
    return [("latency", {**parameters, **_paths(said)})]


def _errors(said: Part) -> list[Fault]:
    parameters: dict[str, Any] = {"probability": _share(said, 0.1)}
    codes = said.take("status_codes", "statusCodes", "http_errors")
    if isinstance(codes, list) and codes:
        parameters["statusCodes"] = codes
    elif code := said.number("status_code", "statusCode"):
        parameters["statusCode"] = code
    return [("http_error", {**parameters, **_paths(said)})]


def _paths(said: Part) -> dict[str, Any]:
    paths = said.texts("endpoints", "paths")
    return {"match": {"path": paths}} if paths else {}


def _network(said: Part) -> list[Fault]:
    action = said.choice("action", ("delay", "loss", "partition"), "delay")
    names = said.texts("hosts", "targetHosts")
    for label in labels_of(said.take("targetSelector")).values():
        names.append(label)
        said.leave_out(f"the other end is a host here: is {label} the service of these pods?")
    there = hosts(names)
    if action == "partition":
        return [("partition", {**there, "direction": direction(said)})]
    lost = said.peek("packetLoss") or said.peek("packet_loss")
    found: list[Fault] = [("packet_loss", {**there, **_lost(said)})] if lost or action == "loss" else []
    delay = said.number("delayMs", "delay_ms", "latencyMs", "latency_ms")
    if delay is None and found:
        return found
    jitter = said.number("jitterMs", "jitter_ms") or 0
    return [("network_delay", {**there, "delayMs": 100 if delay is None else delay, "jitterMs": jitter}), *found]


def _lost(said: Part) -> dict[str, Any]:
    share = said.number("packet_loss", "packetLoss")
    percent = said.number("percent", "lossPercent", "packet_loss_percentage")
    if share and not percent:
        percent = share * 100 if share <= 1 else share
    return {"percent": whole(percent or 10)}


def _corrupted(said: Part) -> list[Fault]:
    return [("network_delay", {"delayMs": 0, "corruptPercent": said.number("percent", "corruptPercent") or 10})]


def _stress(said: Part) -> list[Fault]:
    percent = said.number("stressLevel", "stress_level", "percent", "load") or 80
    return [
        (
            "memory_pressure" if said.choice("resource", ("cpu", "memory")) == "memory" else "cpu_load",
            {"percent": percent},
        )
    ]


def _as(field: str, value: str, make: Callable[[Part], list[Fault]]) -> Callable[[Part], list[Fault]]:
    """The same, with this field in any case."""

    def made(said: Part) -> list[Fault]:
        said.put(field, value)
        return make(said)

    return made


def _kill(said: Part) -> list[Fault]:
    said.only("action", "kill", "pod-kill", "delete", "restart", otherwise="the pods are deleted")
    interval = said.number("intervalSeconds", "interval_seconds")
    return [("pod_kill", {"every": {"seconds": interval}} if interval else {})]


_SCENARIOS: Final[dict[str, Callable[[Part], list[Fault]]]] = {
    **dict.fromkeys(("latency", "latencyinjection", "networklatency", "highlatency", "slowbackend"), _latency),
    **dict.fromkeys(("httperrors", "httperror", "faultinjection", "servicefailure", "serviceinstability"), _errors),
    **dict.fromkeys(("failure", "dependencyfailure", "cascadingfailure"), _errors),
    **dict.fromkeys(("network", "networkdelay", "networkchaos", "networkdegradation"), _network),
    **dict.fromkeys(("networkloss", "packetloss"), _as("action", "loss", _network)),
    "networkpartition": _as("action", "partition", _network),
    "networkcorruption": _corrupted,
    **dict.fromkeys(("cpustress", "resource", "resourcestress", "resourceexhaustion"), _stress),
    "memorystress": _as("resource", "memory", _stress),
    "diskstress": lambda said: [("disk_fill", {"path": said.text("path", default="/tmp"), "percent": 80})],
    "iostress": lambda said: [("disk_io_load", {"path": said.text("path", default="/tmp")})],
    **dict.fromkeys(("podkill", "podchaos", "podrestart"), _kill),
    "podscale": lambda said: [("scale", {"replicas": said.number("replicas") or 0})],
}
"""By the letters of their names."""

_IN_PODS_ONLY: Final = ("pod_kill", "scale")
_OF_HOSTS: Final = ("partition", "network_delay", "packet_loss")
