"""What the experiments of Litmus do, by their settings. Without a setting they have the value of Litmus' hub."""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from typing import Any, Final

from raftchaos.imports.experiment import DEFAULT_SECONDS, Fault, hosts, ports
from raftchaos.imports.foreign import Part
from raftchaos.imports.units import bandwidth, whole

Make = Callable[[Part, float], list[Fault]]
"""Gets the settings, and how many seconds the experiment lasts."""

_MEBIBYTE: Final = 1024 * 1024
_SECONDS: Final = {
    "pod-delete": 15,
    "pod-kill": 15,
    "container-kill": 20,
    "node-memory-hog": 120,
    "node-io-stress": 120,
}


def usual_seconds(name: str) -> float:
    """How long an experiment lasts without TOTAL_CHAOS_DURATION."""
    return _SECONDS.get(name, DEFAULT_SECONDS)


def nearest(name: str) -> str:
    """What comes nearest to an experiment that has no equivalent."""
    return next((found for word, found in _NEAREST.items() if word in name), "a plug-in of your own (`custom`)")


def _number(said: Part, default: float, *names: str) -> float:
    found = said.number(*names)
    return default if found is None else found


def _json(said: Part, name: str) -> dict[str, str]:
    """A setting that is a JSON object; one that is not stays to be reported."""
    try:
        found = dict(json.loads(str(said.peek(name))))
    except (ValueError, TypeError):
        return {}
    said.take(name)
    return {str(key): str(value) for key, value in found.items()}


def _network(said: Part) -> dict[str, Any]:
    found = hosts([*said.texts("DESTINATION_IPS"), *said.texts("DESTINATION_HOSTS")])
    for name, ours in (("DESTINATION_PORTS", "ports"), ("SOURCE_PORTS", "localPorts")):
        if numbers := said.texts(name):
            found[ours] = ports(numbers)
    if (interface := said.text("NETWORK_INTERFACE", default="eth0")) != "eth0":  # the only one of most pods
        found["interface"] = interface
    return found


def _delay(said: Part, _: float) -> list[Fault]:
    delay = {
        "delayMs": _number(said, 2000, "NETWORK_LATENCY"),
        "jitterMs": _number(said, 0, "JITTER", "NETWORK_JITTER"),
    }
    return [("network_delay", {**_network(said), **delay})]


def _loss(said: Part, _: float) -> list[Fault]:
    share = _number(said, 100, "NETWORK_PACKET_LOSS_PERCENTAGE")
    return [("packet_loss", {**_network(said), "percent": share, "direction": "outgoing"})]


def _share(ours: str, theirs: str) -> Make:
    return lambda said, _: [("network_delay", {**_network(said), "delayMs": 0, ours: _number(said, 100, theirs)})]


def _cut(said: Part, _: float) -> list[Fault]:
    ways = {"ingress": "incoming", "egress": "outgoing", "all": "both"}
    return [("partition", {**_network(said), "direction": ways[said.choice("POLICY_TYPES", ways, "all")]})]


def _limited(said: Part, _: float) -> list[Fault]:
    said.approximate(
        "only the rate is carried over, not the queue and the burst", "BURST", "LIMIT", "PEAK_RATE", "MIN_BURST"
    )
    rate = bandwidth(said.text("NETWORK_BANDWIDTH", default="1mbit"))
    return [("network_bandwidth", {**_network(said), "kilobytesPerSecond": rate, "direction": "outgoing"})]


def _http(type_: str, make: Callable[[Part], dict[str, Any]]) -> Make:
    def made(said: Part, _: float) -> list[Fault]:
        port, share = int(_number(said, 80, "TARGET_SERVICE_PORT")), _number(said, 100, "TOXICITY") / 100
        said.only("NETWORK_INTERFACE", "eth0", otherwise="requests through all interfaces are touched")
        return [(type_, {"port": port, **make(said), **({"probability": share} if share < 1 else {})})]

    return made


def _headers(said: Part) -> dict[str, Any]:
    direction = "upstream" if said.choice("HEADER_MODE", ("request", "response")) == "request" else "downstream"
    return {"setHeaders": _json(said, "HEADERS_MAP"), "direction": direction}


