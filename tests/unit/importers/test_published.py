"""Tests that import documents with the fields of published ones, and compare a summary of the results."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.unit.importers.import_helpers import import_and_validate

_FOLDER = Path(__file__).with_name("published")


def _summary(text: str) -> list[str]:
    """Return a line for each experiment with its faults and probes, followed by the number of loss remarks."""
    result = import_and_validate(text)
    lines = []
    for document in result.documents:
        spec = document.get("spec", {})
        steps = [
            step.get("scenario") or "+".join(fault["type"] for fault in step["faults"])
            for step in spec.get("steps", [])
        ]
        probes = [probe["type"] for probe in spec.get("steadyState", [])]
        name = document.get("metadata", {}).get("name", "proxies")
        lines.append(f"{name}: {', '.join(steps)}" + (f"; probes: {', '.join(probes)}" if probes else ""))
    loss_count = len(result.remarks.lost)
    return [*(lines or ["nothing"]), *([f"  lost: {loss_count}"] if loss_count else [])]


@pytest.mark.parametrize("tool", ["chaos-mesh", "mockforge", "toxiproxy"])
def test_published_documents(tool: str) -> None:
    documents = (_FOLDER / f"{tool}.yaml").read_text().split("\n---\n")
    summary = "\n".join(line for document in documents for line in _summary(document)) + "\n"
    assert summary == (_FOLDER / f"{tool}.txt").read_text()
