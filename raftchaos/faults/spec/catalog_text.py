"""User-facing descriptions of faults.

This module renders the catalog of fault types as plain data, and fields as Markdown tables. Both are derived from
the same classes that validate experiment documents.

It also explains why a fault changed nothing. These explanations are derived from the fault's `effect`, a mapping of the
counters that the fault collected while it was active.
"""

import json
import re
from collections.abc import Iterable, Mapping
from typing import Any, Final, get_args

from raftchaos.common.schema.base import FieldInfo, SpecModel, document_fields
from raftchaos.common.schema.fault_type import FaultType, Symptom
from raftchaos.proxy.results.coverage import NOT_HTTP_COUNTER, OTHER_PROTOCOL_COUNTERS, UNMATCHED_COUNTER

_SKIPPED_PROTOCOLS: Final = {
    OTHER_PROTOCOL_COUNTERS["websocket"]: "WebSocket",
    OTHER_PROTOCOL_COUNTERS["amqp"]: "AMQP",
    OTHER_PROTOCOL_COUNTERS["redis"]: "Redis' protocol",
    OTHER_PROTOCOL_COUNTERS["kafka"]: "Kafka's protocol",
    OTHER_PROTOCOL_COUNTERS["mongodb"]: "MongoDB's protocol",
    OTHER_PROTOCOL_COUNTERS["mysql"]: "MySQL's protocol",
    OTHER_PROTOCOL_COUNTERS["postgresql"]: "PostgreSQL's protocol",
    OTHER_PROTOCOL_COUNTERS["smtp"]: "SMTP",
    NOT_HTTP_COUNTER: "non-HTTP traffic",
}
"""The counters of connections that use a different protocol than the fault, each with the name of that protocol."""

_UNAFFECTED_REASONS: Final = {UNMATCHED_COUNTER: "not matched", "control": "not in the sample", "passed": "let through"}
"""The counters of traffic that a fault left alone on purpose, each with a phrase that says why."""

_DEFAULT_CLAUSE: Final = re.compile(r"[;,] default:? (?:[^.;]|\.(?=\d))+")
"""The part of a field's description that gives its default, such as "; default 0.5"."""


def fault_type_to_dict(fault: FaultType) -> dict[str, Any]:
    """Return a catalog entry as plain data, including the default and description of each parameter."""
    fields = {field.key: field for field in document_fields(fault.parameters)}
    return {
        "type": fault.type,
        "kind": fault.kind,
        "summary": fault.summary,
        "shows": fault.symptom,
        "needs": list(fault.needs),
        "protocol": fault.protocol,
        "revertSeconds": fault.revert_seconds,
        "example": dict(fault.example),
        "parameters": [_field_to_dict(fields[name]) for name in fault.parameters.field_names()],
    }


def sort_by_symptom(faults: Iterable[FaultType]) -> list[FaultType]:
    """Sort fault types so that those with the same symptom are adjacent."""
    return sorted(faults, key=lambda fault: (get_args(Symptom).index(fault.symptom), fault.type))


def explain_no_effect(fault: FaultType | None, target: str, effect: Mapping[str, int]) -> str:
    """Return a sentence that explains why a fault changed nothing, although no part of its target escaped it.

    Args:
        fault: The fault's type, or None if a plug-in provides the fault.
        target: The target, as `KIND:NAME`.
        effect: The fault's counters.
    """
    target_text = target.replace(":", " ", 1)
    for counter, protocol in _SKIPPED_PROTOCOLS.items():
        if fault is not None and effect.get(counter):
            return explain_protocol_mismatch(protocol, fault.type, target_text)
    unaffected_phrases = [
        f"{effect[counter]} {reason}" for counter, reason in _UNAFFECTED_REASONS.items() if effect.get(counter)
    ]
    if fault is not None and fault.protocol and unaffected_phrases:
        return f"the traffic that reached {target_text} was left alone: {', '.join(unaffected_phrases)}"
    traffic_count_text = next(
        (f"{counter}: {effect[counter]}" for counter in ("bytes", "connections") if effect.get(counter)), ""
    )
    if fault is not None and fault.protocol and traffic_count_text:
        if fault.protocol == "http":
            return f"no request on which {fault.type} acts went through {target_text} ({traffic_count_text})"
        return f"{fault.type} changed none of the traffic through {target_text} ({traffic_count_text})"
    activity_phrase = "under the fault" if fault is None else fault.activity_phrase
    if fault is not None and fault.protocol:
        traffic_noun = "request" if fault.protocol == "http" else "traffic"
        return f"no {traffic_noun} reached {target_text} {activity_phrase}"
    return f"nothing was affected at {target_text} {activity_phrase}"


def explain_protocol_mismatch(protocol: str, fault: str, proxy: str) -> str:
    """Return a sentence that explains why an HTTP fault has no effect at a proxy that relays another protocol."""
    return f"{proxy} relays {protocol}, in which {fault} sees no request"


def render_field_table(fields: Iterable[FieldInfo]) -> list[str]:
    """Return the lines of a Markdown table of fields with their defaults and descriptions, required ones first."""
    rows = sorted(map(_field_to_dict, fields), key=lambda row: not row["required"])
    return [
        "| name | default | meaning |",
        "|---|---|---|",
        *(
            f"| {row['name']} | {_format_default(row)} | {escape_table_cell(_format_description(row))} |"
            for row in rows
        ),
    ]


def _field_to_dict(field: FieldInfo) -> dict[str, Any]:
    default = field.default.to_document() if isinstance(field.default, SpecModel) else field.default
    return {"name": field.key, "default": default, "required": field.required, "description": field.description}


def _format_default(row: Mapping[str, Any]) -> str:
    default = row["default"]
    if row["required"]:
        return "required"
    if default is None or isinstance(default, dict) or default in ("", []):
        return ""
    is_integral = isinstance(default, float) and default.is_integer()
    return f"`{json.dumps(int(default) if is_integral else default)}`"


def _format_description(row: Mapping[str, Any]) -> str:
    """Return a field's description, omitting the default value if the table's default column shows it."""
    return _DEFAULT_CLAUSE.sub("", row["description"]) if _format_default(row) else row["description"]


def escape_table_cell(text: str) -> str:
    """Return a text in a form that fits into a cell of a Markdown table."""
    return text.replace("|", "\\|")
