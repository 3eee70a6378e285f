"""PhysicalMachineChaos of Chaos Mesh: the same on machines without Kubernetes, which are nodes here."""

from __future__ import annotations

import signal
from collections.abc import Callable
from typing import Any, Final

from raftchaos.imports.experiment import Fault, direction, hosts, name_of, ports
from raftchaos.imports.foreign import Part
from raftchaos.imports.never_matters import NeverMatters
from raftchaos.imports.pods import address_of, how_many
from raftchaos.imports.units import bandwidth, seconds, whole


def on_machines(spec: Part) -> tuple[list[Fault], dict[str, Any]]:
    """The faults, and the fields that say on which nodes."""
    action = spec.text("action")
    spec.ignore(NeverMatters.MESH_MACHINE)
    where = _nodes(spec)
    said = spec.part(action)
    if action not in _ACTIONS:
        family = action.partition("-")[0]
        nearest = _NEAREST.get(action) or _NEAREST.get(family, "partition, which cuts a machine off")
        said.lose(f"{action} has no equivalent; the nearest is {nearest}")
        return [], where
    said.ignore(NeverMatters.MESH_MACHINE)
    return _ACTIONS[action](said), where


def _nodes(spec: Part) -> dict[str, Any]:
    selector = spec.part("selector")
    selector.approximate("nodes have no namespaces", "namespaces")
    many = how_many(spec, "all") or {"count": 1}
    many = {} if many == {"percent": 100} else many
    nodes: dict[str, Any] = dict(many)
    if machines := selector.mapping("physicalMachines"):
        nodes["names"] = [str(name) for found in machines.values() if isinstance(found, list) for name in found]
    elif labels := selector.mapping("labelSelectors"):
        nodes["selector"] = {name: str(wanted) for name, wanted in labels.items()}
    if addresses := [name_of(address_of(said)[0]) for said in spec.texts("address")]:
        nodes = {**many, "names": addresses}
        spec.leave_out(f"nodes are chosen by their names, not by addresses: is {', '.join(addresses)} right?")
    return {"targetNodes": nodes} if nodes else {}


def queue(part: Part) -> None:
    """Reports the fields of a limit of bandwidth beside its rate."""
    part.approximate(
        "only the rate is carried over, not the queue and the burst", "limit", "buffer", "peakrate", "minburst"
    )


def rate(part: Part) -> float:
    """Kilobytes a second; Chaos Mesh counts in bytes, whatever its `bps` looks like, and its kilo is 1024."""
    queue(part)
    if str(part.peek("rate")).lower().endswith("bit"):
        return max(1.0, bandwidth(part.text("rate")))
    found = part.size("rate") or 0
    part.decide(f"`bps` are bytes a second there: {found:,} bytes a second", "rate")
    return whole(max(1.0, found / 1000))


def held(memory: Part) -> dict[str, Any]:
    """The parameters of memory_pressure: bytes, or percent of the limit."""
    memory.ignore(NeverMatters.MESH_MEMORY)
    if "size" in memory and not str(memory.peek("size")).endswith("%"):
        return {"bytes": memory.size("size") or 0}
    return {"percent": memory.number("size") or 100}


def independent(part: Part) -> None:
    """Reports a correlation between packets, before the other fields are taken."""
    if "latency" in part and not seconds(part.peek("jitter")):
        part.approximate("without jitter a correlation changes nothing", "correlation")
    part.only("correlation", 0, otherwise="packets are touched independently of each other, without `correlation`")


def busy(cpu: Part) -> list[Fault]:
    """CPUs that are kept busy; a load of 0 is none."""
    workers = cpu.number("workers") or 1
    load = cpu.number("load")
    return [] if load == 0 else [("cpu_load", {"workers": workers, "percent": load or 100})]


def _where(said: Part) -> dict[str, Any]:
    found = hosts([*said.texts("hostname"), *said.texts("ip-address")])
    for name, ours in (("device", "interface"), ("ip-protocol", "protocol")):
        if (value := said.text(name)) not in ("", "all"):
            found[ours] = value
    for name, ours in (("egress-port", "ports"), ("source-port", "localPorts")):
        if numbers := said.texts(name):
            found[ours] = ports(numbers)
    independent(said)
    return found


def _delay(said: Part) -> list[Fault]:
    independent(said)
    times = {"delayMs": said.seconds("latency") or 0, "jitterMs": said.seconds("jitter") or 0}
    return [("network_delay", {**_where(said), **{name: whole(1000 * value) for name, value in times.items()}})]


def _share(name: str) -> Callable[[Part], list[Fault]]:
    return lambda said: [("network_delay", {**_where(said), "delayMs": 0, name: said.number("percent")})]


def _partition(said: Part) -> list[Fault]:
    return [("partition", {**_where(said), "direction": direction(said)})]


def _process(said: Part) -> list[Fault]:
    parameters: dict[str, Any] = {"name": said.text("process")}
    number = said.number("signal")
    if parameters["name"].isdecimal():
        said.lose("processes are selected by their names, not their numbers")
        return []
    if number == signal.SIGSTOP:
        said.approximate("the processes continue afterwards; no command is run", "recoverCmd")
        return [("process_pause", parameters)]
    if number is not None and int(number) in set(signal.Signals):
        parameters["signal"] = signal.Signals(int(number)).name
    elif number is not None:
        said.leave_out(f"there is no signal {number:g}; here it is SIGKILL")
    said.lose("processes are not started again; the nearest is process_restart with a `command`", "recoverCmd")
    return [("process_kill", parameters)]


def _fill(said: Part) -> list[Fault]:
    return [("disk_fill", {"path": _folder(said), "bytes": said.size("size") or 0})]


def _load(said: Part) -> list[Fault]:
    said.approximate("the disk is busy for the whole step, not for this many bytes", "size")
    workers = said.number("payload-process-num") or 1
    return [("disk_io_load", {"path": _folder(said), "workers": workers})]


def _folder(said: Part) -> str:
    path = said.text("path", default="/tmp")
    folder = path.rpartition("/")[0] or path
    if folder != path:
        said.decide(f"a file of its own is used, in {folder}", "path")
    return folder


_ACTIONS: Final[dict[str, Callable[[Part], list[Fault]]]] = {
    "stress-cpu": busy,
    "stress-mem": lambda said: [("memory_pressure", held(said))],
    "disk-fill": _fill,
    "disk-read-payload": _load,
    "disk-write-payload": _load,
    "network-delay": _delay,
    "network-loss": lambda said: [
        ("packet_loss", {**_where(said), "percent": said.number("percent"), "direction": "outgoing"})
    ],
    "network-corrupt": _share("corruptPercent"),
    "network-duplicate": _share("duplicatePercent"),
    "network-partition": _partition,
    "network-bandwidth": lambda said: [
        ("network_bandwidth", {**_where(said), "kilobytesPerSecond": rate(said), "direction": "outgoing"}),
    ],
    "network-down": lambda said: [("partition", _where(said))],
    "process": _process,
}

_NEAREST: Final = {
    "clock": "clock_offset, which starts a command with another clock",
    "http": "a proxy of the node with faults such as latency or http_abort",
    "network": "`load`, which sends requests",
    "network-dns": "dns_failure, which makes every lookup fail",
    "redis": "a fault on a proxy to the server, such as connection_refused",
    "kafka": "a fault on a proxy to the brokers, such as kafka_error",
}
"""Alternatives to unsupported actions, keyed by the action or by its first word."""
