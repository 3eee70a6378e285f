"""Runs SQL sessions with real client libraries, each in a process of its own.

A session is a list of statements for one connection in autocommit mode. The outcome of a statement is its rows as
text, or an `{"error": [code, message]}`.
"""

from __future__ import annotations

import itertools
import json
import os
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from tests.applications.installation import install_from_npm, install_from_pypi


def differences(injected: list[list[tuple[str, Any]]], real: list[list[tuple[str, Any]]]) -> list[str]:
    """Return a line for each statement whose outcomes differ between two results of `run_sessions`."""
    pairs = zip(itertools.chain(*injected), itertools.chain(*real), strict=True)
    return [f"{sql[:60]}: {found} instead of {expected}" for (sql, found), (_, expected) in pairs if found != expected]


def run_sessions(client: str, port: int, sessions: Sequence[Sequence[str]]) -> list[list[tuple[str, Any]]]:
    """Return each statement of each session with its outcome. `client` is a name in one of the two programs."""
    folder = Path(__file__).parent
    environment = dict(os.environ)
    if client.startswith("node"):
        environment["NODE_PATH"] = str(install_from_npm("sql-clients"))
        command = ["node", str(folder / "node_clients.js")]
    else:
        python = install_from_pypi("mysql-connector") / "python" if "connector" in client else sys.executable
        command = [str(python), str(folder / "python_clients.py")]
    process = subprocess.run(
        [*command, client, str(port), json.dumps(sessions)], env=environment, capture_output=True, text=True, timeout=60
    )
    assert process.returncode == 0, process.stderr
    outcomes = json.loads(process.stdout)
    return [list(zip(session, results, strict=True)) for session, results in zip(sessions, outcomes, strict=True)]
