"""PhysicalMachineChaos of Chaos Mesh: the same on machines without Kubernetes, which are nodes here."""

from __future__ import annotations

import signal
from collections.abc import Callable, Mapping
from typing import Any, Final

from raftchaos.imports.experiment import Fault, direction, hosts, name_of, ports
from raftchaos.imports.foreign import Part
from raftchaos.imports.pods import address_of
from raftchaos.imports.units import size, whole


def on_machines(spec: Part) -> tuple[list[Fault], dict[str, Any]]:
    """The faults, and the fields that say on which nodes."""
    action = spec.text("action")
    spec.ignore("uid")
    where, said = _nodes(spec), spec.part(action)
    if action not in _ACTIONS:
        family = action.partition("-")[0]
        said.lose(
            f"{action} has no equivalent; the nearest is {_NEAREST.get(family, 'partition, which cuts a machine off')}"
        )
        return [], where
    return _ACTIONS[action](said), where


def _nodes(spec: Part) -> dict[str, Any]:
    selector = spec.part("selector")
    selector.ignore("namespaces")
    labels, machines = selector.take("labelSelectors"), selector.take("physicalMachines")
    mode, value = spec.text("mode", default="all"), spec.number("value")
    field = {"one": "count", "fixed": "count", "fixed-percent": "percent", "random-max-percent": "percent"}.get(mode)
    nodes: dict[str, Any] = {field: int(value or 1)} if field else {}
    if isinstance(labels, Mapping) and labels:
        nodes["selector"] = {str(name): str(wanted) for name, wanted in labels.items()}
    elif isinstance(machines, Mapping) and machines:
        nodes["names"] = [str(name) for found in machines.values() if isinstance(found, list) for name in found]
    if addresses := [name_of(address_of(said)[0]) for said in spec.texts("address")]:
        nodes = {**{name: many for name, many in nodes.items() if name == field}, "names": addresses}
        spec.leave_out(f"nodes are chosen by their names, not by addresses: is {', '.join(addresses)} right?")
    return {"targetNodes": nodes} if nodes else {}


def rate(part: Part) -> float:
    """Kilobytes a second; Chaos Mesh counts in bytes, whatever its `bps` looks like, and its kilo is 1024."""
    found = size(part.take("rate"), binary=True) or 0
    part.decide(f"`bps` are bytes a second there: {found:,} bytes a second", "rate")
    part.ignore("limit", "buffer", "peakrate", "minburst")
    return whole(max(1.0, found / 1000))


def held(memory: Part) -> dict[str, Any]:
    """The parameters of memory_pressure: bytes, or percent of the limit."""
    said = memory.text("size", default="100%")
    if said.endswith("%"):
        return {"percent": whole(float(said[:-1] or 100))}
    return {"bytes": size(said, binary=True) or 0}


def busy(cpu: Part) -> list[Fault]:
    """CPUs that are kept busy; a load of 0 is none."""
    workers, load = cpu.number("workers") or 1, cpu.number("load")
    return [] if load == 0 else [("cpu_load", {"workers": workers, "percent": load or 100})]


def _where(said: Part) -> dict[str, Any]:
    found = hosts([*said.texts("hostname"), *said.texts("ip-address")])
    for name, ours in (("device", "interface"), ("ip-protocol", "protocol")):
        if (value := said.text(name)) not in ("", "all"):
            found[ours] = value
    for name, ours in (("egress-port", "ports"), ("source-port", "localPorts")):
        if numbers := said.texts(name):
            found[ours] = ports(numbers)
    said.ignore("correlation", "accept-tcp-flags")
    return found


def _delay(said: Part) -> list[Fault]:
    times = {"delayMs": said.seconds("latency") or 0, "jitterMs": said.seconds("jitter") or 0}
    return [("network_delay", {**_where(said), **{name: whole(1000 * value) for name, value in times.items()}})]


def _share(name: str) -> Callable[[Part], list[Fault]]:
    return lambda said: [("network_delay", {**_where(said), "delayMs": 0, name: said.number("percent")})]


def _partition(said: Part) -> list[Fault]:
    return [("partition", {**_where(said), "direction": direction(said.text("direction"))})]


def _process(said: Part) -> list[Fault]:
    parameters: dict[str, Any] = {"name": said.text("process")}
    number = said.number("signal")
    if parameters["name"].isdecimal():
        said.lose("processes are selected by their names, not their numbers")
        return []
    if number == signal.SIGSTOP:
        said.ignore("recoverCmd")
        return [("process_pause", parameters)]
    if number is not None and int(number) in set(signal.Signals):
        parameters["signal"] = signal.Signals(int(number)).name
    if "recoverCmd" in said:
        said.lose("processes are not started again; the nearest is process_restart with a `command`", "recoverCmd")
    return [("process_kill", parameters)]


def _fill(said: Part) -> list[Fault]:
    said.ignore("fill-by-fallocate")
    return [("disk_fill", {"path": _folder(said), "bytes": size(said.take("size"), binary=True) or 0})]


def _load(said: Part) -> list[Fault]:
    said.ignore("size")
    workers = said.number("payload-process-num") or 1
    return [("disk_io_load", {"path": _folder(said), "workers": workers})]


def _folder(said: Part) -> str:
    path = said.text("path", default="/tmp")
    return path.rpartition("/")[0] or path


def _dns(said: Part) -> list[Fault]:
    said.ignore("dns-server")
    return [("dns_answer", {"names": said.text("dns-domain-name", default="*"), "addresses": said.text("dns-ip")})]


_ACTIONS: Final[dict[str, Callable[[Part], list[Fault]]]] = {
    "stress-cpu": busy,
    "stress-mem": lambda said: [("memory_pressure", held(said))],
    "disk-fill": _fill,
    "disk-read-payload": _load,
    "disk-write-payload": _load,
    "network-delay": _delay,
    "network-loss": lambda said: [("packet_loss", {**_where(said), "percent": said.number("percent")})],
    "network-corrupt": _share("corruptPercent"),
    "network-duplicate": _share("duplicatePercent"),
    "network-partition": _partition,
    "network-bandwidth": lambda said: [
        ("network_bandwidth", {**_where(said), "kilobytesPerSecond": rate(said)}),
    ],
    "network-down": lambda said: [("partition", _where(said))],
    "network-dns": _dns,
    "process": _process,
}

_NEAREST: Final = {
    "clock": "clock_offset, which starts a command with another clock",
    "http": "a proxy of the node with faults such as latency or http_abort",
    "network": "`load`, which sends requests",
    "redis": "a fault on a proxy to the server, such as connection_refused",
    "kafka": "a fault on a proxy to the brokers, such as kafka_error",
}
"""By the first word of an action."""
