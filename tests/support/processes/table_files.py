"""The files of a table whose cells inject errors at the proxy of a `Shop`."""

import json
from pathlib import Path
from typing import Any

from raftchaos.experiments.cells import CellPosition, FaultKind
from tests.support.processes.cluster_driver import Shop, orchestration, outage


def cell_document(
    shop: Shop,
    service: str,
    *,
    fails: bool = False,
    node: str = "node-1",
    probed_node: str = "node-1",
    seconds: float = 4,
) -> dict[str, Any]:
    """Return an experiment in which the proxy answers with errors. It fails if the probe must pass meanwhile."""
    probe = {
        "name": "the shop answers",
        "type": "http",
        "parameters": {"url": f"http://127.0.0.1:{shop.ports[probed_node]}/{probed_node}"},
        "during": ["before", "chaos", "after"] if fails else ["before", "after"],
        "timeoutSeconds": 10,
    }
    document = orchestration(
        "parallel", [outage("errors", 60 if fails else seconds)], {"names": [node]}, steadyState=[probe]
    )
    annotations = CellPosition(service, "web", FaultKind.ERRORS).to_annotations()
    document["metadata"] = {"name": service, "annotations": annotations}
    return document


def write(folder: Path, document: dict[str, Any]) -> None:
    """Save a document in a folder, under its name."""
    folder.mkdir(exist_ok=True)
    (folder / f"{document['metadata']['name']}.json").write_text(json.dumps(document))
