"""Orchestrations of mockforge.io use camelCase as Kubernetes resources and snake_case as files; both are accepted."""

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
_MOST: Final = 1000
_NOWHERE: Final = "set-the-hosts.invalid"


def translate(source: Part) -> list[dict[str, Any]]:
    """Translate an orchestration into an experiment. A standalone scenario becomes a single step."""
    name, namespace = named(source, "")
    spec = source.part("spec") if "spec" in source else source
    _fill(spec)
    title = "" if name and "description" in spec and "type" not in spec else spec.text("name")
    experiment = Experiment(name or title or "orchestration", spec.text("description") or title)
    spec.ignore(NeverMatters.HISTORY, NeverMatters.DESCRIPTION, NeverMatters.LABEL)
    if "type" in spec:
        duration = spec.take("durationSeconds", "duration_seconds")
        single_step = {
            "name": title,
            "scenario": spec.take("type"),
            "parameters": spec.take("config"),
            "duration": duration,
        }
        spec.put("steps", [single_step])
    services = {service.text("name"): service for service in spec.parts("targetServices", "target_services")}
    experiment.repeat(spec)
    _hooks(experiment, spec)
    if "assertions" in spec:
        spec.lose("not carried over; `steadyState` says what must be true", "assertions")
    if spec.flag("loop_orchestration", "loopOrchestration"):
        iterations = spec.number("max_iterations", "maxIterations") or _MOST
        experiment.spec["maxIterations"] = min(int(iterations), _MOST)
    spec.approximate("without `loopOrchestration` it runs once, there and here", "max_iterations", "maxIterations")
    is_parallel = spec.flag("parallel")
    start = 0.0
    placements = _Places(services, namespace)
    for step in spec.parts("steps"):
        end = _step(experiment, step, start, placements)
        start = start if is_parallel else end
    return experiment.documents(source)


def _fill(spec: Part) -> None:
    """Replace each `{{ name }}` in the spec with the value of that variable."""
    variables = spec.part("variables")
    values = {name: variables.peek(name) for name in variables.names}

    def substitute(match: re.Match[str]) -> str:
        variables.take(match[1])
        return str(values.get(match[1], match[0]))

    spec.fill(lambda text: _VARIABLE.sub(substitute, text))
    variables.ignore(NeverMatters.VARIABLE)


def _hooks(experiment: Experiment, spec: Part) -> None:
    """Add the HTTP hooks that run before or after the orchestration, and report all other hooks as lost."""
    for hook in spec.parts("hooks"):
        name = hook.text("name", default="hook")
        hook_type = hook.text("type", "hookType", "hook_type")
        trigger = {"pre": "start", "post": "end"}.get(hook_type.removesuffix("_orchestration"))
        for action in hook.parts("actions"):
            if trigger and action.text("type") == "http":
                experiment.hooks.append({"name": name, "at": [trigger], **request(action)})
            else:
                action.lose("`hooks` send requests and run commands, before the first step and after the last one")


class _Places:
    """A resolver for the targets of steps. A step that names no known service targets all services."""

    def __init__(self, services: Mapping[str, Part], namespace: str) -> None:
        self._services = services
        self._namespace = namespace

    def of(self, parameters: Part, quantity: Mapping[str, int]) -> dict[str, Any]:
        """Return the step fields that select the targets. The result is empty if the step targets nodes."""
        labels = parameters.take("sourceSelector", "targetPods")
        names = parameters.texts("targets", "services", "affectedServices")
        if labels:
            return selected(parameters, labels, self._namespace, **quantity)
        service_names = [name for name in names if name in self._services] or self._services
        return {"targetServices": [self._service(name, quantity) for name in service_names]} if service_names else {}

    def _service(self, name: str, quantity: Mapping[str, int]) -> dict[str, Any]:
        service = self._services[name].again()
        labels = labels_of(service.take("selector"))
        namespace = service.text("namespace")
        service.take("name")  # The name was used to look up the service.
        service.decide(f"one pod of {name} each time; `percent: 100` takes all")
        optional_fields = {**({"selector": labels} if labels else {}), **quantity}
        return {"name": name, "namespace": namespace or self._namespace, **optional_fields}


