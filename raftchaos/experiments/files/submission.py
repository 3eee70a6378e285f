"""Reads from loaded documents what a command has to know before it submits them, and marks repaired services."""

from collections.abc import Iterable, Sequence
from typing import Any

from msgspec.structs import replace

from raftchaos.experiments.cells import CellPosition
from raftchaos.experiments.validation.cell import REPAIRED_ANNOTATION
from raftchaos.experiments.validation.document import Document, referenced_documents


def scenarios_of(orchestration: Document, documents: Sequence[Document]) -> list[dict[str, Any]]:
    """Return the scenarios and experiments in `documents` that are used as steps by the experiment `orchestration`."""
    return [dict(document.data) for document in referenced_documents(orchestration, documents)]


def cell_positions(documents: Iterable[Document]) -> dict[str, CellPosition]:
    """Return the position in the result matrix of each experiment that has one, by the experiment's name."""
    return {
        document.name: position
        for document in documents
        if (position := CellPosition.from_annotations(document.data["metadata"].get("annotations") or {}))
    }


def with_repaired(experiment: Document, services: Sequence[str]) -> Document:
    """Return an experiment whose submission makes the cluster forget the damage of these services."""
    if not services:
        return experiment
    metadata = experiment.source_data["metadata"]
    annotations = {**(metadata.get("annotations") or {}), REPAIRED_ANNOTATION: "\n".join(services)}
    source_data = {**experiment.source_data, "metadata": {**metadata, "annotations": annotations}}
    return replace(experiment, source_data=source_data)
