"""Programs that run transactions on PostgreSQL through the usual connection pool of their language, without retries.

Each takes the server's host and port. For each transaction, it prints `ok MILLISECONDS BACKEND_PID` or `error MESSAGE`.
"""

from __future__ import annotations

import sys
from pathlib import Path

from tests.applications.installation import install_from_npm
from tests.support.services.sample_shops.deployment import JARS

POOL_SIZE = 3


def client_commands() -> dict[str, list[str]]:
    """Return the command of each client, by language."""
    folder = Path(__file__).parent
    return {
        "python": [sys.executable, str(folder / "client.py")],
        "node": ["env", f"NODE_PATH={install_from_npm('sql-clients')}", "node", str(folder / "client.js")],
        "java": ["java", "-XX:TieredStopAtLevel=1", "-cp", ":".join(map(str, JARS)), str(folder / "Client.java")],
    }
