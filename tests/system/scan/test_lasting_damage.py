"""Tests that a scan finds and replays what outlasts or hides a fault, and that its advice repairs it."""

from pathlib import Path

import pytest

from raftchaos.scan.checks.failover import OLD_CONNECTION_OPEN
from raftchaos.scan.results.scan_result import ScanResult
from tests.support.requirements import require_programs
from tests.support.services.sample_shops.deployment import SOURCES, running_dependencies, shop_command
from tests.support.services.sample_shops.scans import run_scan

BACKGROUND_WORK = {"POST /reindex": ["clear_flag"], "POST /receipt": ["send_receipts"]}


@pytest.mark.release
@pytest.mark.servers
@pytest.mark.timeout(300)
@pytest.mark.parametrize(
    ("check", "work", "evidence"),
    [
        ("cache", "GET /cached", "cache_required"),
        ("cache", "GET /currency", "lasting_change"),
        ("recovery", "POST /reindex", "lasting_change"),
        # The restart that an outage makes necessary is a finding, even if another check has needed that outage.
        ("wrong_status", "POST /receipt", "lasting_change"),
        ("failover", "POST /sql_write", "stays_on_replica"),
        ("failover", "POST /rarely_pooled_write", "stays_on_replica"),
        ("failover", "POST /redis_write", "stays_on_replica"),
        ("empty_result", "GET /empty_list", "empty_success"),
        ("empty_result", "GET /empty_reply", "empty_success"),
        ("leak", "GET /leaked_slot", "lasting_change"),
        ("leak", "GET /leaked_connection", "connections_leaked"),
        ("isolation", "GET /shared_pool", "other_requests_blocked"),
        ("background", "subscribe", "lasting_change"),
        ("background", "listen", "lasting_change"),
        ("background", "poll", "lasting_change"),
    ],
)
def test_a_weakness_replays_until_it_is_repaired(tmp_path: Path, check: str, work: str, evidence: str) -> None:
    requests = ["GET /status"] if check == "background" else [work, "GET /status"]
    background_work = [work] if check == "background" else BACKGROUND_WORK.get(work, [])
    sample = f"lasting-damage/{work.rpartition('/')[2]}"
    with running_dependencies(tmp_path) as ports:

        def scan(option: str, *, repaired: bool, name: str | None = None) -> ScanResult:
            shop = shop_command("python", ports, repaired=repaired)
            command = [*shop.arguments[:-1], str(SOURCES / "lasting_damage_shop.py"), *background_work]
            return run_scan(
                tmp_path, option, *shop.url_options(requests), "--", *command, timeout_seconds=1.5, name=name
            )

        finding, *others = scan(f"--check={check}", repaired=False, name=f"{sample}-weak").findings
        # That request cannot do without its cache either, which is a milder weakness of the same check.
        assert [other.fingerprint for other in others] == (["cache:redis:no_fallback"] if "currency" in work else [])
        assert finding.evidence["code"] == evidence
        assert scan(f"--replay={finding.replay}", repaired=False).has_replayed_finding
        repaired = scan(f"--replay={finding.replay}", repaired=True, name=f"{sample}-repaired")

    assert repaired.passed
    assert not repaired.findings


@pytest.mark.servers
@pytest.mark.timeout(300)
@pytest.mark.parametrize("repaired", [False, True])
def test_a_failover_is_tried_at_each_dependency_of_a_flow(tmp_path: Path, repaired: bool) -> None:
    require_programs("curl")
    steps = ["POST /sql_write", "POST /redis_write"]
    with running_dependencies(tmp_path) as ports:
        shop = shop_command("python", ports, repaired=repaired)
        command = [*shop.arguments[:-1], str(SOURCES / "lasting_damage_shop.py")]
        flow = " && ".join(f"curl --fail --request {url.removeprefix('--url=')}" for url in shop.url_options(steps))
        result = run_scan(tmp_path, "--check=failover", f"--flow={flow}", "--", *command, timeout_seconds=1.5)

    assert {finding.site.request for finding in result.findings} == set(() if repaired else steps)
    assert {case.site.request for case in result.passed} == set(steps if repaired else ())


@pytest.mark.release
@pytest.mark.servers
@pytest.mark.timeout(300)
def test_a_read_only_connection_that_stays_open_and_unused_is_not_a_passed_failover(tmp_path: Path) -> None:
    with running_dependencies(tmp_path) as ports:
        shop = shop_command("python", ports, repaired=False)
        command = [*shop.arguments[:-1], str(SOURCES / "lasting_damage_shop.py")]
        urls = shop.url_options(["POST /once_pooled_write"])
        result = run_scan(tmp_path, "--check=failover", *urls, "--", *command, is_inconclusive=True)

    assert not result.findings
    assert not result.passed
    assert OLD_CONNECTION_OPEN.code in {case.reason for case in result.cases}
