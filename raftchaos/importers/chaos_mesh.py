"""The translator for single Chaos Mesh resources, such as NetworkChaos, PodChaos and StatusCheck.

A chaos resource is translated into faults, a duration and a *placement*: the step fields that select the pods or
machines. A StatusCheck becomes a *probe*, which is a repeated check of a service's health.

Reading a field of a `SourceNode` *consumes* (removes) it. A field that cannot be carried over is reported to the user
as *lost*.
"""

from __future__ import annotations

import base64
import json
from collections.abc import Callable, Mapping
from typing import Any, Final

from raftchaos.importers.builder import (
    DEFAULT_DURATION_SECONDS,
    ONE_SHOT_TYPES,
    ExperimentBuilder,
    TranslatedFault,
    failure_tolerance,
    repeat_faults,
    take_direction,
)
from raftchaos.importers.chaos_mesh_physical import (
    memory_pressure_parameters,
    report_correlation,
    take_rate,
    translate_cpu_stressor,
    translate_physical_machine_chaos,
)
from raftchaos.importers.http_requests import matching_statuses
from raftchaos.importers.ignored_fields import IgnoredField
from raftchaos.importers.pods import (
    move_port_to_placement,
    take_chaos_mesh_placement,
    take_name_and_namespace,
    take_remote_endpoints,
)
from raftchaos.importers.source_document import SourceNode
from raftchaos.importers.stress_ng import translate_stressors
from raftchaos.importers.units import parse_seconds, tidy_number

_NETWORK_ACTIONS: Final = ("netem", "delay", "loss", "duplicate", "corrupt", "reorder", "partition", "bandwidth")
_ALTERNATIVES: Final = {
    "TimeChaos": "clock_offset, which starts a command with a shifted clock",
    "IoChaos": "disk_throttle or disk_io_load, which make a disk slow",
    "IOChaos": "disk_throttle or disk_io_load, which make a disk slow",
    "BlockChaos": "disk_throttle, which makes a disk slow",
    "DiskChaos": "disk_fill",
    "EnvoyGatewayChaos": "latency or http_error",
    "IstioChaos": "latency or http_error",
    "AWSChaos": "process_kill or partition on the machine itself",
    "GCPChaos": "process_kill or partition on the machine itself",
    "AzureChaos": "process_kill or partition on the machine itself",
}
"""The closest raftchaos faults for each kind of Chaos Mesh resource that cannot be translated."""


def translate(source: SourceNode) -> list[dict[str, Any]]:
    """Translate a standalone chaos resource into an experiment with one step."""
    kind = source.text("kind")
    name, namespace = take_name_and_namespace(source, kind)
    experiment = ExperimentBuilder(name)
    add_resource(experiment, name, kind, source.child("spec"), namespace, 0.0, None)
    return experiment.build(source)


def add_resource(
    experiment: ExperimentBuilder,
    name: str,
    kind: str,
    spec: SourceNode,
    namespace: str,
    start: float,
    max_seconds: float | None,
) -> float:
    """Add a resource's faults to the timeline at `start`, and return the time at which they end.

    Args:
        max_seconds: The deadline of the enclosing workflow template, or None if there is none.
    """
    faults, placement, declared_seconds = translate_spec(kind, spec, namespace)
    if "scheduler" in spec:
        experiment.take_schedule(spec.child("scheduler"), "cron")
    duration = min(filter(None, (declared_seconds, max_seconds)), default=0.0)
    if not duration:
        duration = DEFAULT_DURATION_SECONDS
        if not all(type_ in ONE_SHOT_TYPES for type_, _ in faults):
            spec.note_approximation(
                f"lasts until it is deleted in Chaos Mesh; the imported fault lasts {DEFAULT_DURATION_SECONDS:g} s"
            )
    experiment.add_faults(name, faults, start, duration, placement)
    return start + duration


def translate_spec(
    kind: str, spec: SourceNode, namespace: str
) -> tuple[list[TranslatedFault], dict[str, Any], float | None]:
    """Return a resource's faults, placement and duration in seconds.

    A duration of None means that the faults last until the resource is deleted.
    """
    duration = spec.seconds("duration", "duration_seconds")
    interval = sub_minute_interval(spec.peek("scheduler"), "cron")
    if kind == "PhysicalMachineChaos":
        faults, placement = translate_physical_machine_chaos(spec)
    elif kind in POD_TRANSLATORS:
        faults = POD_TRANSLATORS[kind](spec, namespace)
        placement = take_chaos_mesh_placement(spec, namespace)
        if kind == "HTTPChaos":
            faults = move_port_to_placement(faults, placement)
    else:
        spec.report_lost(
            f"{kind} has no equivalent; the nearest is {_ALTERNATIVES.get(kind, 'a plug-in of your own (`custom`)')}"
        )
        return [], {}, None
    if interval:
        # Mark the field as consumed. Its expression was translated into `interval` above.
        spec.child("scheduler").take("cron")
        return repeat_faults(faults, interval, duration or 0), placement, None
    return faults, placement, duration


