"""The entry point of the importers, which recognizes the tool behind each document and runs its translator."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any, Final

from raftchaos.imports import chaos_mesh, chaos_workflow, orchestrations, toxiproxy
from raftchaos.imports.foreign import Part, Remarks, read
from raftchaos.imports.never_matters import NeverMatters
from raftchaos.model.documents import API_VERSION
from raftchaos.model.problems import WHOLE, Problem, invalid
from raftchaos.model.unsupported_formats import migration_advice, unsupported_tool
from raftchaos.model.violations import InvalidValue, UnsupportedFormat

Translate = Callable[[Part], list[dict[str, Any]]]

_CHAOS_MESH: Final[dict[str, Translate]] = {
    "Workflow": chaos_workflow.translate,
    "Schedule": chaos_workflow.schedule,
    "StatusCheck": chaos_mesh.status_check_alone,
}
_KNOWN: Final = "an experiment of Chaos Mesh or mockforge.io, or a configuration of toxiproxy"
_MAX_FIELDS_IN_ERROR: Final = 8


@dataclass(slots=True)
class Imported:
    """The translated documents, and the remarks about everything that was not translated exactly."""

    documents: list[dict[str, Any]] = field(default_factory=list)
    remarks: Remarks = field(default_factory=Remarks)


def import_text(text: str, file: str) -> Imported:
    """Translate the contents of another tool's file into raftchaos documents.

    Args:
        file: The file name to show in remarks and errors. The file is not opened.

    Raises:
        InvalidDocument: The text cannot be parsed, or contains no document in a supported format.
    """
    imported = Imported()
    sources = read(text, file, imported.remarks)
    translators = [(source, _translator(source)) for source in sources]
    if not any(translate for _, translate in translators):
        for source in sources:
            if tool := _unsupported_tool(source):
                violation = UnsupportedFormat(f"{_KNOWN}; {migration_advice(tool)}")
                raise invalid([Problem(file, WHOLE, 1, f"a document for {tool}", violation)])
        kind = sources[0].peek("kind") if sources else None
        if isinstance(kind, str):
            contents = f"the kind {kind}"
        else:
            field_names = sources[0].names if sources else []
            contents = ", ".join(field_names[:_MAX_FIELDS_IN_ERROR])
        raise invalid([Problem(file, WHOLE, 1, f"a document with {contents or 'nothing'}", InvalidValue(_KNOWN))])
    for source, translate in translators:
        if tool := _unsupported_tool(source):
            source.lose(migration_advice(tool))
        elif translate is None:
            source.lose(f"{source.text('kind') or 'this document'} is no experiment")
        else:
            imported.documents += translate(source)
        source.take("kind")  # The kind was used to select the translator.
        source.ignore(NeverMatters.RESOURCE)
        source.finish()
    return imported


def _unsupported_tool(source: Part) -> str | None:
    return unsupported_tool({name: source.peek(name) for name in source.names})


def _translator(source: Part) -> Translate | None:
    """Return the translator for a document, or None if its format is not supported."""
    if _unsupported_tool(source):
        return None
    version = source.text("apiVersion")
    kind = str(source.peek("kind"))
    if version == API_VERSION:
        source.lose("this is a document of raftchaos already: `raftchaos run` takes it as it is")
        return lambda _: []
    if version.startswith(("chaos-mesh.org/", "pingcap.com/")) or (not version and kind in chaos_mesh.KINDS):
        translate: Translate = _CHAOS_MESH.get(kind, chaos_mesh.translate)
        return translate
    if version.startswith("mockforge.io/") or (not version and "steps" in source):
        return orchestrations.translate
    return toxiproxy.translate if not version and toxiproxy.is_configuration(source) else None