def _step(experiment: Experiment, step: Part, start: float, placements: _Places) -> float:
    """Add a step to the timeline, at `start` plus the step's delay, and return the time at which it ends."""
    name = step.text("name", default="step")
    scenario = step.peek("scenario")
    start += step.seconds("delayBeforeSeconds", "delay_before_seconds") or 0
    duration = step.seconds("durationSeconds", "duration_seconds", "duration") or DEFAULT_SECONDS
    failure_policy = {"continueOnFailure": True} if step.flag("continueOnFailure", "continue_on_failure") else {}
    inline_scenario = step.part("scenario") if isinstance(scenario, Mapping) else None
    scenario_key = re.sub(
        r"[^a-z]", "", str(inline_scenario.peek("name") if inline_scenario else step.text("scenario")).lower()
    )
    parameters = step.part("parameters")
    quantity = {"count": int(count)} if (count := parameters.number("killCount", "kill_count")) and count > 1 else {}
    placement = placements.of(parameters, quantity)
    config = (
        inline_scenario.part("config" if "config" in inline_scenario else "chaos_config")
        if inline_scenario
        else step.part("config")
    )
    if not config.names and not parameters.names and scenario_key in KNOWN:
        step.put("config", KNOWN[scenario_key])
        config = step.part("config")
    if inline_scenario:
        inline_scenario.ignore(NeverMatters.DESCRIPTION, NeverMatters.LABEL)
    if inline_scenario or config.names:
        faults = configured(config)
    elif translate_scenario := _SCENARIOS.get(scenario_key):
        faults = translate_scenario(parameters)
    else:
        step.lose(f"the scenario {scenario!r} is not known here; `raftchaos fault types` lists what there is")
        return start + duration
    if faults and faults[0][0] in _IN_PODS_ONLY and not placement:
        step.leave_out("no pods are named: set their labels in `targetPods`")
        placement = selected(step, "", "")
    elif faults and faults[0][0] in _OF_HOSTS and not placement and "hosts" not in faults[0][1]:
        step.leave_out("it names neither pods nor hosts: set `hosts`, or every connection of the nodes is affected")
        faults = [(type_, {**fault_parameters, "hosts": _NOWHERE}) for type_, fault_parameters in faults]
    experiment.add(name, faults, start, duration, {**placement, **failure_policy})
    return start + duration


def _take_probability(source: Part, default: float) -> float:
    """Consume a probability. A value above 1 is interpreted as a percentage."""
    probability = source.number("probability", "error_rate", "errorRate", "failureRate", "failure_rate")
    if probability is None:
        return default
    return probability / 100 if probability > 1 else probability


def _translate_latency_scenario(source: Part) -> list[Fault]:
    delay = source.number("latency_ms", "latencyMs", "delay_ms", "delayMs", "fixed_delay_ms")
    jitter = source.number("jitter_ms", "jitterMs")
    parameters: dict[str, Any] = {"latencyMs": 100 if delay is None else delay}
    if jitter:
        parameters["jitterMs"] = jitter
    return [("latency", {**parameters, **_paths(source)})]


def _translate_error_scenario(source: Part) -> list[Fault]:
    parameters: dict[str, Any] = {"probability": _take_probability(source, 0.1)}
    codes = source.take("status_codes", "statusCodes", "http_errors")
    if isinstance(codes, list) and codes:
        parameters["statusCodes"] = codes
    elif code := source.number("status_code", "statusCode"):
        parameters["statusCode"] = code
    return [("http_error", {**parameters, **_paths(source)})]


def _paths(source: Part) -> dict[str, Any]:
    paths = source.texts("endpoints", "paths")
    return {"match": {"path": paths}} if paths else {}