def sub_minute_interval(scheduler: object, name: str) -> float:
    """Return the interval, in seconds, of a schedule that is too frequent for cron, such as `@every 15s`.

    The schedule is read from the field `name` of `scheduler`. Return 0 if that field holds no interval, or holds an
    interval of a minute or more.
    """
    schedule_text = scheduler.get(name) if isinstance(scheduler, Mapping) else None
    interval = (
        parse_seconds(schedule_text)
        if isinstance(schedule_text, str) and schedule_text.strip().startswith("@every")
        else None
    )
    return interval if interval and interval < 60 else 0


def translate_network_chaos(spec: SourceNode, namespace: str) -> list[TranslatedFault]:
    """Translate a NetworkChaos into one fault per action and remote endpoint."""
    affects_incoming = spec.peek("direction") in ("from", "both")
    endpoints = take_remote_endpoints(spec, namespace)
    spec.expect_value(
        "scope", "pod", otherwise="only the pods' traffic is affected; use `targetNodes` to affect whole nodes"
    )
    faults = _translate_network_action(spec)
    if affects_incoming and any(type_ == "network_delay" for type_, _ in faults):
        spec.note_omission("network_delay affects packets that leave a pod, not those that arrive")
    return [(type_, {**endpoint, **parameters}) for endpoint in endpoints for type_, parameters in faults]


def _translate_network_action(spec: SourceNode) -> list[TranslatedFault]:
    """Return the faults for the action of a NetworkChaos, without the remote endpoints."""
    packet_direction = take_direction(spec, "to")
    device = spec.text("device")
    interface = {"interface": device} if device else {}
    faults: list[TranslatedFault] = []
    action = spec.choice("action", _NETWORK_ACTIONS)
    if action == "bandwidth":
        return [
            (
                "network_bandwidth",
                {**interface, "kilobytesPerSecond": take_rate(spec.child(action)), "direction": packet_direction},
            )
        ]
    if action == "partition":
        drop_percent = spec.child("partition").number("dropPercent")
        if drop_percent is not None and drop_percent < 100:
            return [("packet_loss", {**interface, "percent": drop_percent, "direction": packet_direction})]
        type_ = "packet_reject" if spec.choice("partitionBehavior", ("drop", "reject")) == "reject" else "partition"
        return [(type_, {**interface, "direction": packet_direction})]
    delay_parameters = netem_parameters(spec)
    if delay_parameters:
        faults.append(("network_delay", {**interface, **delay_parameters}))
    loss = spec.child("loss")
    if "loss" in loss:
        faults.append(("packet_loss", {**interface, "percent": loss.number("loss"), "direction": packet_direction}))
    if "rate" in (rate_section := spec.child("rate")):
        faults.append(
            (
                "network_bandwidth",
                {**interface, "kilobytesPerSecond": take_rate(rate_section), "direction": packet_direction},
            )
        )
    report_correlation(loss)
    return faults


def netem_parameters(spec: SourceNode) -> dict[str, Any]:
    """Return the parameters of network_delay, which covers netem's delay, duplication, corruption and reordering."""
    delay = spec.child("delay")
    parameters = dict[str, Any]()
    report_correlation(delay)
    if "latency" in delay:
        parameters["delayMs"] = tidy_number(1000 * (delay.seconds("latency") or 0))
        if jitter := delay.seconds("jitter"):
            parameters["jitterMs"] = tidy_number(1000 * jitter)
    reorder = delay.child("reorder") if "reorder" in delay else spec.child("reorder")
    for section, name in (
        (spec.child("duplicate"), "duplicate"),
        (spec.child("corrupt"), "corrupt"),
        (reorder, "reorder"),
    ):
        if name in section:
            parameters[f"{name}Percent"] = section.number(name)
        section.expect_value("gap", 0, otherwise="any packet may be reordered, without a gap")
        report_correlation(section)
    return {"delayMs": 0, **parameters} if parameters else {}


def _translate_pod_chaos(spec: SourceNode, _: str) -> list[TranslatedFault]:
    action = spec.choice("action", ("pod-kill", "pod-failure", "container-kill"))
    if action == "pod-kill":
        return [("pod_kill", {"graceSeconds": spec.number("gracePeriod") or 0})]
    spec.expect_value("gracePeriod", 0, otherwise="only pod-kill has a grace period, as in Chaos Mesh")
    if not action:
        return []
    return [("pod_failure" if action == "pod-failure" else "process_kill", {})]


