"""Documents with the fields that published ones have, each with what becomes of it."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.unit.importers.import_helpers import import_and_validate

_FOLDER = Path(__file__).with_name("published")


def _summary(text: str) -> list[str]:
    """A line for each experiment, with its faults and probes, and then how many remarks say what was lost."""
    found = import_and_validate(text)
    lines = []
    for document in found.documents:
        spec = document.get("spec", {})
        steps = [
            step.get("scenario") or "+".join(fault["type"] for fault in step["faults"])
            for step in spec.get("steps", [])
        ]
        probes = [probe["type"] for probe in spec.get("steadyState", [])]
        name = document.get("metadata", {}).get("name", "proxies")
        lines.append(f"{name}: {', '.join(steps)}" + (f"; probes: {', '.join(probes)}" if probes else ""))
    lost = len(found.remarks.lost)
    return [*(lines or ["nothing"]), *([f"  lost: {lost}"] if lost else [])]


@pytest.mark.parametrize("tool", ["chaos-mesh", "mockforge", "toxiproxy"])
def test_published_documents(tool: str) -> None:
    documents = (_FOLDER / f"{tool}.yaml").read_text().split("\n---\n")
    summary = "\n".join(line for document in documents for line in _summary(document)) + "\n"
    assert summary == (_FOLDER / f"{tool}.txt").read_text()
