"""The translator for the chaos orchestrations of mockforge.io.

A step of an orchestration either names a scenario and gives its parameters, or contains the chaos configuration of a
mock server. Such a configuration describes what the server does to requests. It is translated into faults that a
raftchaos proxy injects.

Field names are in camelCase if the orchestration is a Kubernetes resource, and in snake_case if it is a plain file.
Both are accepted.

`translate` is the entry point. A *placement* is the set of step fields that select the targets, such as `targetPods`. A
*quantity*, such as `{"count": 2}`, says how many of the matching pods are affected. Reading a field of a `SourceNode`
*consumes* (removes) it.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from typing import Any, Final

from raftchaos.importers.builder import (
    DEFAULT_DURATION_SECONDS,
    ExperimentBuilder,
    TranslatedFault,
    hosts_parameter,
    take_direction,
)
from raftchaos.importers.http_requests import translate_http_action
from raftchaos.importers.ignored_fields import IgnoredField
from raftchaos.importers.pods import parse_labels, pod_placement, take_name_and_namespace
from raftchaos.importers.source_document import SourceNode
from raftchaos.importers.units import parse_number, tidy_number

_DISABLED_REMARK: Final = "disabled in the original, so it was not imported"
_VARIABLE_PATTERN: Final = re.compile(r"\{\{\s*([\w.]+)\s*\}\}")
_MAX_ITERATIONS: Final = 1000
_PLACEHOLDER_HOST: Final = "set-the-hosts.invalid"
"""A host that does not exist. It is used when a step names no hosts, so that the fault cannot hit every connection."""
_POD_ONLY_FAULTS: Final = ("pod_kill", "scale")
_FAULTS_WITH_HOSTS: Final = ("partition", "network_delay", "packet_loss")
BUILTIN_SCENARIO_CONFIGS: Final[dict[str, dict[str, Any]]] = {
    "networkdegradation": {
        "latency": {"fixed_delay_ms": 500, "jitter_percent": 20, "probability": 0.8},
        "traffic_shaping": {"packet_loss_percent": 5, "bandwidth_limit_bps": 100_000},
    },
    "serviceinstability": {
        "fault_injection": {"http_error_probability": 0.2, "timeout_errors": True, "timeout_probability": 0.1}
    },
    "cascadingfailure": {
        "latency": {"random_delay_range_ms": [1000, 5000], "probability": 0.7},
        "fault_injection": {
            "http_errors": [500, 503],
            "http_error_probability": 0.3,
            "connection_errors": True,
            "connection_error_probability": 0.1,
            "timeout_errors": True,
            "timeout_probability": 0.2,
        },
        "rate_limit": {"requests_per_second": 10, "burst_size": 2, "per_ip": True},
    },
    "peaktraffic": {"rate_limit": {"requests_per_second": 50, "burst_size": 10, "per_endpoint": True}},
    "slowbackend": {"latency": {"fixed_delay_ms": 2000, "jitter_percent": 10}},
}
"""The configurations of mockforge.io's built-in scenarios.

Each key is a scenario's name in lowercase, with everything but letters removed.
"""


def translate_server_config(config: SourceNode) -> list[TranslatedFault]:
    """Return the faults for a mock server's chaos configuration, or an empty list if the configuration is disabled."""
    if not config.flag("enabled", default=True):
        config.report_approximated(_DISABLED_REMARK)
        return []
    for name in ("circuit_breaker", "bulkhead"):
        if name in config:
            config.report_lost(
                "this protects the mock server and is not a fault; use `assertions` to check that your own "
                "circuit breaker opens",
                name,
            )
    faults: list[TranslatedFault] = []
    for name, translate_section in _SECTION_TRANSLATORS.items():
        section = config.child(name)
        if not section.flag("enabled", default=True):
            section.report_approximated(_DISABLED_REMARK)
        elif section.remaining_names:
            faults += translate_section(section)
    return faults


