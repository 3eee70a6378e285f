"""The catalogue as plain data and as a page of the documentation, from the same classes that check documents."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterable, Mapping
from typing import Any, Final, get_args

from raftchaos.model.parameters import SHARED, Every, FaultType, Pulse, Shows
from raftchaos.model.part import Field, Part, fields_of, part_in

HEAD: Final = """# The faults

This page is generated from the catalogue (`make pages`); do not edit it.
`raftchaos fault types` shows the same, and whether a machine has what a fault needs.

A *continuous* fault lasts as long as its step. It has a lease and is reverted whatever happens to its peer. A *oneShot*
fault happens once and has nothing to revert; it is never retried, even when it is unknown whether it happened. It
lasts until what it ended, or what replaces that, serves again, at most as long as its step. A process that got SIGTERM
or SIGINT is waited for until it has ended.

"""

RHYTHMS: Final[tuple[tuple[str, str, Any], ...]] = (
    ("pulse", "Turns any continuous fault on and off repeatedly, within one run and one undo record.", Pulse),
    ("every", "Repeats any one-shot fault while its step lasts.", Every),
)


_UNSEEN: Final = {
    "skipped_tls": "TLS",
    "skipped_http2": "HTTP/2",
    "skipped_websock": "WebSocket",
    "skipped_redis": "Redis' protocol",
    "skipped_kafka": "Kafka's protocol",
    "skipped_mysql": "MySQL's protocol",
    "skipped_postgresql": "PostgreSQL's protocol",
    "skipped_not_http": "what is no HTTP",
}
"""Counts of connections that a fault of HTTP could not touch, and what they spoke."""

_LEFT_ALONE: Final = {
    "unmatched": "not matched",
    "control": "not in the sample",
    "passed": "let through",
    "unchanged": "of a form that not all readers take alike",
}
"""Counts of connections and requests that a fault saw and did not touch, and why."""

_UNFOLLOWED: Final = {
    "unfollowed_size": "a message whose length can be read in two ways",
    "unfollowed_lines": "a message whose lines can be read in two ways",
    "unfollowed_long": "a head that is too long",
    "unfollowed_other": "bytes that are no HTTP",
}
"""Counts of requests that went by unseen on connections that had been HTTP, and what came before them."""


_UNREAD: Final = {
    "unread_tls": "with TLS (add the proxy with --tls refuse, or with --tls starttls and a certificate)",
    "unread_compressed": "with compression (turn it off in the client)",
    "unread_pinned": "whose client refused the certificate of the proxy",
    "unread_other": "with bytes that the proxy does not understand",
}
"""Counts of connections that a fault of their protocol could not touch, though their clients may ask for what it
refuses. Those that only listen are counted as `unread_subscribed`."""

_TOLD_DEFAULT: Final = re.compile(r"[;,] default:? (?:[^.;]|\.(?=\d))+")


def as_data(fault: FaultType) -> dict[str, Any]:
    """An entry of the catalogue as plain data: its parameters with defaults and meanings, in their order."""
    fields = {field.word: field for field in fields_of(fault.parameters)}
    return {
        "type": fault.type,
        "kind": fault.kind,
        "summary": fault.summary,
        "shows": fault.shows,
        "needs": list(fault.needs),
        "protocol": fault.protocol,
        "revertSeconds": fault.revert_seconds,
        "example": dict(fault.example),
        "parameters": [_parameter(fields[name]) for name in fault.parameters.field_names()],
    }


def grouped(faults: Iterable[FaultType]) -> list[FaultType]:
    """Those that users notice alike stand together."""
    return sorted(faults, key=lambda fault: (get_args(Shows).index(fault.shows), fault.type))


def nothing_touched(fault: FaultType | None, target: str, effect: Mapping[str, int]) -> str:
    """In a sentence, that a fault touched nothing at its target (`<what>:<name>`). None is a fault of a plug-in."""
    where = target.replace(":", " ", 1)
    if untouchable(effect):
        return unfollowed(effect)
    for count, protocol in _UNSEEN.items():
        if fault is not None and effect.get(count):
            return no_requests_in(protocol, fault.type, where)
    if unseen := unfollowed(effect):
        return unseen
    if effect.get("ignored"):
        return f"{where} ignores the signal, or does not take it"
    left = [f"{effect[count]} {why}" for count, why in _LEFT_ALONE.items() if effect.get(count)]
    if fault is not None and fault.protocol and left:
        return f"what reached {where} was left alone: {', '.join(left)}"
    carried = next((f"{count}: {effect[count]}" for count in ("bytes", "connections") if effect.get(count)), "")
    if fault is not None and fault.protocol and carried:
        if fault.protocol == "http":
            return f"no request on which {fault.type} acts went through {where} ({carried})"
        return f"{fault.type} changed nothing of what went through {where} ({carried})"
    deed = "under the fault" if fault is None else fault.deed
    what = {"http": "request", "tcp": "traffic"}.get("" if fault is None else str(fault.protocol))
    return f"no {what} reached {where} {deed}" if what else f"nothing was touched at {where} {deed}"


def unreadable_connections(effect: Mapping[str, int]) -> dict[str, int]:
    """Return those counters of an effect that report connections which the fault could not read."""
    return {counter: effect[counter] for counter in _UNREAD if effect.get(counter)}


def untouchable(effect: Mapping[str, int]) -> str:
    """Which connections a fault could not touch: "could not touch 3 connections with TLS"; or ""."""
    found = [(effect[count], what) for count, what in _UNREAD.items() if effect.get(count)]
    told = ", ".join(f"{count} connection{'s' * (count > 1)} {what}" for count, what in found)
    return f"could not touch {told}" if told else ""


def unfollowed(effect: Mapping[str, int]) -> str:
    """In a sentence, which clients did not reach the proxy since they refused its certificate or were connected before,
    or how many requests a fault of HTTP could not see on connections that it saw; "" if it saw all."""
    if spared := untouchable(effect):
        return f"the fault {spared}"
    if refused := effect.get("distrusted"):
        return f"clients refused the certificate of the proxy {refused} time{'s' * (refused > 1)}"
    if escaped := effect.get("escaped"):
        return f"calls may have escaped the fault on {escaped} connection{'s' * (escaped > 1)} that the pod had before"
    found = [(effect[count], what) for count, what in _UNFOLLOWED.items() if effect.get(count)]
    parts = [f"{count} request{'s' * (count > 1)} after {what}" for count, what in found]
    if unread := effect.get("unfollowed_kafka"):
        parts.append(f"{unread} of Kafka's messages, which were too large, or of a version that is not known")
    told = ", ".join(parts)
    return f"not followed: {told}" if told else ""


def no_requests_in(protocol: str, fault: str, proxy: str) -> str:
    """In a sentence, why a fault of HTTP does nothing at a proxy that relays something else."""
    return f"{proxy} relays {protocol}, in which {fault} sees no request"


def page(faults: Iterable[FaultType], meaning: Callable[[str], tuple[str, str]], scenarios: Mapping[str, str]) -> str:
    """The catalogue in Markdown. `meaning` gives what a need means and how to get it; `scenarios` are the built-in ones
    with what they are like."""
    known = list(faults)
    lines = [HEAD.rstrip("\n"), "", "| fault | users see | kind | what it does |", "|---|---|---|---|"]
    lines += [
        f"| [{one.type}](#{one.type}) | {one.shows} | {one.kind} | {_cell(one.summary)} |" for one in grouped(known)
    ]
    for name, what, part in RHYTHMS:
        lines += ["", f"## {name}", "", what, "", *table(fields_of(part))]
    told: dict[type[Part], str] = {}
    for one in known:
        lines += _section(one, meaning, told)
    lines += ["", "## Built-in scenarios", "", "| scenario | what it does |", "|---|---|"]
    lines += [f"| {name} | {_cell(what)} |" for name, what in scenarios.items()]
    return "\n".join(lines) + "\n"


def _section(fault: FaultType, meaning: Callable[[str], tuple[str, str]], told: dict[type[Part], str]) -> list[str]:
    """`told` are the parts that stood on the page before, each under its fault."""
    lines = ["", f"## {fault.type}", "", f"{fault.summary[:1].upper()}{fault.summary[1:]} ({fault.kind}).", ""]
    for need in fault.needs:
        what, how = meaning(need)
        lines.append(f"- needs {what}: {how}")
    if fault.protocol:
        within = ", of TLS only if the proxy ends it" if fault.protocol == "http" else ""
        lines.append(f"- works on {fault.protocol} streams{within}")
    if fault.parameters.in_pods:
        lines.append("- can be done to [pods of Kubernetes](kubernetes.md#faults-in-pods)")
    own = [field for field in fields_of(fault.parameters) if field.word not in SHARED]
    lines += ["", *table(own)] if own else ["", "No parameters of its own."]
    for field in own:
        inner = part_in(field.type)
        word = field.word
        if inner in told:
            lines += ["", f"Fields of `{word}`: see [{told[inner]}](#{told[inner]})."]
        elif inner is not None:
            told[inner] = fault.type
            lines += ["", f"Fields of `{word}`:", "", *table(fields_of(inner))]
    if fault.example:
        lines += ["", f"Minimal parameters: `{json.dumps(dict(fault.example))}`"]
    return lines


def table(fields: Iterable[Field]) -> list[str]:
    """The lines of a table of fields: name, default and meaning; those that must be given come first."""
    rows = sorted(map(_parameter, fields), key=lambda row: not row["required"])
    return [
        "| name | default | meaning |",
        "|---|---|---|",
        *(f"| {row['name']} | {_default(row)} | {_cell(_meaning(row))} |" for row in rows),
    ]


def _parameter(field: Field) -> dict[str, Any]:
    default = field.default.complete() if isinstance(field.default, Part) else field.default
    return {"name": field.word, "default": default, "required": field.required, "description": field.text}


def _default(row: Mapping[str, Any]) -> str:
    default = row["default"]
    if row["required"]:
        return "required"
    if default is None or isinstance(default, dict) or default in ("", []):
        return ""
    whole = isinstance(default, float) and default.is_integer()
    return f"`{json.dumps(int(default) if whole else default)}`"


def _meaning(row: Mapping[str, Any]) -> str:
    """Without the default that stands beside it."""
    return _TOLD_DEFAULT.sub("", row["description"]) if _default(row) else row["description"]


def _cell(text: str) -> str:
    return text.replace("|", "\\|")