def _translate_stress_chaos(spec: SourceNode, _: str) -> list[TranslatedFault]:
    if arguments := spec.text("stressngStressors"):
        spec.report_approximated("overridden by `stressngStressors`, as in Chaos Mesh", "stressors")
        return _translate_stress_ng(spec, arguments)
    faults: list[TranslatedFault] = []
    stressors = spec.child("stressors")
    cpu = stressors.child("cpu")
    memory = stressors.child("memory")
    if "workers" in cpu or "load" in cpu:
        faults += translate_cpu_stressor(cpu)
    if "size" in memory or "workers" in memory:
        faults.append(("memory_pressure", memory_pressure_parameters(memory)))
    memory.expect_value("oomScoreAdj", 0, otherwise="raftchaos does not adjust the OOM score")
    return faults


def _translate_stress_ng(spec: SourceNode, arguments: str) -> list[TranslatedFault]:
    faults, untranslated_arguments = translate_stressors(arguments)
    if not faults:
        spec.note_omission(
            f"{arguments!r} has no equivalent; the nearest are cpu_load, memory_pressure and disk_io_load"
        )
    elif untranslated_arguments:
        spec.note_omission(f"the stress-ng arguments {' '.join(untranslated_arguments)[:80]!r} are not carried over")
    return faults


def _translate_http_chaos(spec: SourceNode, _: str) -> list[TranslatedFault]:
    port = int(spec.number("port") or 80)
    match_criteria: dict[str, Any] = {"path": spec.text("path"), "method": spec.text("method").upper()}
    direction = "upstream" if spec.choice("target", ("Request", "Response"), "Request") == "Request" else "downstream"
    if (code := _take_status_code(spec, direction)) is not None:
        match_criteria["status"] = int(code)
    headers = spec.mapping("request_headers")
    common_parameters: dict[str, Any] = {"port": port}
    match_criteria = {name: value for name, value in match_criteria.items() if value and value != "*"}
    if match_criteria or headers:
        common_parameters["match"] = {**match_criteria, **({"header": headers} if headers else {})}
    # Chaos Mesh has no percentage field, but users often write one.
    if percent := spec.number("percent", "percentage"):
        common_parameters["probability"] = percent / 100
    faults: list[TranslatedFault] = []
    if spec.flag("abort"):
        faults.append(("http_abort", common_parameters))
        if direction == "upstream":
            spec.note_approximation(
                "the service gets the request, and the connection breaks during its response", "abort"
            )
    if delay := spec.seconds("delay"):
        faults.append(
            ("latency", {**common_parameters, "latencyMs": tidy_number(1000 * delay), "direction": direction})
        )
    for rewrite in (spec.child("replace"), spec.child("patch")):
        faults += _translate_http_rewrite(rewrite, common_parameters, direction)
    spec.report_lost(
        "faults can match request headers and the response status, but not response headers", "response_headers"
    )
    spec.report_lost("this needs a proxy that terminates TLS: see `raftchaos proxy add`", "tls")
    return faults


def _take_status_code(source: SourceNode, direction: str) -> float | None:
    """Consume the status code in `code`. Return None if `direction` is `upstream`, which means requests."""
    if direction == "upstream":
        source.report_approximated("requests have no status code, so this has no effect in Chaos Mesh either", "code")
    return source.number("code")


def _translate_http_rewrite(
    rewrite: SourceNode, common_parameters: dict[str, Any], direction: str
) -> list[TranslatedFault]:
    """Translate the `replace` or `patch` section of an HTTPChaos into an http_modify fault."""
    changes: dict[str, Any] = {}
    rewrite.report_lost(
        "requests cannot be rerouted; the nearest is http_modify with `direction: upstream`",
        "path",
        "method",
        "queries",
    )
    if (code := _take_status_code(rewrite, direction)) is not None:
        changes["statusCode"] = code
    if "headers" in rewrite:
        if rewrite.path[-1] == "patch":
            rewrite.note_approximation(
                "existing headers of the same name are replaced rather than appended to", "headers"
            )
        changes["setHeaders"] = _take_headers(rewrite)
    if isinstance(rewrite.peek("body"), dict):
        patch = rewrite.child("body")
        patch.expect_value("type", "JSON", otherwise="only JSON patches are supported")
        body = patch.take("value")
        patch.note_omission("the whole body is replaced, not merged with the original body")
    elif isinstance(body := rewrite.take("body"), str):
        try:
            body = base64.b64decode(body, validate=True).decode()
        except ValueError:  # This covers both invalid base64 and invalid UTF-8.
            rewrite.note_omission("the body is not base64-encoded text; it was copied unchanged")
    if body is not None:
        changes["body"] = body
    return [("http_modify", {**common_parameters, **changes, "direction": direction})] if changes else []