def _translate_latency_section(section: SourceNode) -> list[TranslatedFault]:
    bounds = [bound for text in section.texts("random_delay_range_ms") if (bound := parse_number(text)) is not None]
    if len(bounds) == 2:
        low, high = bounds
    else:
        low = high = section.number("fixed_delay_ms") or 0
    jitter = (high - low) / 2
    if not jitter:
        jitter = low * (section.number("jitter_percent") or 0) / 100
    section.report_approximated("overridden by the delay range", "jitter_percent", "fixed_delay_ms")
    parameters = {"latencyMs": tidy_number((low + high) / 2), "jitterMs": tidy_number(jitter)}
    return [("latency", {**parameters, **_probability_parameter(section, "probability", 1)})]


def _translate_fault_injection_section(section: SourceNode) -> list[TranslatedFault]:
    has_other_faults = any(
        section.peek(flag_name) is True for flag_name in ("connection_errors", "timeout_errors", "partial_responses")
    )
    faults: list[TranslatedFault] = []
    if "http_errors" in section or "http_error_probability" in section or not has_other_faults:
        codes = section.take("http_errors") or [500, 502, 503, 504]
        faults.append(
            ("http_error", {"statusCodes": codes, **_probability_parameter(section, "http_error_probability", 0.1)})
        )
    timeout_parameters = {"statusCode": 504, "delayMs": section.number("timeout_ms") or 5000}
    for flag_name, type_, parameters, probability_field in (
        ("connection_errors", "reset_peer", {}, "connection_error_probability"),
        ("timeout_errors", "http_error", timeout_parameters, "timeout_probability"),
        ("partial_responses", "http_modify", {"keepBytes": 1}, "partial_response_probability"),
    ):
        probability = _probability_parameter(section, probability_field, 0.05)
        if section.flag(flag_name):
            faults.append((type_, {**parameters, **probability}))
    return faults


def _translate_rate_limit_section(section: SourceNode) -> list[TranslatedFault]:
    limit = {
        "requestsPerSecond": section.number("requests_per_second") or 100,
        "burst": section.number("burst_size") or 10,
    }
    per_client = section.flag("per_ip")
    per_route = section.flag("per_endpoint")
    if per_client and per_route:
        section.note_omission("the limit applies per client only, not per endpoint")
    if per_client:
        scope = "clientAddress"
    elif per_route:
        scope = "route"
    else:
        scope = "proxy"
    return [("rate_limit", {**limit, "per": scope})]


def _translate_traffic_shaping_section(section: SourceNode) -> list[TranslatedFault]:
    faults: list[TranslatedFault] = []
    if loss_percent := section.number("packet_loss_percent"):
        faults.append(("http_abort", {"probability": loss_percent / 100}))
        section.note_approximation(
            "a proxy cannot drop packets, so this share of the requests is aborted instead", "packet_loss_percent"
        )
    if bytes_per_second := section.number("bandwidth_limit_bps"):
        faults.append(("bandwidth", {"kilobytesPerSecond": tidy_number(bytes_per_second / 1000), "sharedBy": "proxy"}))
    if max_connections := section.number("max_connections"):
        faults.append(("connection_limit", {"maxConnections": max_connections}))
    return faults


def _probability_parameter(section: SourceNode, name: str, default: float) -> dict[str, float]:
    """Consume a probability and return it as a fault parameter. A probability of 1 yields no parameter."""
    probability = section.number(name)
    probability = default if probability is None else probability
    return {} if probability == 1 else {"probability": probability}


_SECTION_TRANSLATORS: Final[dict[str, Callable[[SourceNode], list[TranslatedFault]]]] = {
    "latency": _translate_latency_section,
    "fault_injection": _translate_fault_injection_section,
    "rate_limit": _translate_rate_limit_section,
    "traffic_shaping": _translate_traffic_shaping_section,
}