def _status(said: Part) -> dict[str, Any]:
    codes = [int(code) if code.isdecimal() else code for code in said.texts("STATUS_CODE")]
    said.decide("the service does not get these requests; there it does, and its answer is changed", "STATUS_CODE")
    if not codes:
        said.decide("without STATUS_CODE it is drawn there; here it is 500")
    found: dict[str, Any] = {"statusCodes": codes} if codes[1:] else {"statusCode": (codes or [500])[0]}
    said.only("MODIFY_RESPONSE_BODY", True, otherwise="the body of the service is not kept; http_modify keeps it")
    if body := said.text("RESPONSE_BODY"):
        found |= {"body": body, "contentType": said.text("CONTENT_TYPE", default="text/plain")}
    said.approximate("without RESPONSE_BODY the body is that of http_error", "CONTENT_TYPE")
    return found


def _body(said: Part) -> dict[str, Any]:
    headers = {"Content-Type": said.text("CONTENT_TYPE", default="text/plain")}
    return {"body": said.text("RESPONSE_BODY"), "setHeaders": headers}


def _dns(said: Part, _: float) -> list[Fault]:
    names = re.findall(r"[\w.-]+", said.text("TARGET_HOSTNAMES"))  # a list in JSON, or with commas
    if said.choice("MATCH_SCHEME", ("exact", "substring")) == "substring" and names:
        said.leave_out(f"MATCH_SCHEME: names are whole: {', '.join(names)}, and all below them")
        names += [f"*.{name}" for name in names]
    return [("dns_answer", {"names": names or ["*"], "error": "nxdomain"})]


def _spoofed(said: Part, _: float) -> list[Fault]:
    return [("dns_answer", {"names": name, "addresses": there}) for name, there in _json(said, "SPOOF_MAP").items()]


def _memory(usual: dict[str, Any]) -> Make:
    def made(said: Part, _: float) -> list[Fault]:
        said.only("NUMBER_OF_WORKERS", 1, otherwise="the memory is held once, not by each of several workers")
        if share := said.number("MEMORY_CONSUMPTION_PERCENTAGE", "MEMORY_PERCENTAGE"):
            return [("memory_pressure", {"percent": share})]
        megabytes = said.number("MEMORY_CONSUMPTION", "MEMORY_CONSUMPTION_MEBIBYTES")
        return [("memory_pressure", {"bytes": int(megabytes * _MEBIBYTE)} if megabytes else dict(usual))]

    return made


def _cpu(usual: int) -> Make:
    """`usual`: the workers without a setting; 0 is one for each CPU."""

    def made(said: Part, _: float) -> list[Fault]:
        workers = _number(said, usual, "CPU_CORES", "CPU_CORE", "NODE_CPU_CORE")
        said.only("CHAOS_INJECT_COMMAND", "md5sum /dev/zero", otherwise="no command is run in the pods")
        parameters = {"workers": workers, "percent": said.number("CPU_LOAD")}
        return [("cpu_load", {name: value for name, value in parameters.items() if value})]

    return made


def _fill(said: Part, _: float) -> list[Fault]:
    if much := said.number("EPHEMERAL_STORAGE_MEBIBYTES"):
        said.approximate("EPHEMERAL_STORAGE_MEBIBYTES takes its place", "FILL_PERCENTAGE")
        return [("disk_fill", {"path": "/tmp", "bytes": int(much * _MEBIBYTE)})]
    said.decide("of the whole volume here; there of the pod's limit for ephemeral storage", "FILL_PERCENTAGE")
    return [("disk_fill", {"path": "/tmp", "percent": _number(said, 80, "FILL_PERCENTAGE")})]


def _io(said: Part, _: float) -> list[Fault]:
    sizes = "FILESYSTEM_UTILIZATION_PERCENTAGE", "FILESYSTEM_UTILIZATION_BYTES"
    said.approximate("the disk is kept busy, not filled; disk_fill does that", *sizes)
    path = said.text("VOLUME_MOUNT_PATH", default="/tmp")
    return [("disk_io_load", {"path": path, "workers": _number(said, 4, "NUMBER_OF_WORKERS")})]


