"""Shards and their merged report, from the command line, on our sample service and a real Redis."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from raftchaos.common.subprocesses.ports import free_port
from raftchaos.scan.model.cases import CaseStatus
from tests.support.services import deployed_service
from tests.support.services.real_servers import redis
from tests.support.services.sample_shops.scans import run_scan

pytestmark = [pytest.mark.release, pytest.mark.servers, pytest.mark.timeout(300)]


def scan_shard(folder: Path, number: int, mode: str, paths: list[str]) -> Path:
    """Scan one of two shards with its own service and Redis, and return its report."""
    folder = folder / str(number)
    folder.mkdir()
    port = free_port()
    report = folder / "shard.json"
    options = [f"--shard={number}/2", f"--report={report}", "--check=wrong_status", "--check=startup"]
    options += [f"--url=http://127.0.0.1:{port}{path}" for path in paths]
    with redis(folder) as redis_port:
        service = [sys.executable, deployed_service.__file__, str(port), str(redis_port), mode]
        run_scan(folder, *options, "--", *service, timeout_seconds=2)
    return report


def merge(*reports: Path) -> subprocess.CompletedProcess[bytes]:
    command = [sys.executable, "-m", "raftchaos.cli.main", "merge", "--output=json", *reports]
    return subprocess.run(command, capture_output=True, timeout=60, check=False)


def test_only_all_shards_together_pass(tmp_path: Path) -> None:
    first, second = (scan_shard(tmp_path, number, "strict", ["/banner", "/stock"]) for number in (1, 2))

    assert merge(first, second).returncode == 0
    assert merge(second).returncode == 4
    assert merge(first, first).returncode == 2
    earlier = json.loads(second.read_bytes())
    earlier["result"]["cases"][0] |= {"status": CaseStatus.NOT_TESTED, "reason": "test_skipped", "explanation": ""}
    second.write_text(json.dumps(earlier))
    assert b"'test_skipped', which this version lacks" in merge(first, second).stdout
    second.write_bytes(second.read_bytes()[:100])
    assert merge(first, second).returncode == 2


def test_the_shard_of_a_start_learns_that_the_request_of_another_needs_no_redis(tmp_path: Path) -> None:
    reports = [scan_shard(tmp_path, number, "strict", ["/banner", "/banner?again"]) for number in (1, 2)]

    merged = merge(*reports)

    assert merged.returncode == 1
    (finding,) = json.loads(merged.stdout)["result"]["findings"]
    assert finding["fingerprint"] == "startup:redis:needs_optional"
    assert len(finding["sites"]) == 1
