"""A fault whose effect can be seen from outside, and whose revert can be made to fail."""

from pathlib import Path
from typing import Any

from tests.support.processes.cluster_driver import orchestration


def write_stuck_plugin(folder: Path, node: str = "node-1", seconds: float = 300) -> dict[str, Any]:
    """Write a plug-in whose fault is the file `active`, and whose revert fails until the file `repaired` exists.

    Returns:
        An experiment with that fault on the node.
    """
    plugin = folder / "plugins" / "stuck"
    plugin.mkdir(parents=True, mode=0o755)
    (plugin / "inject").write_text(f"#!/bin/sh\ntouch {folder}/active\n")
    (plugin / "revert").write_text(f"#!/bin/sh\n[ -e {folder}/repaired ] && rm -f {folder}/active\n")
    for script in plugin.iterdir():
        script.chmod(0o755)
    step = {"name": "stuck", "scenario": "custom", "durationSeconds": seconds, "parameters": {"plugin": "stuck"}}
    document = orchestration("parallel", [step])
    document["spec"]["targetNodes"] = {"names": [node]}
    return document
