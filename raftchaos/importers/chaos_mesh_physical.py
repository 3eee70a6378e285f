"""The translator for Chaos Mesh's PhysicalMachineChaos, whose machines correspond to raftchaos nodes.

The translators for pods also use this module's helpers for bandwidth limits, CPU and memory stressors, and netem's
`correlation` setting.

A *placement* is the set of step fields that select the targets, here `targetNodes`. A *quantity* says how many of the
matching targets are affected, as a `count` or a `percent`. Reading a field of a `SourceNode` *consumes* (removes) it.
"""

from __future__ import annotations

import signal
from collections.abc import Callable
from typing import Any, Final

from raftchaos.importers.builder import TranslatedFault, hosts_parameter, ports_parameter, slugify, take_direction
from raftchaos.importers.ignored_fields import IgnoredField
from raftchaos.importers.pods import split_host_port, take_quantity
from raftchaos.importers.source_document import SourceNode
from raftchaos.importers.units import parse_seconds, parse_tc_rate, tidy_number


def translate_physical_machine_chaos(spec: SourceNode) -> tuple[list[TranslatedFault], dict[str, Any]]:
    """Return the faults of a PhysicalMachineChaos, and the fields that select its nodes."""
    action = spec.text("action")
    spec.ignore(IgnoredField.CHAOS_MESH_INTERNALS)
    placement = _take_node_placement(spec)
    settings = spec.child(action)
    if action not in _ACTION_TRANSLATORS:
        family = action.partition("-")[0]
        alternative = _ALTERNATIVES.get(action) or _ALTERNATIVES.get(family, "partition, which cuts a machine off")
        settings.report_lost(f"{action} has no equivalent; the nearest is {alternative}")
        return [], placement
    settings.ignore(IgnoredField.CHAOS_MESH_INTERNALS)
    return _ACTION_TRANSLATORS[action](settings), placement


def _take_node_placement(spec: SourceNode) -> dict[str, Any]:
    selector = spec.child("selector")
    selector.report_approximated("nodes have no namespaces", "namespaces")
    # `take_quantity` follows the convention for pods, where an empty quantity means one target. In `targetNodes`, an
    # empty quantity means all targets. The next two lines convert between the conventions.
    quantity = take_quantity(spec, "all") or {"count": 1}
    quantity = {} if quantity == {"percent": 100} else quantity
    node_selection: dict[str, Any] = dict(quantity)
    if machines := selector.mapping("physicalMachines"):
        node_selection["names"] = [
            str(name)
            for machine_names in machines.values()
            if isinstance(machine_names, list)
            for name in machine_names
        ]
    elif labels := selector.mapping("labelSelectors"):
        node_selection["selector"] = {name: str(value) for name, value in labels.items()}
    if names_from_addresses := [slugify(split_host_port(address)[0]) for address in spec.texts("address")]:
        node_selection = {**quantity, "names": names_from_addresses}
        spec.note_omission(
            f"nodes are selected by name, not by address: check the names {', '.join(names_from_addresses)}"
        )
    return {"targetNodes": node_selection} if node_selection else {}


def report_queue_settings(limit: SourceNode) -> None:
    """Report the queue and burst settings of a bandwidth limit, which are not carried over."""
    limit.report_approximated(
        "only the rate is carried over, not the queue and the burst", "limit", "buffer", "peakrate", "minburst"
    )


def take_rate(limit: SourceNode) -> float:
    """Consume a bandwidth limit and return it in kilobytes (1000 bytes) per second.

    In Chaos Mesh, `bps` means bytes per second, and `kbps` means 1024 bytes per second.
    """
    report_queue_settings(limit)
    if str(limit.peek("rate")).lower().endswith("bit"):
        return max(1.0, parse_tc_rate(limit.text("rate")))
    bytes_per_second = limit.size("rate") or 0
    limit.note_approximation(
        f"`bps` means bytes per second in Chaos Mesh: {bytes_per_second:,} bytes per second", "rate"
    )
    return tidy_number(max(1.0, bytes_per_second / 1000))


def memory_pressure_parameters(memory: SourceNode) -> dict[str, Any]:
    """Return the parameters of the memory_pressure fault for a memory stressor.

    The amount of memory is given either in bytes or as a percentage of the memory limit.
    """
    memory.ignore(IgnoredField.MEMORY_WORKERS)
    if "size" in memory and not str(memory.peek("size")).endswith("%"):
        return {"bytes": memory.size("size") or 0}
    return {"percent": memory.number("size") or 100}


def report_correlation(settings: SourceNode) -> None:
    """Report that `correlation` is not carried over.

    In netem, this setting makes the effect on a packet depend on the effect on the previous packet. This function
    inspects `latency` and `jitter`, so call it before those fields are consumed.
    """
    if "latency" in settings and not parse_seconds(settings.peek("jitter")):
        settings.report_approximated("a correlation has no effect without jitter", "correlation")
    settings.expect_value(
        "correlation", 0, otherwise="`correlation` is not supported: packets are affected independently of each other"
    )


