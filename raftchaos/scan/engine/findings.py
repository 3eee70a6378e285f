"""Derives the findings and the suspicions of a scan from the conclusions of its log."""

import itertools
from collections import defaultdict
from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from raftchaos.scan.advice.catalog import with_advice
from raftchaos.scan.checks.framework.check import CheckErrors
from raftchaos.scan.engine.trial_log import Conclusion, Conclusions, Confirmed, Occurrence, Seen
from raftchaos.scan.model.cases import AnyTrial, Gap, NotTested, Site
from raftchaos.scan.model.trials import Trial
from raftchaos.scan.results.finding_details import FindingDetails
from raftchaos.scan.results.replay_id import Replay
from raftchaos.scan.results.same_cause import join_same_cause
from raftchaos.scan.results.scan_result import Dependency, Description, Finding, Suspicion, severity_rank
from raftchaos.scan.wording.rows import describe_rows
from raftchaos.scan.wording.sentences import describe_guess, paragraph, without_backticks


def findings_of(
    conclusions: Conclusions,
    dependencies: Sequence[Dependency],
    errors: CheckErrors,
    details: Mapping[str, FindingDetails] | None = None,
) -> tuple[Finding, ...]:
    """Return one finding for each root cause, the most severe first. `details` is keyed by fingerprint."""
    findings = {}
    for key, occurrences in _by_fingerprint(conclusions).items():
        findings[key] = _finding(occurrences, dependencies, (details or {}).get(key, FindingDetails()), errors)
    for symptom_key, cause_key in root_causes(conclusions).items():
        findings[cause_key] = _with_symptom(findings[cause_key], findings.pop(symptom_key))
    joined = join_same_cause(with_advice(list(findings.values()), dependencies))
    return tuple(sorted(joined, key=lambda finding: severity_rank(finding.severity)))


def suspicions_of(
    conclusions: Conclusions, dependencies: Sequence[Dependency], errors: CheckErrors, unfinished: Gap
) -> tuple[Suspicion, ...]:
    """Return the weaknesses that are neither confirmed nor cleared, and the suspicious reasons of all trials.

    Args:
        unfinished: The reason for a weakness whose confirmation has not ended. Any other is flaky.
    """
    suspicions = []
    for conclusion in conclusions.values():
        for name, occurrence in conclusion.unconfirmed.items():
            code = unfinished if name in conclusion.awaiting_confirmation else Gap.NOT_REPRODUCED
            suspicions.append(_unconfirmed_weakness(occurrence, code, dependencies, errors))
        suspicions += [_suspicious_reason(conclusion, reason) for reason in conclusion.suspicions.values()]
    return tuple(dict.fromkeys(suspicions))


def _unconfirmed_weakness(
    occurrence: Seen, code: Gap, dependencies: Sequence[Dependency], errors: CheckErrors
) -> Suspicion:
    finding = _finding([occurrence], dependencies, FindingDetails(), errors)
    return Suspicion(
        code=code,
        check=occurrence.check.name,
        site=finding.site,
        subject=finding.fingerprint,
        explanation=paragraph(finding.description.text, finding.description.caveat),
        title=finding.description.title,
        severity=finding.severity,
        replay=finding.replay,
        flaw=next((flaw for flaw in finding.damage.flaws if flaw.is_observed), None),
    )


def _suspicious_reason(conclusion: Conclusion, reason: NotTested) -> Suspicion:
    return Suspicion(
        code=reason.code,
        check=conclusion.check.name,
        site=conclusion.trial.site,
        subject=_subject_of(conclusion.trial),
        explanation=reason.text,
        explanation_parts=reason.parts,
    )


def _subject_of(trial: AnyTrial) -> str:
    """Return what a suspicion is about. It leaves out the call, since all calls of a request may show the same."""
    if isinstance(trial, Trial) and trial.pair is not None:
        pair = trial.pair
        return f"{pair.earlier} of two users" if pair.is_of_two_users else f"{pair.earlier} beside {pair.later}"
    return trial.site.request or trial.site.dependency or trial.site.event


def _by_fingerprint(conclusions: Conclusions) -> dict[str, list[Confirmed]]:
    by_fingerprint: defaultdict[str, list[Confirmed]] = defaultdict(list)
    for conclusion in conclusions.values():
        for key, occurrence in conclusion.confirmed.items():
            by_fingerprint[key].append(occurrence)
    for same_cause in by_fingerprint.values():  # A finding shows its first trial, which must be its worst.
        same_cause.sort(key=lambda occurrence: occurrence.precedence)
    return by_fingerprint


def root_causes(conclusions: Conclusions) -> dict[str, str]:
    """Return the fingerprint of the root cause for that of each symptom. A symptom never counts as a cause."""
    causes = {}
    for (symptom_key, symptom), (cause_key, cause) in itertools.permutations(_by_fingerprint(conclusions).items(), 2):
        if _explains(cause, symptom):
            causes[symptom_key] = cause_key
    return {symptom_key: cause_key for symptom_key, cause_key in causes.items() if cause_key not in causes}


def _explains(cause: Sequence[Occurrence], symptom: Sequence[Occurrence]) -> bool:
    if all(cause[0].check.name in occurrence.weakness.symptom_of for occurrence in symptom):
        return _blamed_site(symptom[0]) in map(_blamed_site, cause)
    if symptom[0].check.name not in cause[0].check.explains:
        return False
    return {occurrence.trial.key for occurrence in symptom} <= {occurrence.trial.key for occurrence in cause}


def _blamed_site(occurrence: Occurrence) -> Site:
    site = occurrence.trial.site
    call = occurrence.weakness.call
    return Site(site.request, site.dependency if call is None else call.proxy)


def _with_symptom(cause: Finding, symptom: Finding) -> Finding:
    severity = min(cause.severity, symptom.severity, key=severity_rank)
    return replace(
        cause,
        severity=severity,
        symptoms=(*cause.symptoms, symptom.description),
        symptom_variants=(*cause.symptom_variants, symptom.as_variant()),
    )


def _finding(
    occurrences: Sequence[Occurrence], dependencies: Sequence[Dependency], details: FindingDetails, errors: CheckErrors
) -> Finding:
    check = occurrences[0].check
    trial = occurrences[0].trial
    weakness = occurrences[0].weakness
    finding = Finding(
        fingerprint=occurrences[0].fingerprint,
        check=check.base_name,
        cause=weakness.cause,
        severity=weakness.severity,
        sites=tuple(occurrence.trial.site for occurrence in occurrences),
        evidence=weakness.evidence,
        further_evidence=tuple(occurrence.weakness.evidence for occurrence in occurrences[1:]),
        replay=str(Replay.of(check.name, trial, weakness.cause)),
        damage=weakness.damage,
        rows=weakness.rows,
        details=details,
        call_position=weakness.call_position,
    )
    by_name = {dependency.name: dependency for dependency in dependencies}
    dependency = by_name.get(finding.dependency, Dependency(finding.dependency, protocol=""))
    dependency = replace(dependency, name=without_backticks(dependency.name))  # In a fix, backticks enclose code.
    fallback = Description(finding.fingerprint, check.summary, "Correct the check's `describe`, which has failed.")
    description = errors.call(check, lambda: check.describe(finding, dependency), fallback)
    description = replace(description, text=paragraph(description.text, describe_rows(weakness.rows)))
    if weakness.guess is not None:
        description = replace(description, text=f"{description.text} {describe_guess(weakness.guess)}.")
    return replace(finding, description=description)
