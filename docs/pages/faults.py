"""Generate docs/reference/faults.md, the catalog of faults."""

import inspect
import json
from collections.abc import Sequence
from typing import Final, NamedTuple

from raftchaos.common.schema.base import FieldInfo, SpecModel, document_fields, find_nested_model
from raftchaos.common.schema.fault_type import TIMING_PARAMETERS, Every, FaultType, Pulse
from raftchaos.experiments.spec.builtin_scenarios import BUILT_IN_SCENARIOS, SCENARIO_SUMMARIES
from raftchaos.faults.parameters.network_parameters import NamespaceParameters, NetworkParameters
from raftchaos.faults.parameters.process_selector import ProcessSelection
from raftchaos.faults.requirements.capabilities import REQUIREMENTS
from raftchaos.faults.spec.catalog_text import escape_table_cell, render_field_table, sort_by_symptom
from raftchaos.faults.spec.registry import FAULTS
from raftchaos.proxy.spec.fault_parameters import ConnectionFaultParameters, ProxyParameters

_HEAD: Final = """# The faults

This page is generated from the catalog (`make pages`); do not edit it.
`raftchaos fault types` shows the same list, and whether a machine meets each fault's requirements.

A *continuous* fault lasts as long as its step. It is reverted even if its peer crashes or loses contact with the
cluster. A *oneShot* fault happens once and has nothing to revert. It is never retried, even if the outcome of the first
attempt is unknown. It lasts until its target, or the target's replacement, is serving again, but no longer than its
step. After sending SIGTERM or SIGINT, raftchaos waits for the process to exit.

| fault | users see | kind | what it does |
|---|---|---|---|"""

_REPETITION_PARAMETERS: Final[tuple[tuple[str, str, type[SpecModel]], ...]] = (
    ("pulse", "Activates and deactivates any continuous fault repeatedly, within one run and one undo record.", Pulse),
    ("every", "Repeats any one-shot fault while its step lasts.", Every),
)
"""The name, summary and model class of each parameter that repeats a fault."""


class _Family(NamedTuple):
    """Faults that have parameters in common, which the page describes once."""

    title: str
    base: type[SpecModel]
    """The class from which the parameters of all these faults derive."""
    typical_parameters: type[SpecModel]
    """The class whose fields the family's section describes."""


_FAMILIES: Final = (
    _Family("Parameters of proxy faults", ProxyParameters, ConnectionFaultParameters),
    _Family("Parameters of network faults", NamespaceParameters, NetworkParameters),
    _Family("Parameters of process faults", ProcessSelection, ProcessSelection),
)


def faults_page() -> str:
    """Return the text of the page."""
    lines = [_HEAD]
    for fault in sort_by_symptom(FAULTS.values()):
        summary = escape_table_cell(fault.summary)
        lines.append(f"| {_link(fault.type)} | {fault.symptom} | {fault.kind} | {summary} |")
    for name, summary, model in _REPETITION_PARAMETERS:
        lines += ["", f"## {name}", "", summary, "", *render_field_table(document_fields(model))]
    described_under: dict[type[SpecModel], str] = {}
    for family in _FAMILIES:
        lines += ["", f"## {family.title}", "", "Each fault names those that it has."]
        lines += _field_tables(_fields(family.typical_parameters), family.title, described_under)
    for fault in FAULTS.values():
        lines += _fault_section(fault, described_under)
    lines += ["", "## Built-in scenarios", "", "| scenario | what it does |", "|---|---|"]
    lines += [f"| {name} | {escape_table_cell(SCENARIO_SUMMARIES.get(name, ''))} |" for name in BUILT_IN_SCENARIOS]
    return "\n".join(lines) + "\n"


def _fault_section(fault: FaultType, described_under: dict[type[SpecModel], str]) -> list[str]:
    """Return the lines for one fault. A parameter that equals that of its family is only named."""
    lines = ["", f"## {fault.type}", "", f"{fault.summary[:1].upper()}{fault.summary[1:]} ({fault.kind}).", ""]
    # The first paragraph of the docstring says what the summary does.
    _, *details = inspect.cleandoc(fault.parameters.__doc__ or "").split("\n\n")
    for paragraph in details:
        lines += [paragraph, ""]
    for need in fault.needs:
        requirement = REQUIREMENTS[need]
        lines.append(f"- needs {requirement.meaning}: {requirement.remedy}")
    if fault.protocol:
        tls_note = ", and on TLS only if the proxy terminates it" if fault.protocol == "http" else ""
        lines.append(f"- works on {fault.protocol} streams{tls_note}")
    if fault.parameters.supports_pods:
        lines.append("- can target [Kubernetes pods](../guides/kubernetes.md#faults-in-pods)")
    own_fields = _fields(fault.parameters)
    for family in _FAMILIES:
        if issubclass(fault.parameters, family.base):
            shared_fields = [field for field in own_fields if field in _fields(family.typical_parameters)]
            own_fields = [field for field in own_fields if field not in shared_fields]
            keys = ", ".join(f"`{field.key}`" for field in shared_fields)
            lines.append(f"- has these {_link(family.title.lower())}: {keys}")
    lines += _field_tables(own_fields, fault.type, described_under)
    if fault.example:
        lines += ["", f"Minimal parameters: `{json.dumps(dict(fault.example))}`"]
    return lines


def _field_tables(fields: Sequence[FieldInfo], section: str, described_under: dict[type[SpecModel], str]) -> list[str]:
    """Return the table of some fields, and those of their nested models.

    `described_under` maps each nested model to the section that describes it, so that later sections can link there.
    This function adds the models that it describes.
    """
    lines = ["", *render_field_table(fields)] if fields else ["", "No parameters of its own."]
    for field in fields:
        nested_model = find_nested_model(field.type)
        if nested_model in described_under:
            lines += ["", f"Fields of `{field.key}`: see {_link(described_under[nested_model])}."]
        elif nested_model is not None:
            described_under[nested_model] = section
            lines += ["", f"Fields of `{field.key}`:", "", *render_field_table(document_fields(nested_model))]
    return lines


def _fields(model: type[SpecModel]) -> list[FieldInfo]:
    """Return the fields of a model, without those that repeat a fault."""
    return [field for field in document_fields(model) if field.key not in TIMING_PARAMETERS]


def _link(section: str) -> str:
    return f"[{section}](#{section.lower().replace(' ', '-')})"
