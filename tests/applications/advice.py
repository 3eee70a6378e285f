"""Scan a sample for each piece of library advice, paste in the code that the report prints, and scan it again.

The first scans also measure the source locations: a comment `calls:` in a sample names the calls that its line makes.
"""

from __future__ import annotations

import argparse
import sys
import textwrap
from collections import Counter
from enum import StrEnum
from functools import partial
from pathlib import Path

from raftchaos.proxy.results.calls import CallKind
from raftchaos.scan.advice.catalog import CATALOG
from raftchaos.scan.results.scan_result import Finding, Problem, ScanResult
from tests.applications.data_scans import check_services
from tests.support.services.data_services.catalog import RUNTIMES, SERVICES, SOURCES, DataService, data_dependencies
from tests.support.services.sample_shops.scans import run_scan, running_peer

_MIN_RIGHT_SHARE = 0.9
_SCAN_TIMEOUT_SECONDS = 4
"""This allows for a ping that times out after 1 s, followed by libpq's shortest timeout for connecting, 2 s."""


class Location(StrEnum):
    """How the line that a finding shows compares with the comments of its sample."""

    RIGHT = "right"
    MISSING = "missing"
    WRONG = "wrong"


def _judge_location(finding: Finding, result: ScanResult) -> Location | None:
    """Return None for a finding that is about a whole dependency and shows no line."""
    if not finding.details.location:
        return Location.MISSING if finding.site.call else None
    shown = finding.details.location[0]
    source = SOURCES.parent / shown.file
    marked_calls = source.read_text().splitlines()[shown.line - 1].partition(" calls: ")[2]
    call = finding.site.call
    learned_calls = [learned for request in result.requests for learned in request.calls]
    is_right = call in marked_calls.split(", ")
    if finding.check == "failover":
        is_right = any(learned.kind is CallKind.WRITE and learned.name in marked_calls for learned in learned_calls)
    elif finding.description.problem is Problem.IDEMPOTENCY_KEY:
        is_right = marked_calls.startswith("POST ")  # The repeated call is shown, and not the one that has failed.
    elif finding.description.problem is Problem.TRANSACTION_RETRY and not is_right:
        is_right = marked_calls.startswith("update ")  # The damaged update precedes the call that has failed.
    elif all(call != learned.name for learned in learned_calls):
        is_right = bool(marked_calls)  # An outage or a pool's handshake affects any line that uses the dependency.
    return Location.RIGHT if is_right else Location.WRONG


def _find_mistakes(service: DataService, before: ScanResult, after: ScanResult) -> list[str]:
    advised = [finding for finding in before.findings if finding.details.fix_code == CATALOG[service.advice].code]
    missed = service.shown_problems - {finding.description.problem for finding in advised}
    mistakes = [f"no finding has the advice for {problem}" for problem in missed]
    may_remain = {each.fingerprint for each in before.findings if each.check in service.unfixed and each not in advised}
    mistakes += [
        f"after the fix: {finding.fingerprint}: {finding.description.text}"
        for finding in after.findings
        if finding.fingerprint not in may_remain
    ]
    untested = {finding.check for finding in advised} - {case.check for case in after.passed}
    return mistakes + [f"after the fix, no case of {check} has passed" for check in untested]


def _check_advice(folder: Path, service: DataService, locations: list[tuple[str, Location]]) -> str:
    """Assert that the advice is printed and helps, add to `locations`, and return a summary."""
    with data_dependencies(folder, service.needed_protocol) as ports, running_peer(folder) as peer:
        scan = partial(run_scan, peer, timeout_seconds=_SCAN_TIMEOUT_SECONDS)
        reports = ("--report=before.md", "--report=before.json")
        before = scan(*reports, *service.scan_arguments(folder, ports, repaired=False))
        after = scan("--report=after.md", *service.scan_arguments(folder, ports, repaired=True))
    mistakes = _find_mistakes(service, before, after)
    if textwrap.indent(CATALOG[service.advice].code, "    ") not in (folder / "before.md").read_text():
        mistakes.append("the report does not print the code that was pasted")
    labels = []
    for finding in before.findings:
        location = _judge_location(finding, before)
        labels.append(f"{finding.check} ({location or 'no'} line)")
        if location is not None:
            locations.append((service.runtime, location))
        if location is Location.WRONG:
            mistakes.append(f"wrong line for {finding.site.call or finding.check}: {finding.details.location[0]}")
    summary = f"{', '.join(labels)}; {before.duration_seconds:.0f} s, then {after.duration_seconds:.0f} s"
    assert not mistakes, "\n    ".join([summary, *mistakes])
    return summary


def main() -> int:
    """Return the exit code, which is 1 if any advice fails, a line is wrong, or a runtime has too few right lines."""
    parser = argparse.ArgumentParser(prog="python -m tests.applications.advice", description=__doc__)
    parser.add_argument("names", nargs="*", help="samples, or the runtimes python, node and java; default: all")
    parser.add_argument("--jobs", type=int, default=2, help="how many scans run side by side")
    arguments = parser.parse_args()
    samples = [service for service in SERVICES if service.advice]
    known_names = [*RUNTIMES.values(), *(service.name for service in samples)]
    names = set(arguments.names or RUNTIMES.values())
    if unknown := names.difference(known_names):
        parser.error(f"found {', '.join(unknown)}, expected some of {', '.join(known_names)}")
    selected = [service for service in samples if names & {service.name, service.runtime}]
    locations: list[tuple[str, Location]] = []
    has_passed = check_services(selected, partial(_check_advice, locations=locations), arguments.jobs)
    for runtime in sorted(names.intersection(RUNTIMES.values())):
        counts = Counter(location for name, location in locations if name == runtime)
        print(f"Lines in {runtime}: {', '.join(f'{counts[location]} {location}' for location in Location)}")
        if counts[Location.RIGHT] < _MIN_RIGHT_SHARE * counts.total():
            print(f"WRONG  {runtime}: expected at least {_MIN_RIGHT_SHARE:.0%} right lines")
            has_passed = False
    return int(not has_passed)


if __name__ == "__main__":
    sys.exit(main())