def _repeated(said: Part, usual: float, lasts: float) -> dict[str, Any]:
    interval = said.seconds("CHAOS_INTERVAL") or usual
    return {"every": {"seconds": whole(interval)}} if interval < lasts else {}


def _delete(said: Part, lasts: float) -> list[Fault]:
    forced = {"graceSeconds": 0} if said.flag("FORCE", default=True) else {}
    return [("pod_kill", {**forced, **_repeated(said, 5, lasts)})]


def _kill(said: Part, lasts: float) -> list[Fault]:
    signal = {"signal": name} if (name := said.text("SIGNAL")) else {}
    return [("process_kill", {**_repeated(said, 10, lasts), **signal})]


def _broker(said: Part, lasts: float) -> list[Fault]:
    """Deletes a broker of Kafka, which settings of its own name."""
    for theirs, usual in (
        ("KAFKA_NAMESPACE", "APP_NAMESPACE"),
        ("KAFKA_LABEL", "APP_LABEL"),
        ("KAFKA_BROKER", "TARGET_PODS"),
    ):
        if theirs in said:
            said.put(usual, said.take(theirs))
    said.only(
        "KAFKA_LIVENESS_STREAM",
        "disable",
        "disabled",
        otherwise="no messages are sent: write a probe into `steadyState`",
    )
    return _delete(said, lasts)


EXPERIMENTS: Final[dict[str, Make]] = {
    "pod-delete": _delete, "pod-kill": _delete, "kafka-broker-pod-failure": _broker,
    "container-kill": _kill,
    "pod-autoscaler": lambda said, _: [("scale", {"replicas": _number(said, 5, "REPLICA_COUNT")})],
    "pod-network-latency": _delay,
    "pod-network-loss": _loss,
    "pod-network-corruption": _share("corruptPercent", "NETWORK_PACKET_CORRUPTION_PERCENTAGE"),
    "pod-network-duplication": _share("duplicatePercent", "NETWORK_PACKET_DUPLICATION_PERCENTAGE"),
    "pod-network-partition": _cut,
    "pod-network-rate-limit": _limited,
    "pod-dns-spoof": _spoofed,
    "pod-dns-error": _dns,
    "pod-cpu-hog": _cpu(1), "pod-cpu-hog-exec": _cpu(1), "node-cpu-hog": _cpu(0),
    "pod-memory-hog": _memory({"bytes": 500 * _MEBIBYTE}), "pod-memory-hog-exec": _memory({"bytes": 500 * _MEBIBYTE}),
    "node-memory-hog": _memory({"percent": 30}),
    "pod-io-stress": _io, "node-io-stress": _io,
    "disk-fill": _fill,
    "pod-http-latency": _http("latency", lambda said: {"latencyMs": _number(said, 2000, "LATENCY")}),
    "pod-http-status-code": _http("http_error", _status),
    "pod-http-reset-peer": _http("reset_peer", lambda said: {"afterMs": _number(said, 0, "RESET_TIMEOUT")}),
    "pod-http-modify-body": _http("http_modify", _body),
    "pod-http-modify-header": _http("http_modify", _headers),
    "node-drain": lambda _, __: [("node_drain", {})],
}  # fmt: skip
"""By name."""

_NEAREST: Final = {
    "node-taint": "node_drain",
    "kubelet": "process_pause of `kubelet` on a node",
    "docker": "process_pause of `dockerd` on a node",
    "node-": "partition, which cuts a node off",
    "ec2": "partition, which cuts a machine off",
    "instance": "partition, which cuts a machine off",
    "gcp": "partition, which cuts a machine off",
    "azure": "partition, which cuts a machine off",
    "ebs": "disk_throttle, which makes a disk slow",
    "disk": "disk_fill, or disk_throttle, which makes a disk slow",
    "load": "`load`, which sends requests",
    "dns": "dns_answer, which gives other addresses",
    "spring": "latency or http_error on the port of the pods",
}
"""By a part of the name of an experiment."""