def _take_headers(source: SourceNode) -> dict[str, str]:
    """Consume `headers`, which is a list of pairs or a mapping. A header's multiple values are joined with commas."""
    headers = source.take("headers") if isinstance(source.peek("headers"), list) else source.mapping("headers")
    pairs = headers.items() if isinstance(headers, Mapping) else headers or ()
    valid_pairs = [pair for pair in pairs if isinstance(pair, list | tuple) and len(pair) == 2]
    return {
        str(name): ", ".join(map(str, value)) if isinstance(value, list) else str(value) for name, value in valid_pairs
    }


def _translate_dns_chaos(spec: SourceNode, _: str) -> list[TranslatedFault]:
    """Translate a DNSChaos that fails every lookup.

    Any other DNSChaos is reported as lost, because dns_failure would break more lookups than the original does.
    """
    action = spec.choice("action", ("error", "random", "static"))
    patterns = spec.texts("patterns", "domainNamePatterns") or ["*"]
    if action != "error" or "*" not in patterns:
        spec.note_omission(
            "wrong addresses and errors for single names have no equivalent; "
            "the nearest is dns_failure, which makes every lookup fail"
        )
        return []
    spec.note_approximation("lookups fail because the name server is unreachable, not with SERVFAIL", "action")
    return [("dns_failure", {"mode": "refused"})]


POD_TRANSLATORS: Final[dict[str, Callable[[SourceNode, str], list[TranslatedFault]]]] = {
    "NetworkChaos": translate_network_chaos,
    "PodChaos": _translate_pod_chaos,
    "StressChaos": _translate_stress_chaos,
    "HTTPChaos": _translate_http_chaos,
    "DNSChaos": _translate_dns_chaos,
}
"""The translator for each kind of resource that targets pods. A translator takes the spec and the namespace."""


CHAOS_KINDS: Final = (*POD_TRANSLATORS, "PhysicalMachineChaos", *_ALTERNATIVES, "JVMChaos", "KernelChaos")
"""The kinds of resource that inject faults."""


def report_standalone_status_check(source: SourceNode) -> list[dict[str, Any]]:
    """Report a standalone StatusCheck as lost, and show the user the equivalent probe.

    A StatusCheck has no faults, so the returned list of documents is always empty.
    """
    name, _ = take_name_and_namespace(source, "status-check")
    if probe := translate_status_check(source.child("spec"), name):
        source.note_omission(
            f"a check is not an experiment; add this probe to an experiment's `steadyState`: {json.dumps(probe)}"
        )
    return []


def translate_status_check(spec: SourceNode, name: str) -> dict[str, Any] | None:
    """Translate a StatusCheck into a probe. Return None if it is not an HTTP check."""
    http = spec.child("http")
    if "url" not in http:
        spec.report_lost("only HTTP checks can be imported")
        return None
    criteria = http.child("criteria")
    parameters: dict[str, Any] = {"url": http.text("url"), "method": http.text("method", default="GET").upper()}
    if headers := _take_headers(http):
        parameters["headers"] = headers
    if body := http.take("body"):
        parameters["body"] = body
    code = criteria.text("statusCode", default="200")
    low, _, high = code.partition("-")
    if low.isdecimal() and high.isdecimal():
        expected_status: object = matching_statuses(lambda status: int(low) <= status <= int(high))
    else:
        expected_status = int(code) if code.isdecimal() else code
    probe = {"name": name, "type": "http", "parameters": parameters, "expect": {"status": expected_status}}
    # The fallbacks for `intervalSeconds` and `failureThreshold` are the defaults of Chaos Mesh.
    interval = spec.seconds("intervalSeconds") or 10
    optional_fields = {
        "timeoutSeconds": spec.seconds("timeoutSeconds"),
        "successThreshold": spec.number("successThreshold"),
    }
    spec.expect_value("type", "HTTP", otherwise="only HTTP checks can be imported")
    spec.report_approximated(
        "a probe has no duration of its own; it runs throughout the phases in `during`", "duration"
    )
    spec.ignore(IgnoredField.HISTORY)
    runs_once = spec.choice("mode", ("Synchronous", "Continuous")) == "Synchronous"
    return {
        **probe,
        "intervalSeconds": interval,
        **failure_tolerance(spec.number("failureThreshold") or 3, interval),
        **{name: value for name, value in optional_fields.items() if value},
        **({"during": ["before"]} if runs_once else {}),
    }
