"""Tests of how the servers on this machine are recognized."""

from __future__ import annotations

import socket
from pathlib import Path

from raftchaos.cli.onboarding.experiments import parse_dependency


def test_a_service_at_an_unusual_port_is_known_by_its_program() -> None:
    process_name_file = Path("/proc/self/comm")
    original_name = process_name_file.read_text()
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = listener.getsockname()[1]
        assert parse_dependency(f"127.0.0.1:{port}")[0] == f"port-{port}"
        process_name_file.write_text("mongod")
        try:
            assert parse_dependency(f"127.0.0.1:{port}")[0] == "mongodb"
        finally:
            process_name_file.write_text(original_name.strip())