def _network(source: Part) -> list[Fault]:
    action = source.choice("action", ("delay", "loss", "partition"), "delay")
    names = source.texts("hosts", "targetHosts")
    for label in labels_of(source.take("targetSelector")).values():
        names.append(label)
        source.leave_out(f"the other end is a host here: is {label} the service of these pods?")
    remote_hosts = hosts(names)
    if action == "partition":
        return [("partition", {**remote_hosts, "direction": direction(source)})]
    packet_loss = source.peek("packetLoss") or source.peek("packet_loss")
    loss_faults: list[Fault] = (
        [("packet_loss", {**remote_hosts, **_lost(source)})] if packet_loss or action == "loss" else []
    )
    delay = source.number("delayMs", "delay_ms", "latencyMs", "latency_ms")
    if delay is None and loss_faults:
        return loss_faults
    jitter = source.number("jitterMs", "jitter_ms") or 0
    return [
        ("network_delay", {**remote_hosts, "delayMs": 100 if delay is None else delay, "jitterMs": jitter}),
        *loss_faults,
    ]


def _lost(source: Part) -> dict[str, Any]:
    loss = source.number("packet_loss", "packetLoss")
    percent = source.number("percent", "lossPercent", "packet_loss_percentage")
    if loss and not percent:
        percent = loss * 100 if loss <= 1 else loss
    return {"percent": whole(percent or 10)}


def _corrupted(source: Part) -> list[Fault]:
    return [("network_delay", {"delayMs": 0, "corruptPercent": source.number("percent", "corruptPercent") or 10})]


def _stress(source: Part) -> list[Fault]:
    percent = source.number("stressLevel", "stress_level", "percent", "load") or 80
    is_memory = source.choice("resource", ("cpu", "memory")) == "memory"
    return [("memory_pressure" if is_memory else "cpu_load", {"percent": percent})]


def _as(field: str, value: str, translate_scenario: Callable[[Part], list[Fault]]) -> Callable[[Part], list[Fault]]:
    """Return a translator that sets `field` to `value` and then calls `translate_scenario`."""

    def translate_with_field(source: Part) -> list[Fault]:
        source.put(field, value)
        return translate_scenario(source)

    return translate_with_field


def _kill(source: Part) -> list[Fault]:
    source.only("action", "kill", "pod-kill", "delete", "restart", otherwise="the pods are deleted")
    interval = source.number("intervalSeconds", "interval_seconds")
    return [("pod_kill", {"every": {"seconds": interval}} if interval else {})]


_SCENARIOS: Final[dict[str, Callable[[Part], list[Fault]]]] = {
    **dict.fromkeys(
        ("latency", "latencyinjection", "networklatency", "highlatency", "slowbackend"), _translate_latency_scenario
    ),
    **dict.fromkeys(
        ("httperrors", "httperror", "faultinjection", "servicefailure", "serviceinstability"), _translate_error_scenario
    ),
    **dict.fromkeys(("failure", "dependencyfailure", "cascadingfailure"), _translate_error_scenario),
    **dict.fromkeys(("network", "networkdelay", "networkchaos", "networkdegradation"), _network),
    **dict.fromkeys(("networkloss", "packetloss"), _as("action", "loss", _network)),
    "networkpartition": _as("action", "partition", _network),
    "networkcorruption": _corrupted,
    **dict.fromkeys(("cpustress", "resource", "resourcestress", "resourceexhaustion"), _stress),
    "memorystress": _as("resource", "memory", _stress),
    "diskstress": lambda source: [("disk_fill", {"path": source.text("path", default="/tmp"), "percent": 80})],
    "iostress": lambda source: [("disk_io_load", {"path": source.text("path", default="/tmp")})],
    **dict.fromkeys(("podkill", "podchaos", "podrestart"), _kill),
    "podscale": lambda source: [("scale", {"replicas": source.number("replicas") or 0})],
}
"""The translator of each scenario, keyed by the lowercase letters of its name."""

_IN_PODS_ONLY: Final = ("pod_kill", "scale")
_OF_HOSTS: Final = ("partition", "network_delay", "packet_loss")
