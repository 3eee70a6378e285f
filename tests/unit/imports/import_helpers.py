"""Imports a text and says what became of it."""

from __future__ import annotations

from typing import Any

import yaml

from raftchaos.imports.importing import Imported, import_text
from raftchaos.model.loading import load_documents


def imported(text: str) -> Imported:
    """What an import gives; its documents are valid as text, too."""
    found = import_text(text, "foreign.yaml")
    experiments = [document for document in found.documents if "apiVersion" in document]
    for document in experiments:
        load_documents(yaml.safe_dump(document), "ours")
    return found


def spec_of(text: str) -> dict[str, Any]:
    """The spec of the only experiment."""
    [document] = imported(text).documents
    spec: dict[str, Any] = document["spec"]
    return spec


def faults_of(text: str) -> list[tuple[str, dict[str, Any]]]:
    """Types and parameters of all faults, in the order of the steps."""
    found = []
    for step in spec_of(text)["steps"]:
        inline = step.get("faults") or [{"type": step["scenario"], "parameters": step.get("parameters", {})}]
        found += [(fault["type"], fault["parameters"]) for fault in inline]
    return found
