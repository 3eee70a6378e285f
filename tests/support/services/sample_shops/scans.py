"""Run `raftchaos scan` on a sample shop, and compare its findings with the planted weaknesses."""

from __future__ import annotations

import os
import signal
import subprocess
from collections.abc import Collection, Sequence
from pathlib import Path

import msgspec

from raftchaos.scan.model.cases import Gap
from raftchaos.scan.results.scan_result import Finding, ReportWithResult, ScanResult
from raftchaos.scan.results.verdict import Policy, decide
from tests.support.live_scans import live_scan
from tests.support.services.sample_shops.catalog import PAYMENTS, SCAN_TIMEOUT_SECONDS, Weakness

_MAX_SCAN_SECONDS = 900  # This only ends a scan that hangs. That of a weak shop normally takes 200 s.
_STOP_SECONDS = 20
_EXIT_PASSED = 0
_EXIT_FINDINGS = 1
_EXIT_INCONCLUSIVE = 4
_REQUEST_NOT_SCANNED = (Gap.REQUEST_FAILS, Gap.SERVICE_DOWN)


def run_scan(
    folder: Path,
    *arguments: str,
    timeout_seconds: float | None = SCAN_TIMEOUT_SECONDS,
    is_inconclusive: bool = False,
    name: str | None = None,
    may_stay_broken: Collection[str] = (),
) -> ScanResult:
    """Run `raftchaos scan` in a folder, and assert that it completes with the exit code of its findings.

    Args:
        folder: The working directory, which receives `scan.json` and `scan.log`.
        arguments: The options, optionally followed by `--` and a command.
        timeout_seconds: The scan's `--timeout`, or None for its default.
        is_inconclusive: Whether the scan must end without a verdict instead.
        name: The name for `live_scan`.
        may_stay_broken: The requests that are known not to recover. A replay of another finding does not say why.
    """
    options = ["--output=json"]
    options.append("--min-coverage=0")  # The callers assert on the cases that matter to them.
    if timeout_seconds is not None:
        options.append(f"--timeout={timeout_seconds}s")
    report_file = folder / "scan.json"
    log_file = folder / "scan.log"
    # The options of the enclosing test run, such as its retries, must not reach a flow that runs pytest.
    environment = {key: value for key, value in os.environ.items() if not key.startswith("PYTEST_")}
    with live_scan(name) as command, report_file.open("wb") as report, log_file.open("wb") as log:
        process = subprocess.Popen(
            [*command, *options, *arguments], stdout=report, stderr=log, cwd=folder, env=environment
        )
        try:
            exit_code = process.wait(_MAX_SCAN_SECONDS)
        finally:
            process.send_signal(signal.SIGTERM)
            process.wait(_STOP_SECONDS)
    assert exit_code in (_EXIT_PASSED, _EXIT_FINDINGS, _EXIT_INCONCLUSIVE), (
        f"exit code {exit_code}\n{log_file.read_text()}"
    )
    assert b'"result":' in report_file.read_bytes(), log_file.read_text()
    result = msgspec.json.decode(report_file.read_bytes(), type=ReportWithResult).result
    if is_inconclusive or result.stopped_by is Gap.CALL_GONE:  # A repair may replace the call of a replayed finding.
        assert exit_code == _EXIT_INCONCLUSIVE
        return result
    is_ended_by_finding = bool(result.findings) and result.stopped_by is Gap.INVARIANT_BROKEN
    broken_requests = {restart.request for restart in result.restarts}
    is_known_damage = bool(broken_requests) and broken_requests.issubset(may_stay_broken)
    has_only_known_damage = is_known_damage and result.stopped_by is Gap.UNEXPLAINED_DAMAGE
    assert result.is_complete or is_ended_by_finding or has_only_known_damage, (
        result.stopped_by,
        result.missed_dependencies,
        log_file.read_text(),
    )
    exit_code_without_findings = (
        _EXIT_INCONCLUSIVE if decide(result, Policy(min_coverage=0)).obstacles else _EXIT_PASSED
    )
    assert exit_code == (_EXIT_FINDINGS if result.findings else exit_code_without_findings)
    return result


def find_mistakes(result: ScanResult, weaknesses: Sequence[Weakness]) -> list[str]:
    """Describe each weakness that a scan missed, each false finding, and each request that it could not scan."""
    # The name of a captured HTTP dependency contains its port, so the protocol identifies a dependency here.
    dependencies = {
        dependency.name: PAYMENTS if dependency.protocol == "http" else dependency.protocol
        for dependency in result.dependencies
    }

    def matches(finding: Finding, weakness: Weakness) -> bool:
        return (
            finding.check == weakness.check
            and dependencies[finding.dependency] in weakness.dependencies
            and (weakness.request is None or finding.requests == (weakness.request,))
        )

    missed = [weakness for weakness in weaknesses if not any(matches(finding, weakness) for finding in result.findings)]
    false = [finding for finding in result.findings if not any(matches(finding, weakness) for weakness in weaknesses)]
    unscanned = [entry for entry in result.not_tested if entry.reason in _REQUEST_NOT_SCANNED]
    return [
        *(f"missed: {weakness}" for weakness in missed),
        *(f"false: {finding}" for finding in false),
        *(f"not scanned: {entry}" for entry in unscanned),
    ]
