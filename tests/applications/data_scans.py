"""Scan small services on real libraries that damage data, replay their findings, and scan their repaired versions."""

from __future__ import annotations

import argparse
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from functools import partial
from pathlib import Path

from raftchaos.scan.results.scan_result import ScanResult
from tests.support.services.data_services.catalog import DATA_CHECKS, SERVICES, DataService, data_dependencies
from tests.support.services.sample_shops.scans import run_scan, running_peer


def _check_service(folder: Path, service: DataService, runs: int, options: list[str]) -> str:
    """Assert that only the weak version has findings, and return a summary of its last scan."""
    if service.only_check:
        options = []
    with data_dependencies(folder, service.needed_protocol) as ports, running_peer(folder) as peer:

        def scan(*replay: str, repaired: bool) -> ScanResult:
            return run_scan(peer, *options, *replay, *service.scan_arguments(folder, ports, repaired=repaired))

        for run in range(runs):
            result = scan(repaired=True)
            assert not result.findings, f"false: {[finding.description for finding in result.findings]}"
            if service.check is None:
                continue
            result = scan(repaired=False)
            finding = next((finding for finding in result.findings if finding.check == service.check), None)
            assert finding is not None, f"missed: {service.check}"
            if run == 0:
                assert scan(f"--replay={finding.replay}", repaired=False).has_replayed_finding, "not replayed"
                fixed = scan(f"--replay={finding.replay}", repaired=True)
                assert fixed.is_complete, f"the replay does not decide the repaired version: {fixed.stopped_by}"
                assert not fixed.findings, "the replay fails in the repaired version"
    checks = ", ".join(finding.check for finding in result.findings) or "no finding"
    return f"{checks}; {result.trials} trials, {result.duration_seconds:.0f} s"


def check_services(services: Sequence[DataService], check: Callable[[Path, DataService], str], jobs: int) -> bool:
    """Check each service in a folder of its own, print the summaries, and return whether no assertion has failed."""

    def is_right(service: DataService) -> bool:
        folder = Path(tempfile.mkdtemp(prefix="raftchaos-data-"))
        try:
            summary = check(folder, service)
        except (AssertionError, subprocess.SubprocessError) as error:
            print(f"WRONG  {service.name}: {error}\n    The logs are in {folder}.", flush=True)
            return False
        print(f"right  {service.name}: {summary}", flush=True)
        shutil.rmtree(folder)
        return True

    with ThreadPoolExecutor(jobs) as pool:
        results = list(pool.map(is_right, services))
    print(f"{sum(results)} of {len(results)} right")
    return all(results)


def main() -> int:
    """Return the exit code, which is 1 if a scan missed a weakness, reported a false one, or did not complete."""
    parser = argparse.ArgumentParser(prog="python -m tests.applications.data_scans", description=__doc__)
    parser.add_argument("names", nargs="*", help="the services to scan; default: all")
    parser.add_argument("--runs", type=int, default=1, help="how often each version is scanned")
    parser.add_argument("--jobs", type=int, default=3, help="how many scans run side by side")
    parser.add_argument("--data-checks", action="store_true", help="run only the checks for damaged data")
    parser.add_argument("--repaired", action="store_true", help="scan only the repaired versions")
    arguments = parser.parse_args()
    services = [service for service in SERVICES if service.check or not service.advice]
    by_name = {service.name: replace(service, check=None) if arguments.repaired else service for service in services}
    if unknown := set(arguments.names) - by_name.keys():
        parser.error(f"found {', '.join(unknown)}, expected some of {', '.join(by_name)}")
    options = [f"--check={name}" for name in DATA_CHECKS if arguments.data_checks]
    selected = [by_name[name] for name in arguments.names or by_name]
    return int(
        not check_services(selected, partial(_check_service, runs=arguments.runs, options=options), arguments.jobs)
    )


if __name__ == "__main__":
    sys.exit(main())
