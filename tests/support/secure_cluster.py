"""Drivers for tests of real peers with TLS and authentication."""

import os
import subprocess
import sys
from pathlib import Path
from typing import Any

from tests.support.processes.cluster_driver import PeerProcess, wait_until


def run_cli(folder: Path, *arguments: str, code: int = 0, **environment: str) -> str:
    """Run the command line in a new process, assert its exit code, and return its stdout and stderr."""
    result = subprocess.run(
        [sys.executable, "-m", "raftchaos.cli.main", *arguments],
        env={**os.environ, "XDG_CONFIG_HOME": str(folder), **environment},
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert result.returncode == code, result.stdout + result.stderr
    assert "Traceback" not in result.stderr
    return result.stdout + result.stderr


def write_trusted_cas(peer: PeerProcess, file: Path) -> Path:
    """Write the CA certificates that the peer trusts to the file, and return its path."""
    authorities = wait_until(lambda: peer.get("/api/v1/authority")["authorities"], 15, "the CA is known")
    file.write_text("".join(authority["certificate"] for authority in authorities))
    return file


def curl(peer: PeerProcess, ca_file: Path, *arguments: str, path: str = "/healthz") -> tuple[int, str]:
    """Request a path with curl and return the status (0 without a response) and curl's output."""
    url = f"https://127.0.0.1:{peer.api}{path}"
    command = ["curl", "-sS", "-m", "10", "-w", "\n%{http_code}", "--cacert", str(ca_file), *arguments, url]
    result = subprocess.run(command, capture_output=True, text=True, timeout=20)
    body, _, status = result.stdout.rpartition("\n")
    return int(status), body + result.stderr


def create_join_token(peer: PeerProcess, **body: Any) -> str:
    """Create a token for joining the peer's cluster."""
    return str(peer.post("/api/v1/tokens/join", body)["token"])


def assert_join_refused(peer: PeerProcess, *phrases: str) -> None:
    """Assert that the peer exits with code 5 and prints all phrases, but no traceback."""
    assert peer.wait_exit(30) == 5, peer.output()
    for phrase in phrases:
        assert phrase in peer.output()
    assert "Traceback" not in peer.output()


def ca_keys(peer: PeerProcess) -> list[Path]:
    return list(peer.data.glob("identity/authority-*.key"))
