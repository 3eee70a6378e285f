"""The translator for Chaos Mesh's PhysicalMachineChaos, whose machines correspond to raftchaos nodes.

The helpers for rates, stressors and packet correlation also serve the resources that target pods.
"""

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
    """Return the faults of a PhysicalMachineChaos, and the fields that select its nodes."""
    action = spec.text("action")
    spec.ignore(NeverMatters.MESH_MACHINE)
    placement = _nodes(spec)
    settings = spec.part(action)
    if action not in _ACTIONS:
        family = action.partition("-")[0]
        nearest = _NEAREST.get(action) or _NEAREST.get(family, "partition, which cuts a machine off")
        settings.lose(f"{action} has no equivalent; the nearest is {nearest}")
        return [], placement
    settings.ignore(NeverMatters.MESH_MACHINE)
    return _ACTIONS[action](settings), placement


def _nodes(spec: Part) -> dict[str, Any]:
    selector = spec.part("selector")
    selector.approximate("nodes have no namespaces", "namespaces")
    quantity = how_many(spec, "all") or {"count": 1}
    quantity = {} if quantity == {"percent": 100} else quantity
    nodes: dict[str, Any] = dict(quantity)
    if machines := selector.mapping("physicalMachines"):
        nodes["names"] = [
            str(name)
            for machine_names in machines.values()
            if isinstance(machine_names, list)
            for name in machine_names
        ]
    elif labels := selector.mapping("labelSelectors"):
        nodes["selector"] = {name: str(value) for name, value in labels.items()}
    if addresses := [name_of(address_of(address)[0]) for address in spec.texts("address")]:
        nodes = {**quantity, "names": addresses}
        spec.leave_out(f"nodes are chosen by their names, not by addresses: is {', '.join(addresses)} right?")
    return {"targetNodes": nodes} if nodes else {}


def queue(limit: Part) -> None:
    """Report the queue and burst settings of a bandwidth limit, which are not carried over."""
    limit.approximate(
        "only the rate is carried over, not the queue and the burst", "limit", "buffer", "peakrate", "minburst"
    )


def rate(limit: Part) -> float:
    """Consume a bandwidth limit and return it in kilobytes per second.

    In Chaos Mesh, `bps` means bytes per second, and a kilobyte is 1024 bytes.
    """
    queue(limit)
    if str(limit.peek("rate")).lower().endswith("bit"):
        return max(1.0, bandwidth(limit.text("rate")))
    bytes_per_second = limit.size("rate") or 0
    limit.decide(f"`bps` means bytes per second in Chaos Mesh: {bytes_per_second:,} bytes per second", "rate")
    return whole(max(1.0, bytes_per_second / 1000))


def held(memory: Part) -> dict[str, Any]:
    """Return the parameters of memory_pressure for a memory stressor: bytes, or a percentage of the limit."""
    memory.ignore(NeverMatters.MESH_MEMORY)
    if "size" in memory and not str(memory.peek("size")).endswith("%"):
        return {"bytes": memory.size("size") or 0}
    return {"percent": memory.number("size") or 100}


def independent(settings: Part) -> None:
    """Report a `correlation` between packets. Call this before `latency` and `jitter` are consumed."""
    if "latency" in settings and not seconds(settings.peek("jitter")):
        settings.approximate("without jitter a correlation changes nothing", "correlation")
    settings.only("correlation", 0, otherwise="packets are affected independently of each other, without `correlation`")


def busy(cpu: Part) -> list[Fault]:
    """Translate a CPU stressor into a cpu_load fault. A load of 0 yields no fault."""
    workers = cpu.number("workers") or 1
    load = cpu.number("load")
    return [] if load == 0 else [("cpu_load", {"workers": workers, "percent": load or 100})]


def _where(settings: Part) -> dict[str, Any]:
    """Consume the hosts, interface, protocol and ports that select the affected packets."""
    parameters = hosts([*settings.texts("hostname"), *settings.texts("ip-address")])
    for name, parameter_name in (("device", "interface"), ("ip-protocol", "protocol")):
        if (value := settings.text(name)) not in ("", "all"):
            parameters[parameter_name] = value
    for name, parameter_name in (("egress-port", "ports"), ("source-port", "localPorts")):
        if numbers := settings.texts(name):
            parameters[parameter_name] = ports(numbers)
    independent(settings)
    return parameters


def _delay(settings: Part) -> list[Fault]:
    independent(settings)
    durations = {"delayMs": settings.seconds("latency") or 0, "jitterMs": settings.seconds("jitter") or 0}
    return [("network_delay", {**_where(settings), **{name: whole(1000 * value) for name, value in durations.items()}})]


def _share(name: str) -> Callable[[Part], list[Fault]]:
    """Return a translator that stores an action's `percent` in the network_delay parameter `name`."""
    return lambda settings: [("network_delay", {**_where(settings), "delayMs": 0, name: settings.number("percent")})]


def _partition(settings: Part) -> list[Fault]:
    return [("partition", {**_where(settings), "direction": direction(settings)})]


def _process(settings: Part) -> list[Fault]:
    parameters: dict[str, Any] = {"name": settings.text("process")}
    signal_number = settings.number("signal")
    if parameters["name"].isdecimal():
        settings.lose("processes are selected by their names, not their numbers")
        return []
    if signal_number == signal.SIGSTOP:
        settings.approximate("the processes continue afterwards; no command is run", "recoverCmd")
        return [("process_pause", parameters)]
    if signal_number is not None and int(signal_number) in set(signal.Signals):
        parameters["signal"] = signal.Signals(int(signal_number)).name
    elif signal_number is not None:
        settings.leave_out(f"there is no signal {signal_number:g}; here it is SIGKILL")
    settings.lose("processes are not started again; the nearest is process_restart with a `command`", "recoverCmd")
    return [("process_kill", parameters)]


def _fill(settings: Part) -> list[Fault]:
    return [("disk_fill", {"path": _folder(settings), "bytes": settings.size("size") or 0})]


def _load(settings: Part) -> list[Fault]:
    settings.approximate("the disk is busy for the whole step, not for this many bytes", "size")
    workers = settings.number("payload-process-num") or 1
    return [("disk_io_load", {"path": _folder(settings), "workers": workers})]


def _folder(settings: Part) -> str:
    path = settings.text("path", default="/tmp")
    directory = path.rpartition("/")[0] or path
    if directory != path:
        settings.decide(f"a file of its own is used, in {directory}", "path")
    return directory


_ACTIONS: Final[dict[str, Callable[[Part], list[Fault]]]] = {
    "stress-cpu": busy,
    "stress-mem": lambda settings: [("memory_pressure", held(settings))],
    "disk-fill": _fill,
    "disk-read-payload": _load,
    "disk-write-payload": _load,
    "network-delay": _delay,
    "network-loss": lambda settings: [
        ("packet_loss", {**_where(settings), "percent": settings.number("percent"), "direction": "outgoing"})
    ],
    "network-corrupt": _share("corruptPercent"),
    "network-duplicate": _share("duplicatePercent"),
    "network-partition": _partition,
    "network-bandwidth": lambda settings: [
        ("network_bandwidth", {**_where(settings), "kilobytesPerSecond": rate(settings), "direction": "outgoing"}),
    ],
    "network-down": lambda settings: [("partition", _where(settings))],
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
