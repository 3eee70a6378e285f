"""Resources of Chaos Mesh: what they do, for how long, and to which pods or machines."""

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
from raftchaos.imports.units import seconds as interval_of
from raftchaos.imports.units import whole


def translate(source: Part) -> list[dict[str, Any]]:
    """A resource of its own as an experiment of one step."""
    kind = source.text("kind")
    name, namespace = named(source, kind)
    experiment = Experiment(name)
    add(experiment, name, kind, source.part("spec"), namespace, 0.0, None)
    return experiment.documents(source)


def add(
    experiment: Experiment, name: str, kind: str, spec: Part, namespace: str, start: float, most: float | None
) -> float:
    """Adds what a resource does from `start` on, `most` seconds at the longest. Returns when it ends."""
    faults, where, told = effect(kind, spec, namespace)
    if "scheduler" in spec:
        experiment.repeat(spec.part("scheduler"), "cron")
    length = min(filter(None, (told, most)), default=0.0)
    if not length:
        length = DEFAULT_SECONDS
        if not all(type_ in ONCE for type_, _ in faults):
            spec.decide(f"lasts until it is deleted; here {DEFAULT_SECONDS:g} s")
    experiment.add(name, faults, start, length, where)
    return start + length


def effect(kind: str, spec: Part, namespace: str) -> tuple[list[Fault], dict[str, Any], float | None]:
    """What a resource does, where, and how many seconds; None: until it is deleted."""
    seconds = spec.seconds("duration", "duration_seconds")
    interval = short_interval(spec.peek("scheduler"), "cron")
    if kind == "PhysicalMachineChaos":
        faults, where = on_machines(spec)
    elif kind in IN_PODS:
        faults = IN_PODS[kind](spec, namespace)
        where = chosen(spec, namespace)
        if kind == "HTTPChaos":
            faults = on_port(faults, where)
    else:
        spec.lose(f"{kind} has no equivalent; the nearest is {_NEAREST.get(kind, 'a plug-in of your own (`custom`)')}")
        return [], {}, None
    if interval:
        spec.part("scheduler").take("cron")  # which is the interval
        return often(faults, interval, seconds or 0), where, None
    return faults, where, seconds


def short_interval(said: object, name: str) -> float:
    """The seconds of `@every 15s`, which no schedule says; 0 if it is longer, or no interval."""
    line = said.get(name) if isinstance(said, Mapping) else None
    found = interval_of(line) if isinstance(line, str) and line.strip().startswith("@every") else None
    return found if found and found < 60 else 0


def network(spec: Part, namespace: str) -> list[Fault]:
    """NetworkChaos."""
    answers = spec.peek("direction") in ("from", "both")
    ends = other_ends(spec, namespace)
    spec.only("scope", "pod", otherwise="only the traffic of the pods; that of whole nodes is done to `targetNodes`")
    done = _network(spec)
    if answers and any(type_ == "network_delay" for type_, _ in done):
        spec.leave_out("network_delay touches packets that leave a pod, not those that arrive")
    return [(type_, {**end, **parameters}) for end in ends for type_, parameters in done]


def _network(spec: Part) -> list[Fault]:
    """What is done, wherever the other end is."""
    way = direction(spec, "to")
    device = spec.text("device")
    where = {"interface": device} if device else {}
    faults: list[Fault] = []
    action = spec.choice("action", _NETWORK_ACTIONS)
    if action == "bandwidth":
        return [("network_bandwidth", {**where, "kilobytesPerSecond": rate(spec.part(action)), "direction": way})]
    if action == "partition":
        share = spec.part("partition").number("dropPercent")
        if share is not None and share < 100:
            return [("packet_loss", {**where, "percent": share, "direction": way})]
        type_ = "packet_reject" if spec.choice("partitionBehavior", ("drop", "reject")) == "reject" else "partition"
        return [(type_, {**where, "direction": way})]
    delay = network_delay(spec)
    if delay:
        faults.append(("network_delay", {**where, **delay}))
    loss = spec.part("loss")
    if "loss" in loss:
        faults.append(("packet_loss", {**where, "percent": loss.number("loss"), "direction": way}))
    if "rate" in (limit := spec.part("rate")):
        faults.append(("network_bandwidth", {**where, "kilobytesPerSecond": rate(limit), "direction": way}))
    independent(loss)
    return faults


def network_delay(spec: Part) -> dict[str, Any]:
    """The parameters of network_delay for all that netem does to packets but dropping them."""
    delay = spec.part("delay")
    found = dict[str, Any]()
    independent(delay)
    if "latency" in delay:
        found["delayMs"] = whole(1000 * (delay.seconds("latency") or 0))
        if jitter := delay.seconds("jitter"):
            found["jitterMs"] = whole(1000 * jitter)
    reorder = delay.part("reorder") if "reorder" in delay else spec.part("reorder")
    for part, name in ((spec.part("duplicate"), "duplicate"), (spec.part("corrupt"), "corrupt"), (reorder, "reorder")):
        if name in part:
            found[f"{name}Percent"] = part.number(name)
        part.only("gap", 0, otherwise="any packet may be reordered, without a gap")
        independent(part)
    return {"delayMs": 0, **found} if found else {}


