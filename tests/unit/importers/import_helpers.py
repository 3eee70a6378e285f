"""Helpers that import another tool's document and return parts of the result."""

from __future__ import annotations

from typing import Any

import yaml

from raftchaos.importers.dispatch import ImportResult, import_text
from raftchaos.model.loader import load_documents


def import_and_validate(text: str) -> ImportResult:
    """Import a text, and check that the resulting experiments can be loaded from YAML."""
    result = import_text(text, "foreign.yaml")
    experiments = [document for document in result.documents if "apiVersion" in document]
    for document in experiments:
        load_documents(yaml.safe_dump(document), "ours")
    return result


def spec_of(text: str) -> dict[str, Any]:
    """Import a text, and return the spec of its only experiment."""
    [document] = import_and_validate(text).documents
    spec: dict[str, Any] = document["spec"]
    return spec


def faults_of(text: str) -> list[tuple[str, dict[str, Any]]]:
    """Import a text, and return the type and the parameters of each fault, in step order."""
    faults = []
    for step in spec_of(text)["steps"]:
        step_faults = step.get("faults") or [{"type": step["scenario"], "parameters": step.get("parameters", {})}]
        faults += [(fault["type"], fault["parameters"]) for fault in step_faults]
    return faults
