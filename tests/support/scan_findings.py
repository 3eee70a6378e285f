"""Turns weaknesses into findings, as a scan does once it has confirmed them."""

from collections.abc import Iterable, Sequence

from raftchaos.scan.checks.framework.check import BaseCheck, CheckErrors, Judgment, Weakness
from raftchaos.scan.engine.findings import findings_of
from raftchaos.scan.engine.trial_log import Confirmed, conclude
from raftchaos.scan.model.cases import AnyTrial
from raftchaos.scan.results.scan_result import Dependency, Finding


def confirmed_findings(
    judgments: Iterable[tuple[BaseCheck, AnyTrial, Judgment]], dependencies: Sequence[Dependency] = ()
) -> tuple[Finding, ...]:
    """Return the findings of judgments, each of which must be a weakness."""
    entries = []
    for check, trial, judgment in judgments:
        assert isinstance(judgment, Weakness), judgment
        entries.append(Confirmed(check, trial, judgment))
    errors = CheckErrors()
    findings = findings_of(conclude(entries), dependencies, errors)
    assert not errors.failed_checks, "a check has raised an exception while it described its finding"
    return findings
