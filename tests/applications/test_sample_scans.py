"""Scans of small services on real libraries find their weakness, and do not find it once it is repaired.

A sample with library advice is repaired by pasting in the code that the report prints. Its first scan also tests the
source locations: a comment `calls:` in a sample names the calls that its line makes.
"""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from enum import StrEnum
from pathlib import Path

import pytest

from raftchaos.proxy.results.calls import CallKind
from raftchaos.scan.advice.catalog import CATALOG
from raftchaos.scan.results.finding_details import SourceLine
from raftchaos.scan.results.scan_result import Finding, Problem, ScanResult
from tests.support.error_budgets import CountMistakes, ErrorBudget
from tests.support.services.data_services.catalog import SERVICES, SOURCES, DataService, data_dependencies
from tests.support.services.data_services.pairs import PAIR_SAMPLES, PairSample, recording_providers
from tests.support.services.sample_shops.catalog import SCAN_TIMEOUT_SECONDS
from tests.support.services.sample_shops.scans import run_scan

pytestmark = [pytest.mark.servers, pytest.mark.timeout(3600)]  # Each scan and replay has a limit of its own.

_MAX_MISSING_LINES_SHARE = 0.1
_ADVICE_TIMEOUT_SECONDS = 4
"""This allows for a ping that times out after 1 s, followed by libpq's shortest timeout for connecting, 2 s."""


class Location(StrEnum):
    """How the line that a finding shows compares with the comments of its sample."""

    RIGHT = "right"
    MISSING = "missing"
    WRONG = "wrong"


def _marked_calls(shown: SourceLine) -> str:
    return (SOURCES.parent / shown.file).read_text().splitlines()[shown.line - 1].partition(" calls: ")[2]


def _judge_location(finding: Finding, result: ScanResult) -> Location | None:
    """Return None for a finding that is about a whole dependency and shows no line."""
    if not finding.details.location:
        return Location.MISSING if finding.site.call else None
    marked_calls = _marked_calls(finding.details.location[0])
    call = finding.site.call
    learned_calls = [learned for request in result.requests for learned in request.calls]
    is_right = call.replace(" public.", " ") in marked_calls.split(", ")  # Prisma names the schema of PostgreSQL.
    if finding.check == "failover":
        is_right = any(learned.kind is CallKind.WRITE and learned.name in marked_calls for learned in learned_calls)
    elif finding.description.problem is Problem.IDEMPOTENCY_KEY:
        is_right = marked_calls.startswith("POST ")  # The repeated call is shown, and not the one that has failed.
    elif finding.description.problem is Problem.TRANSACTION_RETRY and not is_right:
        is_right = marked_calls.startswith("update ")  # The damaged update precedes the call that has failed.
    elif finding.description.problem is Problem.ROW_LOCK and not is_right:
        is_right = marked_calls == f"INSERT {finding.damage.tables[0]}"  # The duplicate may precede the held call.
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


@dataclass(frozen=True)
class Sample:
    """A service with running dependencies."""

    service: DataService
    folder: Path
    ports: dict[str, int]

    def scan(self, *options: str, repaired: bool, is_inconclusive: bool = False) -> ScanResult:
        """Scan one version of the service."""
        name = f"samples/{self.service.name}-{'repaired' if repaired else 'weak'}"
        return self._run(*options, repaired=repaired, name=name, is_inconclusive=is_inconclusive)

    def replay(self, finding: Finding, *, repaired: bool) -> ScanResult:
        """Replay a finding in one version of the service."""
        return self._run(f"--replay={finding.replay}", repaired=repaired)

    def check_weakness(self, weak: ScanResult, *, replays: bool) -> None:
        """Assert that the service's check has a finding, which replays in the weak version only."""
        finding = next((finding for finding in weak.findings if finding.check == self.service.check), None)
        assert finding is not None, f"found {[each.fingerprint for each in weak.findings]}, not {self.service.check}"
        if replays:
            assert self.replay(finding, repaired=False).has_replayed_finding
            fixed = self.replay(finding, repaired=True)
            assert fixed.is_complete, f"the replay does not decide the repaired version: {fixed.stopped_by}"
            assert not fixed.findings

    def _run(self, *options: str, repaired: bool, name: str | None = None, is_inconclusive: bool = False) -> ScanResult:
        arguments = self.service.scan_arguments(self.folder, self.ports, repaired=repaired)
        timeout_seconds = _ADVICE_TIMEOUT_SECONDS if self.service.advice else SCAN_TIMEOUT_SECONDS
        return run_scan(
            self.folder,
            *options,
            *arguments,
            timeout_seconds=timeout_seconds,
            is_inconclusive=is_inconclusive,
            name=name,
        )


