"""The words for the traffic to other machines."""

import shlex
from collections.abc import Iterable, Sequence
from typing import Final

from raftchaos.capture.traffic import Sender, Traffic, TrafficKind
from raftchaos.common.network.address import is_loopback

_KINDS: Final = {
    TrafficKind.READ: "HTTP reads",
    TrafficKind.WRITE: "HTTP writes",
    TrafficKind.MAIL: "mail",
    TrafficKind.ENCRYPTED: "encrypted data",
    TrafficKind.UNREAD: "data that the scan cannot read",
}


def describe_kinds(kinds: Iterable[str]) -> str:
    """Return a phrase such as "HTTP reads and mail"."""
    return " and ".join(_KINDS[TrafficKind(kind)] for kind in kinds)


def traffic_lines(traffic: Sequence[Traffic]) -> list[str]:
    """Return a line for each sender and destination, such as "the service sends mail to smtp.example.com:25"."""
    groups: dict[tuple[Sender, str], list[Traffic]] = {}
    for entry in traffic:
        groups.setdefault((entry.sender, entry.destination), []).append(entry)
    lines = []
    for (sender, destination), entries in groups.items():
        kinds = describe_kinds(dict.fromkeys(entry.kind for entry in entries))
        line = f"the {sender} sends {kinds} to {destination}"
        address = entries[0].address
        if address != destination:
            line += f" (at {address})"
        if entries[0].port is None or is_loopback(entries[0].host):
            line += ", which may be a tunnel to another machine"
        lines.append(line)
    return lines


def describe_traffic(traffic: Sequence[Traffic]) -> str:
    """Return `traffic_lines` as an indented list that follows a colon."""
    return "".join(f"\n  {line}" for line in traffic_lines(traffic))


def allowing_options(traffic: Sequence[Traffic]) -> str:
    """Return the options that allow this traffic, quoted for a shell."""
    destinations = dict.fromkeys(entry.destination for entry in traffic)
    return " ".join(f"--allow-traffic {shlex.quote(destination)}" for destination in destinations)


def advise_on_traffic(traffic: Sequence[Traffic]) -> str:
    """Return the hint of an error about traffic without permission."""
    options = allowing_options(traffic)
    return f"use a server on this machine instead; or, if the traffic is harmless, allow it without faults: {options}"
