"""The translator for single Chaos Mesh resources, such as NetworkChaos, PodChaos and StatusCheck.

A chaos resource is translated into faults, a duration, and a placement, which is the set of step fields that select the
pods or machines.
"""

from __future__ import annotations

import base64
import json
from collections.abc import Callable, Mapping
from typing import Any, Final

from raftchaos.imports.chaos_machines import busy, held, independent, on_machines, rate
from raftchaos.imports.experiment import DEFAULT_SECONDS, ONCE, Experiment, Fault, direction, often, patience
from raftchaos.imports.foreign import Part
from raftchaos.imports.http_requests import statuses
from raftchaos.imports.never_matters import NeverMatters
from raftchaos.imports.pods import chosen, named, on_port, other_ends
from raftchaos.imports.stress_ng import translate_stressors
from raftchaos.imports.units import seconds, whole


def translate(source: Part) -> list[dict[str, Any]]:
    """Translate a standalone chaos resource into an experiment with one step."""
    kind = source.text("kind")
    name, namespace = named(source, kind)
    experiment = Experiment(name)
    add(experiment, name, kind, source.part("spec"), namespace, 0.0, None)
    return experiment.documents(source)


def add(
    experiment: Experiment, name: str, kind: str, spec: Part, namespace: str, start: float, max_seconds: float | None
) -> float:
    """Add a resource's faults to the timeline at `start`, and return the time at which they end.

    Args:
        max_seconds: The deadline of the enclosing workflow template, or None if there is none.
    """
    faults, placement, declared_seconds = effect(kind, spec, namespace)
    if "scheduler" in spec:
        experiment.repeat(spec.part("scheduler"), "cron")
    duration = min(filter(None, (declared_seconds, max_seconds)), default=0.0)
    if not duration:
        duration = DEFAULT_SECONDS
        if not all(type_ in ONCE for type_, _ in faults):
            spec.decide(f"lasts until it is deleted; here {DEFAULT_SECONDS:g} s")
    experiment.add(name, faults, start, duration, placement)
    return start + duration


def effect(kind: str, spec: Part, namespace: str) -> tuple[list[Fault], dict[str, Any], float | None]:
    """Return a resource's faults, placement and duration in seconds. None means "until it is deleted"."""
    duration = spec.seconds("duration", "duration_seconds")
    interval = short_interval(spec.peek("scheduler"), "cron")
    if kind == "PhysicalMachineChaos":
        faults, placement = on_machines(spec)
    elif kind in IN_PODS:
        faults = IN_PODS[kind](spec, namespace)
        placement = chosen(spec, namespace)
        if kind == "HTTPChaos":
            faults = on_port(faults, placement)
    else:
        spec.lose(f"{kind} has no equivalent; the nearest is {_NEAREST.get(kind, 'a plug-in of your own (`custom`)')}")
        return [], {}, None
    if interval:
        spec.part("scheduler").take("cron")  # The expression was translated into `interval`.
        return often(faults, interval, duration or 0), placement, None
    return faults, placement, duration


def short_interval(scheduler: object, name: str) -> float:
    """Return the seconds of a schedule such as `@every 15s`, which is too frequent for cron.

    Return 0 if the field `name` holds no interval, or an interval of a minute or more.
    """
    line = scheduler.get(name) if isinstance(scheduler, Mapping) else None
    interval = seconds(line) if isinstance(line, str) and line.strip().startswith("@every") else None
    return interval if interval and interval < 60 else 0


def network(spec: Part, namespace: str) -> list[Fault]:
    """Translate a NetworkChaos into one fault per action and remote endpoint."""
    affects_incoming = spec.peek("direction") in ("from", "both")
    endpoints = other_ends(spec, namespace)
    spec.only("scope", "pod", otherwise="only the traffic of the pods; that of whole nodes is done to `targetNodes`")
    faults = _network(spec)
    if affects_incoming and any(type_ == "network_delay" for type_, _ in faults):
        spec.leave_out("network_delay affects packets that leave a pod, not those that arrive")
    return [(type_, {**endpoint, **parameters}) for endpoint in endpoints for type_, parameters in faults]


def _network(spec: Part) -> list[Fault]:
    """Return the faults for the action of a NetworkChaos, without the remote endpoints."""
    packet_direction = direction(spec, "to")
    device = spec.text("device")
    interface = {"interface": device} if device else {}
    faults: list[Fault] = []
    action = spec.choice("action", _NETWORK_ACTIONS)
    if action == "bandwidth":
        return [
            (
                "network_bandwidth",
                {**interface, "kilobytesPerSecond": rate(spec.part(action)), "direction": packet_direction},
            )
        ]
    if action == "partition":
        drop_percent = spec.part("partition").number("dropPercent")
        if drop_percent is not None and drop_percent < 100:
            return [("packet_loss", {**interface, "percent": drop_percent, "direction": packet_direction})]
        type_ = "packet_reject" if spec.choice("partitionBehavior", ("drop", "reject")) == "reject" else "partition"
        return [(type_, {**interface, "direction": packet_direction})]
    delay = network_delay(spec)
    if delay:
        faults.append(("network_delay", {**interface, **delay}))
    loss = spec.part("loss")
    if "loss" in loss:
        faults.append(("packet_loss", {**interface, "percent": loss.number("loss"), "direction": packet_direction}))
    if "rate" in (limit := spec.part("rate")):
        faults.append(
            ("network_bandwidth", {**interface, "kilobytesPerSecond": rate(limit), "direction": packet_direction})
        )
    independent(loss)
    return faults