@pytest.fixture
def sample(service: DataService, tmp_path: Path) -> Iterator[Sample]:
    with data_dependencies(tmp_path, service.needed_protocol) as ports:
        yield Sample(service, tmp_path, ports)


def _service_cases(services: Iterable[DataService]) -> list[object]:
    """Return a case for each service. The release tier has the first with each weakness, and the few in Java."""
    cases: list[object] = []
    seen_kinds = set()
    for service in services:
        problems = frozenset(service.shown_problems) if service.advice else frozenset()
        kind = (service.check or service.only_check, problems)
        marks = [pytest.mark.soak] if kind in seen_kinds and service.runtime != "java" else []
        cases.append(pytest.param(service, id=f"{service.runtime}-{service.name}", marks=marks))
        seen_kinds.add(kind)
    return cases


@pytest.mark.parametrize("service", _service_cases(service for service in SERVICES if service.advice))
def test_the_printed_advice_repairs_a_sample(
    service: DataService, sample: Sample, count_mistakes: CountMistakes, replays_findings: bool
) -> None:
    before = sample.scan("--report=before.md", "--report=before.json", repaired=False)
    after = sample.scan("--report=after.md", repaired=True)

    assert _find_mistakes(service, before, after) == []
    assert CATALOG[service.advice].code in (sample.folder / "before.md").read_text()
    locations = []
    for finding in before.findings:
        location = _judge_location(finding, before)
        assert location is not Location.WRONG, f"{finding.fingerprint} shows {finding.details.location[0]}"
        if location is not None:
            locations.append(location)
    missing_lines = ErrorBudget(f"findings without their line in {service.runtime}", _MAX_MISSING_LINES_SHARE)
    count_mistakes(missing_lines, locations.count(Location.MISSING), len(locations))
    if service.check:
        assert not after.findings
        sample.check_weakness(before, replays=replays_findings)


@pytest.mark.parametrize("service", _service_cases(service for service in SERVICES if not service.advice))
def test_only_the_weak_version_damages_data(service: DataService, sample: Sample, replays_findings: bool) -> None:
    assert not sample.scan(repaired=True).findings
    if service.check:
        sample.check_weakness(sample.scan(repaired=False), replays=replays_findings)


@pytest.mark.parametrize(("pair", "service"), [pytest.param(pair, pair.service, id=pair.name) for pair in PAIR_SAMPLES])
def test_a_pair_damages_data_until_it_is_repaired_as_advised(
    pair: PairSample, sample: Sample, replays_findings: bool
) -> None:
    with recording_providers(sample.ports) as providers:
        (finding,) = sample.scan(repaired=False).findings

        assert pair.has_damage(sample.ports, providers)
        assert pair.harm in f"{finding.description.title} {finding.description.text}"
        assert pair.fix in finding.description.fix
        details = finding.details
        assert details.fix_code == (CATALOG[pair.library_advice].code if pair.library_advice else "")
        lines = (*details.location[:1], details.read_location, details.partner_location, details.partner_read_location)
        assert set(details.pair) <= {f"POST /{line.function}" for line in filter(None, lines)}
        assert all(map(_marked_calls, filter(None, lines)))
        if replays_findings:
            assert sample.replay(finding, repaired=False).has_replayed_finding
        providers.clear()

        repaired = sample.scan(repaired=True, is_inconclusive=not pair.races_after_repair)

        assert not repaired.findings
        assert not pair.has_damage(sample.ports, providers)
        assert bool(repaired.passed) is pair.races_after_repair
        if replays_findings:
            replay = sample.replay(finding, repaired=True)
            assert replay.is_complete
            assert not replay.findings