def translate(source: SourceNode) -> list[dict[str, Any]]:
    """Translate an orchestration into an experiment.

    A standalone scenario, which has a `type` instead of `steps`, becomes an experiment with a single step.
    """
    name, namespace = take_name_and_namespace(source, "")
    spec = source.child("spec") if "spec" in source else source
    _substitute_variables(spec)
    # The title is `spec.name`. It is the fallback for the experiment's name and description. In a standalone scenario,
    # it also names the step.
    needs_title = not name or "description" not in spec or "type" in spec
    title = spec.text("name") if needs_title else ""
    experiment = ExperimentBuilder(name or title or "orchestration", spec.text("description") or title)
    spec.ignore(IgnoredField.HISTORY, IgnoredField.DESCRIPTION, IgnoredField.LABEL)
    if "type" in spec:
        duration = spec.take("durationSeconds", "duration_seconds")
        single_step = {
            "name": title,
            "scenario": spec.take("type"),
            "parameters": spec.take("config"),
            "duration": duration,
        }
        spec.put("steps", [single_step])
    services = {service.text("name"): service for service in spec.children("targetServices", "target_services")}
    experiment.take_schedule(spec)
    _add_hooks(experiment, spec)
    if "assertions" in spec:
        spec.report_lost("not carried over; express these conditions in `steadyState`", "assertions")
    if spec.flag("loop_orchestration", "loopOrchestration"):
        iterations = spec.number("max_iterations", "maxIterations") or _MAX_ITERATIONS
        experiment.spec["maxIterations"] = min(int(iterations), _MAX_ITERATIONS)
    spec.report_approximated(
        "without `loopOrchestration` the experiment runs once, as in mockforge.io", "max_iterations", "maxIterations"
    )
    is_parallel = spec.flag("parallel")
    start = 0.0
    placement_resolver = _PlacementResolver(services, namespace)
    for step in spec.children("steps"):
        end = _add_step(experiment, step, start, placement_resolver)
        start = start if is_parallel else end
    return experiment.build(source)


def _substitute_variables(spec: SourceNode) -> None:
    """Replace each `{{ name }}` in the spec with the value of that variable."""
    variables = spec.child("variables")
    values = {name: variables.peek(name) for name in variables.remaining_names}

    def substitute(match: re.Match[str]) -> str:
        variables.take(match[1])
        return str(values.get(match[1], match[0]))

    spec.map_strings(lambda text: _VARIABLE_PATTERN.sub(substitute, text))
    variables.ignore(IgnoredField.UNUSED_VARIABLE)


def _add_hooks(experiment: ExperimentBuilder, spec: SourceNode) -> None:
    """Add the HTTP hooks that run before or after the orchestration, and report all other hooks as lost."""
    for hook in spec.children("hooks"):
        name = hook.text("name", default="hook")
        hook_type = hook.text("type", "hookType", "hook_type")
        trigger = {"pre": "start", "post": "end"}.get(hook_type.removesuffix("_orchestration"))
        for action in hook.children("actions"):
            if trigger and action.text("type") == "http":
                experiment.hooks.append({"name": name, "at": [trigger], **translate_http_action(action)})
            else:
                action.report_lost(
                    "`hooks` can only send requests and run commands, before the first step or after the last one"
                )


class _PlacementResolver:
    """A resolver that determines the placement of each step.

    `services` holds the orchestration's `targetServices` by name. A step that gives no pod labels and names none of
    these services targets all of them.
    """

    def __init__(self, services: Mapping[str, SourceNode], namespace: str) -> None:
        self._services = services
        self._namespace = namespace

    def resolve(self, parameters: SourceNode, quantity: Mapping[str, int]) -> dict[str, Any]:
        """Return the step's placement. It is empty if there are neither pod labels nor services to target.

        With an empty placement, the step targets raftchaos nodes.
        """
        labels = parameters.take("sourceSelector", "targetPods")
        names = parameters.texts("targets", "services", "affectedServices")
        if labels:
            return pod_placement(parameters, labels, self._namespace, **quantity)
        service_names = [name for name in names if name in self._services] or self._services
        return (
            {"targetServices": [self._service_target(name, quantity) for name in service_names]}
            if service_names
            else {}
        )

    def _service_target(self, name: str, quantity: Mapping[str, int]) -> dict[str, Any]:
        service = self._services[name].fresh_copy()
        labels = parse_labels(service.take("selector"))
        namespace = service.text("namespace")
        service.take("name")  # The name was used to look up the service.
        service.note_approximation(f"each step targets one pod of {name}; set `percent: 100` to target all")
        optional_fields = {**({"selector": labels} if labels else {}), **quantity}
        return {"name": name, "namespace": namespace or self._namespace, **optional_fields}