def network_delay(spec: Part) -> dict[str, Any]:
    """Return the parameters of network_delay, which covers netem's delay, duplication, corruption and reordering."""
    delay = spec.part("delay")
    parameters = dict[str, Any]()
    independent(delay)
    if "latency" in delay:
        parameters["delayMs"] = whole(1000 * (delay.seconds("latency") or 0))
        if jitter := delay.seconds("jitter"):
            parameters["jitterMs"] = whole(1000 * jitter)
    reorder = delay.part("reorder") if "reorder" in delay else spec.part("reorder")
    for section, name in (
        (spec.part("duplicate"), "duplicate"),
        (spec.part("corrupt"), "corrupt"),
        (reorder, "reorder"),
    ):
        if name in section:
            parameters[f"{name}Percent"] = section.number(name)
        section.only("gap", 0, otherwise="any packet may be reordered, without a gap")
        independent(section)
    return {"delayMs": 0, **parameters} if parameters else {}


def _pods(spec: Part, _: str) -> list[Fault]:
    action = spec.choice("action", ("pod-kill", "pod-failure", "container-kill"))
    if action == "pod-kill":
        return [("pod_kill", {"graceSeconds": spec.number("gracePeriod") or 0})]
    spec.only("gracePeriod", 0, otherwise="only pod-kill has a grace period, there and here")
    return [("pod_failure" if action == "pod-failure" else "process_kill", {})] if action else []


def _stress(spec: Part, _: str) -> list[Fault]:
    if arguments := spec.text("stressngStressors"):
        spec.approximate("`stressngStressors` takes its place, there and here", "stressors")
        return _stress_ng(spec, arguments)
    faults: list[Fault] = []
    stressors = spec.part("stressors")
    cpu = stressors.part("cpu")
    memory = stressors.part("memory")
    if "workers" in cpu or "load" in cpu:
        faults += busy(cpu)
    if "size" in memory or "workers" in memory:
        faults.append(("memory_pressure", held(memory)))
    memory.only("oomScoreAdj", 0, otherwise="which process the kernel kills first is not changed")
    return faults


def _stress_ng(spec: Part, arguments: str) -> list[Fault]:
    faults, untranslated = translate_stressors(arguments)
    if not faults:
        spec.leave_out(f"{arguments!r} has no equivalent; the nearest are cpu_load, memory_pressure and disk_io_load")
    elif untranslated:
        spec.leave_out(f"of the command, {' '.join(untranslated)[:80]!r} is not carried over")
    return faults


def _http(spec: Part, _: str) -> list[Fault]:
    port = int(spec.number("port") or 80)
    match: dict[str, Any] = {"path": spec.text("path"), "method": spec.text("method").upper()}
    direction = "upstream" if spec.choice("target", ("Request", "Response"), "Request") == "Request" else "downstream"
    if (code := _code(spec, direction)) is not None:
        match["status"] = int(code)
    headers = spec.mapping("request_headers")
    common: dict[str, Any] = {"port": port}
    match = {name: value for name, value in match.items() if value and value != "*"}
    if match or headers:
        common["match"] = {**match, **({"header": headers} if headers else {})}
    if percent := spec.number("percent", "percentage"):  # Chaos Mesh has no such field, but authors expect one.
        common["probability"] = percent / 100
    faults: list[Fault] = []
    if spec.flag("abort"):
        faults.append(("http_abort", common))
        if direction == "upstream":
            spec.decide("the service gets the request, and the connection breaks during its response", "abort")
    if delay := spec.seconds("delay"):
        faults.append(("latency", {**common, "latencyMs": whole(1000 * delay), "direction": direction}))
    for rewrite in (spec.part("replace"), spec.part("patch")):
        faults += _rewritten(rewrite, common, direction)
    spec.lose("requests are chosen by their own headers or by the status of the response", "response_headers")
    spec.lose("only a proxy that ends TLS can do this: `raftchaos proxy add`", "tls")
    return faults


def _code(source: Part, direction: str) -> float | None:
    if direction == "upstream":
        source.approximate("a request has no status, there or here", "code")
    return source.number("code")