def _pods(spec: Part, _: str) -> list[Fault]:
    action = spec.choice("action", ("pod-kill", "pod-failure", "container-kill"))
    if action == "pod-kill":
        return [("pod_kill", {"graceSeconds": spec.number("gracePeriod") or 0})]
    spec.only("gracePeriod", 0, otherwise="only pod-kill has a grace period, there and here")
    return [("pod_failure" if action == "pod-failure" else "process_kill", {})] if action else []


def _stress(spec: Part, _: str) -> list[Fault]:
    if free := spec.text("stressngStressors"):  # takes the place of the others
        spec.approximate("`stressngStressors` takes its place, there and here", "stressors")
        return _stress_ng(spec, free)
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
    if share := spec.number("percent", "percentage"):  # which others think of, too
        common["probability"] = share / 100
    faults: list[Fault] = []
    if spec.flag("abort"):
        faults.append(("http_abort", common))
        if direction == "upstream":
            spec.decide("the service gets the request, and the connection breaks in its answer", "abort")
    if delay := spec.seconds("delay"):
        faults.append(("latency", {**common, "latencyMs": whole(1000 * delay), "direction": direction}))
    for part in (spec.part("replace"), spec.part("patch")):
        faults += _rewritten(part, common, direction)
    spec.lose("requests are chosen by their own headers or by the status of the answer", "response_headers")
    spec.lose("only a proxy that ends TLS can do this: `raftchaos proxy add`", "tls")
    return faults


def _code(part: Part, direction: str) -> float | None:
    if direction == "upstream":
        part.approximate("a request has no status, there or here", "code")
    return part.number("code")


def _rewritten(part: Part, common: dict[str, Any], direction: str) -> list[Fault]:
    change: dict[str, Any] = {}
    part.lose("requests are not sent elsewhere; the nearest is http_modify, upstream", "path", "method", "queries")
    if (code := _code(part, direction)) is not None:
        change["statusCode"] = code
    if "headers" in part:
        if part.path[-1] == "patch":
            part.decide("headers of the same name are replaced, not added to", "headers")
        change["setHeaders"] = _headers(part)
    if isinstance(part.peek("body"), dict):
        patch = part.part("body")
        patch.only("type", "JSON", otherwise="a patch is JSON")
        body = patch.take("value")
        patch.leave_out("the whole body is replaced, not merged with that of the service")
    elif isinstance(body := part.take("body"), str):
        try:
            body = base64.b64decode(body, validate=True).decode()
        except ValueError:  # also of base64 itself
            part.leave_out("the body is no text in base64; it was taken as it stands")
    if body is not None:
        change["body"] = body
    return [("http_modify", {**common, **change, "direction": direction})] if change else []


def _headers(part: Part) -> dict[str, str]:
    """Headers by name, from a mapping, whose values may be lists, or from pairs."""
    said = part.take("headers") if isinstance(part.peek("headers"), list) else part.mapping("headers")
    pairs = said.items() if isinstance(said, Mapping) else said or ()
    found = [pair for pair in pairs if isinstance(pair, list | tuple) and len(pair) == 2]
    return {str(name): ", ".join(map(str, value)) if isinstance(value, list) else str(value) for name, value in found}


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

KINDS: Final = (*IN_PODS, "PhysicalMachineChaos", *_NEAREST, "JVMChaos", "KernelChaos")
"""The kinds that break something."""


def status_check_alone(source: Part) -> list[dict[str, Any]]:
    """A StatusCheck of its own does nothing: it is told as the probe that it would be."""
    name, _ = named(source, "status-check")
    if found := status_check(source.part("spec"), name):
        source.leave_out(f"a check is no experiment; a probe for `steadyState` of one: {json.dumps(found)}")
    return []


def status_check(spec: Part, name: str) -> dict[str, Any] | None:
    """A StatusCheck as a probe."""
    http = spec.part("http")
    if "url" not in http:
        spec.lose("only checks by HTTP can be asked here")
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
        wanted: object = statuses(lambda one: int(low) <= one <= int(high))
    else:
        wanted = int(code) if code.isdecimal() else code
    probe = {"name": name, "type": "http", "parameters": parameters, "expect": {"status": wanted}}
    interval = spec.seconds("intervalSeconds") or 10
    times = {"timeoutSeconds": spec.seconds("timeoutSeconds"), "successThreshold": spec.number("successThreshold")}
    spec.only("type", "HTTP", otherwise="only checks by HTTP can be asked here")
    spec.approximate("a probe is asked as long as its phases last", "duration")
    spec.ignore(NeverMatters.HISTORY)
    once = spec.choice("mode", ("Synchronous", "Continuous")) == "Synchronous"
    return {
        **probe,
        "intervalSeconds": interval,
        **patience(spec.number("failureThreshold") or 3, interval),
        **{name: value for name, value in times.items() if value},
        **({"during": ["before"]} if once else {}),
    }
