"""The conclusions of a scan: its findings, the checks that passed, and those that were not reached."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final

from msgspec.structs import replace

from raftchaos.core.scan import matrix
from raftchaos.core.scan.checks.base import Weakness
from raftchaos.core.scan.knowledge import Knowledge
from raftchaos.core.scan.learning import RequestProfile
from raftchaos.core.scan.trials import Trial
from raftchaos.model.scan.calls import ProxyClient
from raftchaos.model.scan.results import (
    CheckName,
    Dependency,
    Finding,
    LearnedCall,
    NotReached,
    NotReachedReason,
    PassedCheck,
    ScannedRequest,
    ScanResult,
    Severity,
)

_MAX_LISTED_NAMES: Final = 50
"""The number of requests or calls that one entry of the result lists."""


def fingerprint(check: CheckName, trial: Trial, weakness: Weakness) -> str:
    """Return the identifier that all observations of one root cause share."""
    return ":".join(filter(None, (check, trial.dependency, weakness.cause)))


class Conclusions:
    """Collects the conclusion from each trial, and assembles the result."""

    def __init__(self) -> None:
        self.findings: dict[str, Finding] = {}
        """The findings by their fingerprints."""
        self._passed: dict[PassedCheck, None] = {}
        self._not_reached: dict[NotReached, tuple[str, ...]] = {}
        """The names of the calls that were not reached, for each entry without its calls."""

    def add_finding(self, check: CheckName, trial: Trial, weakness: Weakness) -> Finding:
        """Record a new finding, or add the trial's request and call to the finding that has the same root cause."""
        key = fingerprint(check, trial, weakness)
        finding = self.findings.get(key) or Finding(
            key, check, weakness.severity, (), trial.dependency, (), trial.faults, weakness.evidence
        )
        self.findings[key] = replace(
            finding,
            severity=min(finding.severity, weakness.severity, key=list(Severity).index),
            requests=_extended(finding.requests, trial.request),
            calls=_extended(finding.calls, trial.call),
        )
        return self.findings[key]

    def has_finding(self, check: CheckName, dependency: str) -> bool:
        return any(finding.check is check and finding.dependency == dependency for finding in self.findings.values())

    def add_pass(self, check: CheckName, trial: Trial) -> None:
        self._passed[PassedCheck(check, trial.request, trial.dependency)] = None

    def add_not_reached(self, reason: NotReachedReason, checks: Sequence[CheckName], trial: Trial) -> None:
        """Record that a trial has no result for these checks or, if there are none, for the matrix."""
        for check in checks or (None,):
            entry = NotReached(reason, check, trial.request, trial.dependency)
            self._not_reached[entry] = _extended(self._not_reached.get(entry, ()), trial.call)

    def result(
        self, knowledge: Knowledge, clients: Iterable[ProxyClient], impossible: Iterable[NotReached]
    ) -> ScanResult:
        """Return the result so far. A check has passed only if all of its trials for a request and dependency have."""
        dependencies = describe_dependencies(knowledge, clients)
        failed = {
            PassedCheck(finding.check, request, finding.dependency)
            for finding in self.findings.values()
            for request in finding.requests
        }
        untried = [*impossible, *(replace(entry, calls=calls) for entry, calls in self._not_reached.items())]
        not_reached = [entry for entry in untried if _as_check(entry) not in failed]
        undecided = {_as_check(entry) for entry in not_reached}
        return ScanResult(
            dependencies=dependencies,
            requests=describe_requests(knowledge, dependencies),
            findings=tuple(sorted(self.findings.values(), key=lambda finding: list(Severity).index(finding.severity))),
            passed=tuple(check for check in self._passed if check not in failed and check not in undecided),
            not_reached=(*_not_learned(knowledge, dependencies), *not_reached),
        )


def describe_dependencies(knowledge: Knowledge, clients: Iterable[ProxyClient]) -> tuple[Dependency, ...]:
    background_keys = sorted(knowledge.background.keys)
    return tuple(
        Dependency(
            client.proxy,
            client.protocol.value,
            client.library,
            tuple(name for proxy, name in background_keys if proxy == client.proxy)[:_MAX_LISTED_NAMES],
        )
        for client in sorted(clients, key=lambda client: client.proxy)
    )


def describe_requests(knowledge: Knowledge, dependencies: Sequence[Dependency]) -> tuple[ScannedRequest, ...]:
    names = [dependency.name for dependency in dependencies]
    return tuple(
        ScannedRequest(
            profile.name,
            profile.writes,
            profile.outcome,
            profile.seconds,
            tuple(LearnedCall(call.dependency, call.name, call.kind, call.count) for call in profile.calls),
            matrix.needs(profile, names, knowledge),
            matrix.failing_combinations(profile, knowledge),
        )
        for profile in knowledge.profiles.values()
    )


def _not_learned(knowledge: Knowledge, dependencies: Sequence[Dependency]) -> Iterable[NotReached]:
    """Return what no trial could be planned for: failing requests, unused dependencies and occasional calls."""
    working_profiles = knowledge.working_profiles
    for profile in knowledge.profiles.values():
        if not profile.outcome.is_good:
            yield NotReached(NotReachedReason.REQUEST_FAILS, request=profile.name)
        yield from _occasional_calls(profile)
    if working_profiles and not dependencies:
        yield NotReached(NotReachedReason.NO_CALLS)
    for dependency in dependencies:
        if working_profiles and not any(profile.may_use(dependency.name) for profile in working_profiles):
            yield NotReached(NotReachedReason.NO_CALLS, dependency=dependency.name)


def _occasional_calls(profile: RequestProfile) -> Iterable[NotReached]:
    """Return an entry for each dependency that a request calls only at times, so that it got no faults."""
    for dependency in sorted({proxy for proxy, _ in profile.occasional_calls} - set(profile.dependencies)):
        names = sorted(name for proxy, name in profile.occasional_calls if proxy == dependency)
        yield NotReached(
            NotReachedReason.CALL_NOT_HIT, None, profile.name, dependency, tuple(names[:_MAX_LISTED_NAMES])
        )


def _as_check(entry: NotReached) -> PassedCheck | None:
    return None if entry.check is None else PassedCheck(entry.check, entry.request, entry.dependency)


def _extended(names: tuple[str, ...], name: str) -> tuple[str, ...]:
    return (*names, name) if name and name not in names and len(names) < _MAX_LISTED_NAMES else names
