"""The entry point of the importers: it detects which tool each document was written for, and runs that translator."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any, Final

from raftchaos.importers import chaos_mesh, chaos_mesh_workflow, mockforge, toxiproxy
from raftchaos.importers.ignored_fields import IgnoredField
from raftchaos.importers.source_document import Remarks, SourceNode, parse_source_documents
from raftchaos.model.schema.errors import ROOT_PATH_TEXT, Problem, invalid_document_error
from raftchaos.model.schema.violations import InvalidValue, UnsupportedFormat
from raftchaos.model.spec.documents import API_VERSION
from raftchaos.model.unsupported_formats import migration_advice, unsupported_tool

Translator = Callable[[SourceNode], list[dict[str, Any]]]
"""A function that consumes a source document and returns the raftchaos documents for it."""

_CHAOS_MESH_TRANSLATORS: Final[dict[str, Translator]] = {
    "Workflow": chaos_mesh_workflow.translate,
    "Schedule": chaos_mesh_workflow.translate_schedule,
    "StatusCheck": chaos_mesh.report_standalone_status_check,
}
_SUPPORTED_FORMATS: Final = "an experiment of Chaos Mesh or mockforge.io, or a configuration of toxiproxy"
_MAX_FIELDS_IN_ERROR: Final = 8


@dataclass(slots=True)
class ImportResult:
    """The translated documents, and the remarks about everything that was not translated exactly."""

    documents: list[dict[str, Any]] = field(default_factory=list)
    remarks: Remarks = field(default_factory=Remarks)


def import_text(text: str, file: str) -> ImportResult:
    """Translate the contents of another tool's file into raftchaos documents.

    Args:
        file: The file name to show in remarks and errors. The file is not opened.

    Raises:
        InvalidDocument: The text cannot be parsed, or contains no document in a supported format.
    """
    import_result = ImportResult()
    sources = parse_source_documents(text, file, import_result.remarks)
    translators = [(source, _select_translator(source)) for source in sources]
    if not any(translate for _, translate in translators):
        for source in sources:
            if tool := _unsupported_tool(source):
                violation = UnsupportedFormat(f"{_SUPPORTED_FORMATS}; {migration_advice(tool)}")
                raise invalid_document_error([Problem(file, ROOT_PATH_TEXT, 1, f"a document for {tool}", violation)])
        kind = sources[0].peek("kind") if sources else None
        if isinstance(kind, str):
            contents = f"the kind {kind}"
        else:
            field_names = sources[0].remaining_names if sources else []
            contents = ", ".join(field_names[:_MAX_FIELDS_IN_ERROR])
        raise invalid_document_error(
            [
                Problem(
                    file,
                    ROOT_PATH_TEXT,
                    1,
                    f"a document with {contents or 'nothing'}",
                    InvalidValue(_SUPPORTED_FORMATS),
                )
            ]
        )
    for source, translate in translators:
        if tool := _unsupported_tool(source):
            source.report_lost(migration_advice(tool))
        elif translate is None:
            source.report_lost(f"{source.text('kind') or 'this document'} is not an experiment")
        else:
            import_result.documents += translate(source)
        source.take("kind")  # The kind was used to select the translator.
        source.ignore(IgnoredField.RESOURCE)
        source.finish()
    return import_result


def _unsupported_tool(source: SourceNode) -> str | None:
    return unsupported_tool({name: source.peek(name) for name in source.remaining_names})


def _select_translator(source: SourceNode) -> Translator | None:
    """Return the translator for a document, or None if its format is not supported."""
    if _unsupported_tool(source):
        return None
    version = source.text("apiVersion")
    kind = str(source.peek("kind"))
    if version == API_VERSION:
        source.report_lost("this is already a raftchaos document: pass it to `raftchaos run` unchanged")
        return lambda _: []
    if version.startswith(("chaos-mesh.org/", "pingcap.com/")) or (not version and kind in chaos_mesh.CHAOS_KINDS):
        translate: Translator = _CHAOS_MESH_TRANSLATORS.get(kind, chaos_mesh.translate)
        return translate
    if version.startswith("mockforge.io/") or (not version and "steps" in source):
        return mockforge.translate
    return toxiproxy.translate if not version and toxiproxy.is_configuration(source) else None