def _add_step(experiment: ExperimentBuilder, step: SourceNode, start: float, placements: _PlacementResolver) -> float:
    """Add a step to the timeline, at `start` plus the step's delay, and return the time at which it ends."""
    name = step.text("name", default="step")
    scenario = step.peek("scenario")
    start += step.seconds("delayBeforeSeconds", "delay_before_seconds") or 0
    duration = step.seconds("durationSeconds", "duration_seconds", "duration") or DEFAULT_DURATION_SECONDS
    failure_policy = {"continueOnFailure": True} if step.flag("continueOnFailure", "continue_on_failure") else {}
    inline_scenario = step.child("scenario") if isinstance(scenario, Mapping) else None
    scenario_key = re.sub(
        r"[^a-z]", "", str(inline_scenario.peek("name") if inline_scenario else step.text("scenario")).lower()
    )
    parameters = step.child("parameters")
    kill_count = parameters.number("killCount", "kill_count")
    quantity = {"count": int(kill_count)} if kill_count and kill_count > 1 else {}
    placement = placements.resolve(parameters, quantity)
    if inline_scenario:
        config = inline_scenario.child("config" if "config" in inline_scenario else "chaos_config")
    else:
        config = step.child("config")
    if not config.remaining_names and not parameters.remaining_names and scenario_key in BUILTIN_SCENARIO_CONFIGS:
        step.put("config", BUILTIN_SCENARIO_CONFIGS[scenario_key])
        config = step.child("config")
    if inline_scenario:
        inline_scenario.ignore(IgnoredField.DESCRIPTION, IgnoredField.LABEL)
    if inline_scenario or config.remaining_names:
        faults = translate_server_config(config)
    elif translate_scenario := _SCENARIO_TRANSLATORS.get(scenario_key):
        faults = translate_scenario(parameters)
    else:
        step.report_lost(f"the scenario {scenario!r} is unknown; `raftchaos fault types` lists the available faults")
        return start + duration
    first_type, first_parameters = faults[0] if faults else ("", {})
    if first_type in _POD_ONLY_FAULTS and not placement:
        step.note_omission("no pods are named: set their labels in `targetPods`")
        placement = pod_placement(step, "", "")
    elif first_type in _FAULTS_WITH_HOSTS and not placement and "hosts" not in first_parameters:
        step.note_omission(
            "the step names neither pods nor hosts: set `hosts`, or every connection of the nodes is affected"
        )
        faults = [(type_, {**fault_parameters, "hosts": _PLACEHOLDER_HOST}) for type_, fault_parameters in faults]
    experiment.add_faults(name, faults, start, duration, {**placement, **failure_policy})
    return start + duration


def _take_probability(source: SourceNode, default: float) -> float:
    """Consume a probability. A value above 1 is interpreted as a percentage."""
    probability = source.number("probability", "error_rate", "errorRate", "failureRate", "failure_rate")
    if probability is None:
        return default
    return probability / 100 if probability > 1 else probability


def _translate_latency_scenario(source: SourceNode) -> list[TranslatedFault]:
    delay = source.number("latency_ms", "latencyMs", "delay_ms", "delayMs", "fixed_delay_ms")
    jitter = source.number("jitter_ms", "jitterMs")
    parameters: dict[str, Any] = {"latencyMs": 100 if delay is None else delay}
    if jitter:
        parameters["jitterMs"] = jitter
    return [("latency", {**parameters, **_path_match(source)})]


def _translate_error_scenario(source: SourceNode) -> list[TranslatedFault]:
    parameters: dict[str, Any] = {"probability": _take_probability(source, 0.1)}
    codes = source.take("status_codes", "statusCodes", "http_errors")
    if isinstance(codes, list) and codes:
        parameters["statusCodes"] = codes
    elif code := source.number("status_code", "statusCode"):
        parameters["statusCode"] = code
    return [("http_error", {**parameters, **_path_match(source)})]


def _path_match(source: SourceNode) -> dict[str, Any]:
    paths = source.texts("endpoints", "paths")
    return {"match": {"path": paths}} if paths else {}