def _rewritten(rewrite: Part, common: dict[str, Any], direction: str) -> list[Fault]:
    """Translate the `replace` or `patch` section of an HTTPChaos into an http_modify fault."""
    changes: dict[str, Any] = {}
    rewrite.lose("requests are not sent elsewhere; the nearest is http_modify, upstream", "path", "method", "queries")
    if (code := _code(rewrite, direction)) is not None:
        changes["statusCode"] = code
    if "headers" in rewrite:
        if rewrite.path[-1] == "patch":
            rewrite.decide("headers of the same name are replaced, not added to", "headers")
        changes["setHeaders"] = _headers(rewrite)
    if isinstance(rewrite.peek("body"), dict):
        patch = rewrite.part("body")
        patch.only("type", "JSON", otherwise="a patch is JSON")
        body = patch.take("value")
        patch.leave_out("the whole body is replaced, not merged with that of the service")
    elif isinstance(body := rewrite.take("body"), str):
        try:
            body = base64.b64decode(body, validate=True).decode()
        except ValueError:  # This covers both invalid base64 and invalid UTF-8.
            rewrite.leave_out("the body is not base64-encoded text; it was copied unchanged")
    if body is not None:
        changes["body"] = body
    return [("http_modify", {**common, **changes, "direction": direction})] if changes else []


def _headers(source: Part) -> dict[str, str]:
    """Consume `headers`, which is a list of pairs or a mapping. Multiple values are joined with commas."""
    headers = source.take("headers") if isinstance(source.peek("headers"), list) else source.mapping("headers")
    pairs = headers.items() if isinstance(headers, Mapping) else headers or ()
    valid_pairs = [pair for pair in pairs if isinstance(pair, list | tuple) and len(pair) == 2]
    return {
        str(name): ", ".join(map(str, value)) if isinstance(value, list) else str(value) for name, value in valid_pairs
    }


def _dns(spec: Part, _: str) -> list[Fault]:
    """Translate a DNSChaos that fails every lookup. Any other is reported, because dns_failure would break more."""
    action = spec.choice("action", ("error", "random", "static"))
    patterns = spec.texts("patterns", "domainNamePatterns") or ["*"]
    if action != "error" or "*" not in patterns:
        spec.leave_out(
            "wrong addresses and errors for single names have no equivalent; "
            "the nearest is dns_failure, which makes every lookup fail"
        )
        return []
    spec.decide("lookups fail because the name server is unreachable, not with SERVFAIL", "action")
    return [("dns_failure", {"mode": "refused"})]


_NETWORK_ACTIONS: Final = ("netem", "delay", "loss", "duplicate", "corrupt", "reorder", "partition", "bandwidth")

IN_PODS: Final[dict[str, Callable[[Part, str], list[Fault]]]] = {
    "NetworkChaos": network,
    "PodChaos": _pods,
    "StressChaos": _stress,
    "HTTPChaos": _http,
    "DNSChaos": _dns,
}

_NEAREST: Final = {
    "TimeChaos": "clock_offset, which starts a command with another clock",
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
"""The closest raftchaos faults for the kinds that have no equivalent."""

KINDS: Final = (*IN_PODS, "PhysicalMachineChaos", *_NEAREST, "JVMChaos", "KernelChaos")
"""The kinds of resource that inject faults."""


def status_check_alone(source: Part) -> list[dict[str, Any]]:
    """Report the probe that a standalone StatusCheck would become. It has no faults, so it yields no document."""
    name, _ = named(source, "status-check")
    if probe := status_check(source.part("spec"), name):
        source.leave_out(
            f"a check is not an experiment; add this probe to the `steadyState` of one: {json.dumps(probe)}"
        )
    return []


def status_check(spec: Part, name: str) -> dict[str, Any] | None:
    """Translate a StatusCheck into a probe. Return None if it is not an HTTP check."""
    http = spec.part("http")
    if "url" not in http:
        spec.lose("only HTTP checks can be imported")
        return None
    criteria = http.part("criteria")
    parameters: dict[str, Any] = {"url": http.text("url"), "method": http.text("method", default="GET").upper()}
    if headers := _headers(http):
        parameters["headers"] = headers
    if body := http.take("body"):
        parameters["body"] = body
    code = criteria.text("statusCode", default="200")
    low, _, high = code.partition("-")
    if low.isdecimal() and high.isdecimal():
        expected_status: object = statuses(lambda status: int(low) <= status <= int(high))
    else:
        expected_status = int(code) if code.isdecimal() else code
    probe = {"name": name, "type": "http", "parameters": parameters, "expect": {"status": expected_status}}
    interval = spec.seconds("intervalSeconds") or 10
    optional_fields = {
        "timeoutSeconds": spec.seconds("timeoutSeconds"),
        "successThreshold": spec.number("successThreshold"),
    }
    spec.only("type", "HTTP", otherwise="only HTTP checks can be imported")
    spec.approximate("a probe runs as long as its phases last", "duration")
    spec.ignore(NeverMatters.HISTORY)
    runs_once = spec.choice("mode", ("Synchronous", "Continuous")) == "Synchronous"
    return {
        **probe,
        "intervalSeconds": interval,
        **patience(spec.number("failureThreshold") or 3, interval),
        **{name: value for name, value in optional_fields.items() if value},
        **({"during": ["before"]} if runs_once else {}),
    }
