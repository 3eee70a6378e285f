"""The entry point of the importers, which translate other tools' documents into raftchaos documents.

This module detects which tool each document was written for, and runs the translator for that tool.
"""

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
"""A function that reads another tool's document and returns the equivalent raftchaos documents.

It *consumes* (removes) each field that it reads. The fields that remain are reported to the user as not carried over.
"""

_CHAOS_MESH_TRANSLATORS: Final[dict[str, Translator]] = {
    "Workflow": chaos_mesh_workflow.translate,
    "Schedule": chaos_mesh_workflow.translate_schedule,
    "StatusCheck": chaos_mesh.report_standalone_status_check,
}
_SUPPORTED_FORMATS: Final = "an experiment of Chaos Mesh or mockforge.io, or a configuration of toxiproxy"
_MAX_FIELDS_IN_ERROR: Final = 8


@dataclass(slots=True)
class ImportResult:
    """The translated documents, and notes for the user about everything that was not translated exactly."""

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
    sources_with_translators = [(source, _select_translator(source)) for source in sources]
    if not any(translate for _, translate in sources_with_translators):
        for source in sources:
            if tool := _unsupported_tool(source):
                violation = UnsupportedFormat(f"{_SUPPORTED_FORMATS}; {migration_advice(tool)}")
                raise invalid_document_error([Problem(file, ROOT_PATH_TEXT, 1, f"a document for {tool}", violation)])
        kind = sources[0].peek("kind") if sources else None
        if isinstance(kind, str):
            content_summary = f"the kind {kind}"
        else:
            field_names = sources[0].remaining_names if sources else []
            content_summary = ", ".join(field_names[:_MAX_FIELDS_IN_ERROR])
        raise invalid_document_error(
            [
                Problem(
                    file,
                    ROOT_PATH_TEXT,
                    1,
                    f"a document with {content_summary or 'nothing'}",
                    InvalidValue(_SUPPORTED_FORMATS),
                )
            ]
        )
    for source, translate in sources_with_translators:
        if tool := _unsupported_tool(source):
            source.report_lost(migration_advice(tool))
        elif translate is None:
            source.report_lost(f"{source.text('kind') or 'this document'} is not an experiment")
        else:
            import_result.documents += translate(source)
        source.take("kind")  # Consume the field, which `_select_translator` read without consuming it.
        source.ignore(IgnoredField.RESOURCE)
        source.finish()
    return import_result


def _unsupported_tool(source: SourceNode) -> str | None:
    """Return the tool that a document was written for, if raftchaos recognizes that tool but has no translator."""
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