def _translate_network_scenario(source: SourceNode) -> list[TranslatedFault]:
    action = source.choice("action", ("delay", "loss", "partition"), "delay")
    names = source.texts("hosts", "targetHosts")
    for label in parse_labels(source.take("targetSelector")).values():
        names.append(label)
        source.note_omission(f"the remote end must be a host name: check that {label} is the service of these pods")
    remote_hosts = hosts_parameter(names)
    if action == "partition":
        return [("partition", {**remote_hosts, "direction": take_direction(source)})]
    packet_loss = source.peek("packetLoss") or source.peek("packet_loss")
    loss_faults: list[TranslatedFault] = (
        [("packet_loss", {**remote_hosts, **_packet_loss_parameters(source)})]
        if packet_loss or action == "loss"
        else []
    )
    delay = source.number("delayMs", "delay_ms", "latencyMs", "latency_ms")
    if delay is None and loss_faults:
        return loss_faults
    jitter = source.number("jitterMs", "jitter_ms") or 0
    return [
        ("network_delay", {**remote_hosts, "delayMs": 100 if delay is None else delay, "jitterMs": jitter}),
        *loss_faults,
    ]


def _packet_loss_parameters(source: SourceNode) -> dict[str, Any]:
    loss = source.number("packet_loss", "packetLoss")
    percent = source.number("percent", "lossPercent", "packet_loss_percentage")
    if loss and not percent:
        percent = loss * 100 if loss <= 1 else loss
    return {"percent": tidy_number(percent or 10)}


def _translate_corruption_scenario(source: SourceNode) -> list[TranslatedFault]:
    return [("network_delay", {"delayMs": 0, "corruptPercent": source.number("percent", "corruptPercent") or 10})]


def _translate_stress_scenario(source: SourceNode) -> list[TranslatedFault]:
    percent = source.number("stressLevel", "stress_level", "percent", "load") or 80
    is_memory = source.choice("resource", ("cpu", "memory")) == "memory"
    return [("memory_pressure" if is_memory else "cpu_load", {"percent": percent})]


def _with_fixed_field(
    field: str, value: str, translate_scenario: Callable[[SourceNode], list[TranslatedFault]]
) -> Callable[[SourceNode], list[TranslatedFault]]:
    """Return a translator that sets `field` to `value` and then calls `translate_scenario`."""

    def translate_with_field(source: SourceNode) -> list[TranslatedFault]:
        source.put(field, value)
        return translate_scenario(source)

    return translate_with_field


def _translate_pod_kill_scenario(source: SourceNode) -> list[TranslatedFault]:
    source.expect_value("action", "kill", "pod-kill", "delete", "restart", otherwise="the pods are deleted")
    interval = source.number("intervalSeconds", "interval_seconds")
    return [("pod_kill", {"every": {"seconds": interval}} if interval else {})]


_SCENARIO_TRANSLATORS: Final[dict[str, Callable[[SourceNode], list[TranslatedFault]]]] = {
    **dict.fromkeys(
        ("latency", "latencyinjection", "networklatency", "highlatency", "slowbackend"), _translate_latency_scenario
    ),
    **dict.fromkeys(
        ("httperrors", "httperror", "faultinjection", "servicefailure", "serviceinstability"), _translate_error_scenario
    ),
    **dict.fromkeys(("failure", "dependencyfailure", "cascadingfailure"), _translate_error_scenario),
    **dict.fromkeys(("network", "networkdelay", "networkchaos", "networkdegradation"), _translate_network_scenario),
    **dict.fromkeys(("networkloss", "packetloss"), _with_fixed_field("action", "loss", _translate_network_scenario)),
    "networkpartition": _with_fixed_field("action", "partition", _translate_network_scenario),
    "networkcorruption": _translate_corruption_scenario,
    **dict.fromkeys(("cpustress", "resource", "resourcestress", "resourceexhaustion"), _translate_stress_scenario),
    "memorystress": _with_fixed_field("resource", "memory", _translate_stress_scenario),
    "diskstress": lambda source: [("disk_fill", {"path": source.text("path", default="/tmp"), "percent": 80})],
    "iostress": lambda source: [("disk_io_load", {"path": source.text("path", default="/tmp")})],
    **dict.fromkeys(("podkill", "podchaos", "podrestart"), _translate_pod_kill_scenario),
    "podscale": lambda source: [("scale", {"replicas": source.number("replicas") or 0})],
}
"""The translator of each scenario. Each key is a scenario's name in lowercase, with everything but letters removed."""
