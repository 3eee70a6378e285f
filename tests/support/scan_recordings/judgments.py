"""Lets the present checks judge a scan recording, each history with the knowledge of its time."""

import functools
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from raftchaos.scan.checks.framework.check import BaseCheck, Check, DeploymentCheck, JobCheck, Judgment, Weakness
from raftchaos.scan.checks.framework.registry import select_checks
from raftchaos.scan.engine.trial_log import fingerprint
from raftchaos.scan.history.deployments import DeploymentHistory
from raftchaos.scan.history.requests import History
from raftchaos.scan.model.cases import AnyTrial, Exemption
from raftchaos.scan.model.trials import Trial
from raftchaos.scan.planning import after_response
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.recording.entries import Entry, Occasion, ScanOptions
from raftchaos.scan.results.scan_result import Dependency, Finding
from raftchaos.scan.workloads.judging import judge_deployment, judge_request, judge_worker
from tests.support.scan_findings import confirmed_findings

_select_checks_once = functools.cache(select_checks)
"""The search of all installed packages for checks takes longer than the judgment of a small recording."""


class TrialJudgment(NamedTuple):
    """What a check has concluded from one history."""

    check: BaseCheck
    trial: AnyTrial
    occasion: Occasion
    judgment: Judgment

    @property
    def fingerprint(self) -> str | None:
        """The fingerprint of the weakness, if the check has seen one."""
        return fingerprint(self.check, self.trial, self.judgment) if isinstance(self.judgment, Weakness) else None


@dataclass
class JudgedScan:
    """The judgments of a recording, in order, and what else the checks have derived from it."""

    knowledge: Knowledge
    judgments: list[TrialJudgment] = field(default_factory=list)
    dependencies: list[Dependency] = field(default_factory=list)
    plans: list[tuple[str, Trial | Exemption]] = field(default_factory=list)
    """The name of a check and an item of its plans, which are made with the final knowledge."""
    planned_trials: set[tuple[str, bytes]] = field(default_factory=set)
    """The name of a check and the key of a trial that it has asked for, after learning or at the end."""

    def weaknesses(self) -> list[TrialJudgment]:
        """Return the weaknesses of the trials, without those of their reproductions."""
        return [each for each in self.judgments if each.fingerprint and each.occasion is not Occasion.REPRODUCTION]

    def findings(self) -> tuple[Finding, ...]:
        """Return the weaknesses that the recording also reproduces, or that need no reproduction, as findings."""
        reproduced = {each.fingerprint for each in self.judgments if each.occasion is Occasion.REPRODUCTION}
        confirmed: dict[tuple[str, bytes, str | None], TrialJudgment] = {}
        for each in self.judgments:
            if each.occasion in (Occasion.REPRODUCTION, Occasion.PRELIMINARY):
                continue
            if each.check.judges_latest_counts:
                confirmed[each.check.name, each.trial.key, None] = each
            elif each.fingerprint and (
                each.fingerprint in reproduced or each.judgment.is_reproduced or not each.check.needs_reproduction
            ):
                confirmed[each.check.name, each.trial.key, each.fingerprint] = each
        weaknesses = [(each.check, each.trial, each.judgment) for each in confirmed.values() if each.fingerprint]
        return confirmed_findings(weaknesses, self.dependencies)

    def results(self) -> list[TrialJudgment]:
        """Return each check's last judgment of each of its own trials. In other trials, only a weakness counts."""
        results = {}
        for each in self.judgments:
            key = (each.check.name, each.trial.key)
            is_own = key in self.planned_trials or self.knowledge.is_replay or not isinstance(each.check, Check)
            is_revised = each.occasion is Occasion.NOTICED_LATER and each.judgment is not None
            if is_own and not each.check.is_observer and (each.occasion is Occasion.TRIAL or is_revised):
                results[key] = each
        return list(results.values())


def judge_recording(entries: Iterable[Entry], *, with_all_checks: bool = False, with_plans: bool = True) -> JudgedScan:
    """Judge the histories of a recording with the checks that its scan has run, or with all. Their errors propagate.

    Without plans, which saves time, the result has no `plans` and no `results`.
    """
    (options, _), *later_entries = entries
    kind = (Check, DeploymentCheck) if options.worker_settings is None else JobCheck
    selection = {} if with_all_checks else {"only": options.only_checks, "skip": options.skipped_checks}
    selected = _select_checks_once(kind, **selection)
    checks = (*selected.checks, *selected.observers)
    knowledge = Knowledge(options.settings, is_replay=options.is_replay, has_invariant=options.has_invariant)
    scan = JudgedScan(knowledge)
    for value, occasion in later_entries:
        if isinstance(value, Dependency):
            scan.dependencies.append(value)
        elif occasion is None:
            knowledge.observe(value)
        else:
            if with_plans and not scan.judgments:
                _plan(checks, scan)
            scan.judgments += _judge(checks, value, occasion, knowledge, options)
    if with_plans:
        _plan(checks, scan)
    return scan


def _judge(
    checks: Sequence[BaseCheck], history: Any, occasion: Occasion, knowledge: Knowledge, options: ScanOptions
) -> Iterator[TrialJudgment]:
    if isinstance(history, History):
        kind, judge, context = Check, judge_request, knowledge
    elif isinstance(history, DeploymentHistory):
        kind, judge, context = DeploymentCheck, judge_deployment, knowledge
    else:
        kind, judge, context = JobCheck, judge_worker, options.worker_settings
    for check in checks:
        if isinstance(check, kind) and (check.judges_recovery or occasion is not Occasion.NOTICED_LATER):
            judgment = judge(check, history, context) if history.took_effect or check.judges_recovery else None
            yield TrialJudgment(check, history.trial, occasion, judgment or history.gap)


def _plan(checks: Sequence[BaseCheck], scan: JudgedScan) -> None:
    scan.plans = [
        (check.name, item)
        for check in checks
        if isinstance(check, Check) and not check.is_observer
        for item in _plans_of(check, scan.knowledge)
    ]
    scan.planned_trials |= {(name, item.key) for name, item in scan.plans if isinstance(item, Trial)}


def _plans_of(check: Check, knowledge: Knowledge) -> Iterator[Trial | Exemption]:
    if check.plan_after_response is not None:
        for site, job in after_response.sites(knowledge).items():
            yield from check.plan_after_response(knowledge.profiles[site.request], job, knowledge)
        return
    for profile in filter(check.applies_to, knowledge.working_profiles):
        for call in profile.all_calls.values():
            yield from check.plan(profile, call, knowledge)
    if check.plan_background is not None:
        for call in knowledge.background_calls.values():
            yield from check.plan_background(call, knowledge)