def translate_cpu_stressor(cpu: SourceNode) -> list[TranslatedFault]:
    """Translate a CPU stressor into a cpu_load fault. A load of 0 yields no fault."""
    workers = cpu.number("workers") or 1
    load = cpu.number("load")
    return [] if load == 0 else [("cpu_load", {"workers": workers, "percent": load or 100})]


def _take_packet_filter(settings: SourceNode) -> dict[str, Any]:
    """Consume the hosts, interface, protocol and ports that select the affected packets."""
    parameters = hosts_parameter([*settings.texts("hostname"), *settings.texts("ip-address")])
    for name, parameter_name in (("device", "interface"), ("ip-protocol", "protocol")):
        if (value := settings.text(name)) not in ("", "all"):
            parameters[parameter_name] = value
    for name, parameter_name in (("egress-port", "ports"), ("source-port", "localPorts")):
        if port_texts := settings.texts(name):
            parameters[parameter_name] = ports_parameter(port_texts)
    report_correlation(settings)
    return parameters


def _translate_delay(settings: SourceNode) -> list[TranslatedFault]:
    report_correlation(settings)
    durations = {"delayMs": settings.seconds("latency") or 0, "jitterMs": settings.seconds("jitter") or 0}
    return [
        (
            "network_delay",
            {**_take_packet_filter(settings), **{name: tidy_number(1000 * value) for name, value in durations.items()}},
        )
    ]


def _netem_percent_translator(name: str) -> Callable[[SourceNode], list[TranslatedFault]]:
    """Return a translator that stores an action's `percent` in the network_delay parameter `name`."""
    return lambda settings: [
        ("network_delay", {**_take_packet_filter(settings), "delayMs": 0, name: settings.number("percent")})
    ]


def _translate_partition(settings: SourceNode) -> list[TranslatedFault]:
    return [("partition", {**_take_packet_filter(settings), "direction": take_direction(settings)})]


def _translate_process(settings: SourceNode) -> list[TranslatedFault]:
    parameters: dict[str, Any] = {"name": settings.text("process")}
    signal_number = settings.number("signal")
    if parameters["name"].isdecimal():
        settings.report_lost("processes are selected by name, not by PID")
        return []
    if signal_number == signal.SIGSTOP:
        settings.report_approximated("the processes are resumed automatically; the command is not run", "recoverCmd")
        return [("process_pause", parameters)]
    if signal_number is not None and int(signal_number) in set(signal.Signals):
        parameters["signal"] = signal.Signals(int(signal_number)).name
    elif signal_number is not None:
        settings.note_omission(f"there is no signal {signal_number:g}; SIGKILL is used instead")
    settings.report_lost(
        "processes are not started again; the nearest is process_restart with a `command`", "recoverCmd"
    )
    return [("process_kill", parameters)]


def _translate_disk_fill(settings: SourceNode) -> list[TranslatedFault]:
    return [("disk_fill", {"path": _take_directory(settings), "bytes": settings.size("size") or 0})]


def _translate_disk_payload(settings: SourceNode) -> list[TranslatedFault]:
    settings.report_approximated("the size is ignored: the disk is kept busy for the whole step", "size")
    workers = settings.number("payload-process-num") or 1
    return [("disk_io_load", {"path": _take_directory(settings), "workers": workers})]


def _take_directory(settings: SourceNode) -> str:
    """Consume `path`, which names a file, and return the file's directory."""
    path = settings.text("path", default="/tmp")
    directory = path.rpartition("/")[0] or path
    if directory != path:
        settings.note_approximation(f"raftchaos creates its own file in {directory}", "path")
    return directory


_ACTION_TRANSLATORS: Final[dict[str, Callable[[SourceNode], list[TranslatedFault]]]] = {
    "stress-cpu": translate_cpu_stressor,
    "stress-mem": lambda settings: [("memory_pressure", memory_pressure_parameters(settings))],
    "disk-fill": _translate_disk_fill,
    "disk-read-payload": _translate_disk_payload,
    "disk-write-payload": _translate_disk_payload,
    "network-delay": _translate_delay,
    "network-loss": lambda settings: [
        (
            "packet_loss",
            {**_take_packet_filter(settings), "percent": settings.number("percent"), "direction": "outgoing"},
        )
    ],
    "network-corrupt": _netem_percent_translator("corruptPercent"),
    "network-duplicate": _netem_percent_translator("duplicatePercent"),
    "network-partition": _translate_partition,
    "network-bandwidth": lambda settings: [
        (
            "network_bandwidth",
            {**_take_packet_filter(settings), "kilobytesPerSecond": take_rate(settings), "direction": "outgoing"},
        ),
    ],
    "network-down": lambda settings: [("partition", _take_packet_filter(settings))],
    "process": _translate_process,
}

_ALTERNATIVES: Final = {
    "clock": "clock_offset, which starts a command with a shifted clock",
    "http": "a proxy of the node with faults such as latency or http_abort",
    "network": "`load`, which sends requests",
    "network-dns": "dns_failure, which makes every lookup fail",
    "redis": "a fault on a proxy to the server, such as connection_refused",
    "kafka": "a fault on a proxy to the brokers, such as kafka_error",
}
"""Alternatives to unsupported actions, keyed by the action or by its first word."""
