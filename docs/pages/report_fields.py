"""Generate docs/reference/report-fields.md from the docstrings of the types in JSON reports."""

from enum import StrEnum
from typing import Final, get_args

from msgspec import Struct

from docs.pages.docstrings import docstring_summary, name_table_section, type_sections
from raftchaos.analytics.results.moved import ReturnState
from raftchaos.client.messages.suite_summary import ChangeKind, LinkStatus, SuiteSummary, Weakness
from raftchaos.experiments.cells import (
    Aftermath,
    CellFigures,
    CellFinding,
    CellOutcome,
    CellPosition,
    CellStatus,
    FaultKind,
    Figure,
    Harm,
    MatrixCell,
    PastResult,
    Weakening,
    WeaknessCause,
)
from raftchaos.experiments.probe_summaries import RequestCounts
from raftchaos.verdicts.results.diagnosis import Diagnosis

_SECTIONS: Final[dict[str, type[Struct | StrEnum]]] = {
    "matrix": MatrixCell,
    "matrix: position": CellPosition,
    "matrix: position.fault": FaultKind,
    "matrix: outcome": CellOutcome,
    "matrix: finding": CellFinding,
    "matrix: requests": RequestCounts,
    "matrix: figures": CellFigures,
    "matrix: weakening": Weakening,
    "matrix: weakening.worse": Figure,
    "matrix: earlier": PastResult,
    "matrix: aftermath": Aftermath,
    "matrix: cause": WeaknessCause,
    "suiteRun.summary": SuiteSummary,
    "suiteRun.summary: changes.kind": ChangeKind,
    "suiteRun.summary: failures.harm": Harm,
    "suiteRun.summary: weaknesses": Weakness,
    "suiteRun.summary: links.status": LinkStatus,
    "suiteRun.summary: cells.status": CellStatus,
    "movedMetrics.metrics: state": ReturnState,
}
"""The type at each place in a report."""


def report_fields_page() -> str:
    """Return the text of the page."""
    sections = type_sections(_SECTIONS)
    diagnoses = {kind.__struct_config__.tag: docstring_summary(kind) for kind in get_args(Diagnosis)}
    sections.append(name_table_section("diagnoses: code", "Why an experiment failed.", diagnoses))
    introduction = (
        "# Report fields\n\nThis page is generated (`make pages`); do not edit it. "
        "It lists the fields and codes that scripts can read in [JSON reports](reports.md#json).\n"
    )
    return "\n".join([introduction, *sections])
