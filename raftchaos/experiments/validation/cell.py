"""Validation of the annotations that give an experiment a cell in the result matrix."""

from collections.abc import Mapping
from typing import Final

from raftchaos.common.schema.errors import Origin, Problems, format_value
from raftchaos.common.schema.violations import InvalidValue
from raftchaos.experiments.cell_definition import MAX_CELL_TEXT_LENGTH, CellDefinition
from raftchaos.experiments.cells import DEPENDENCY_ANNOTATION, FAULT_ANNOTATION, SERVICE_ANNOTATION, FaultKind
from raftchaos.experiments.validation.faults import ValidationContext

ACCEPTED_ANNOTATION: Final = "raftchaos.io/accepted"
"""The reason for which the user accepts that the cell fails."""
REPAIRED_ANNOTATION: Final = "raftchaos.io/repaired"
"""The names of `raftchaos run --repaired`, one on each line."""

CELL_ANNOTATIONS: Final = (SERVICE_ANNOTATION, DEPENDENCY_ANNOTATION, FAULT_ANNOTATION, ACCEPTED_ANNOTATION)

_TEXT_ANNOTATIONS: Final = (SERVICE_ANNOTATION, DEPENDENCY_ANNOTATION, ACCEPTED_ANNOTATION)
_SWITCH_WORDS: Final = ("true", "false", "yes", "no", "on", "off")
"""These are read as text, so `false` would be a reason, and accept the failure."""


def resolve_cell(context: ValidationContext, annotations: Mapping[str, str]) -> CellDefinition | None:
    """Return the cell that annotations define. It is None if they define none, or after a problem was added."""
    if SERVICE_ANNOTATION not in annotations and ACCEPTED_ANNOTATION not in annotations:
        return None
    expected_by_name = _find_violations(annotations)
    for name, expected in expected_by_name.items():
        actual = format_value(annotations[name]) if name in annotations else "nothing"
        context.problems.add(context.origin, (*context.path, name), actual, InvalidValue(expected))
    if expected_by_name:
        return None
    return CellDefinition(
        service=annotations[SERVICE_ANNOTATION],
        dependency=annotations.get(DEPENDENCY_ANNOTATION),
        fault=annotations[FAULT_ANNOTATION],
        acceptance=acceptance_in(annotations),
    )


def usable_cell(annotations: Mapping[str, str]) -> CellDefinition | None:
    """Return the cell that annotations define, or None if they define none or are invalid."""
    return resolve_cell(ValidationContext(Origin(""), (), Problems()), annotations)


def acceptance_in(annotations: Mapping[str, str]) -> str | None:
    """Return, on one line, the reason for which annotations accept a failure, or None if they do not."""
    return " ".join(annotations.get(ACCEPTED_ANNOTATION, "").split()) or None


def _find_violations(annotations: Mapping[str, str]) -> dict[str, str]:
    """Return what was expected of each annotation that is invalid or missing."""
    if SERVICE_ANNOTATION not in annotations:
        return {SERVICE_ANNOTATION: "the name of a service, because only a cell of the result matrix can be accepted"}
    expected_by_name = {}
    for name in _TEXT_ANNOTATIONS:
        text = annotations.get(name)
        if text is not None and (not text.strip() or len(text) > MAX_CELL_TEXT_LENGTH):
            subject = "a reason" if name == ACCEPTED_ANNOTATION else "a text"
            expected_by_name[name] = f"{subject} of 1 to {MAX_CELL_TEXT_LENGTH} characters"
    if annotations.get(ACCEPTED_ANNOTATION, "").strip().lower() in _SWITCH_WORDS:
        expected_by_name[ACCEPTED_ANNOTATION] = "the reason for accepting the failure, or no such annotation"
    if annotations.get(FAULT_ANNOTATION) not in tuple(FaultKind):
        expected_by_name[FAULT_ANNOTATION] = f"one of {', '.join(FaultKind)}"
    return expected_by_name
