"""The coverage of a scan: what each check has planned at each site, and what has become of that.

The status of a case or a site is never set, but computed from the plans and the log of trials. A case is *passed* only
if at least one trial was planned for it, and every planned trial has passed. Whatever is forgotten is *not tested*.
"""

from collections import defaultdict
from collections.abc import Container, Iterable, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from msgspec.structs import replace

from raftchaos.scan.checks.framework.lasting_change import WORK_STOPPED
from raftchaos.scan.engine.findings import root_causes
from raftchaos.scan.engine.trial_log import Conclusion, Conclusions, is_suspicion
from raftchaos.scan.model.cases import (
    AnyTrial,
    Case,
    CaseStatus,
    Exemption,
    Gap,
    GapKind,
    NotApplicable,
    NotTested,
    Site,
    has_kind,
    kind_of_gap,
)
from raftchaos.scan.results.replay_id import Replay
from raftchaos.scan.results.sites import CountedSite, MissedTrials, SiteGap, SiteKind
from raftchaos.scan.workloads.base import Planner


@dataclass
class _CasePlan:
    trials: dict[bytes, AnyTrial] = field(default_factory=dict)
    exemptions: list[Exemption] = field(default_factory=list)


class Plans:
    """The trials that each check has asked for at each site, and its reasons for asking for no more."""

    def __init__(self) -> None:
        self.by_case: defaultdict[tuple[str, Site], _CasePlan] = defaultdict(_CasePlan)

    def add(self, check: str, site: Site, items: Sequence[AnyTrial | Exemption]) -> None:
        """Record the plan of a case. The trials of its earlier plans stay, but not their exemptions."""
        plan = self.by_case[check, site]
        plan.exemptions = [item for item in items if isinstance(item, Exemption)]
        plan.trials.update((item.key, item) for item in items if not isinstance(item, Exemption))

    def forget_unplanned(self) -> None:
        """Drop the cases that have no trial. The next round of planning adds those again whose sites still exist."""
        for key in [key for key, plan in self.by_case.items() if not plan.trials]:
            del self.by_case[key]


class _Lack(NamedTuple):
    """A reason why a site is not completely tested."""

    gap: Gap | NotTested
    substitute: object = None
    """The site, or the kind of trial, at which any decided trial makes up for it. None if nothing does."""


class Coverage:
    """The cases and the sites that follow from plans and conclusions. It changes neither.

    Args:
        unfinished: The reason for the trials that have not been judged.
    """

    def __init__(self, plans: Plans, conclusions: Conclusions, unfinished: Gap = Gap.CANCELLED) -> None:
        self._conclusions = conclusions
        self._unfinished = unfinished
        self._plans: defaultdict[tuple[str, Site], _CasePlan] = defaultdict(_CasePlan)
        for key, plan in plans.by_case.items():
            self._plans[key] = _CasePlan(dict(plan.trials), plan.exemptions)
        for conclusion in conclusions.values():
            if _shows_problem(conclusion):
                self._charge_to_cases(conclusion.check.name, conclusion.trial)

    def _charge_to_cases(self, check: str, trial: AnyTrial) -> None:
        """Add an unplanned trial to the check's cases at its site, so that its result counts for them."""
        if (check, trial.site) in self._plans and trial.key in self._plans[check, trial.site].trials:
            return
        plans = [plan for (name, site), plan in self._plans.items() if name == check and trial.site.includes(site)]
        if not any(trial.key in plan.trials for plan in plans):
            for plan in plans or [self._plans[check, trial.site]]:
                plan.trials[trial.key] = trial

    def _fingerprints(self, check: str, trial: AnyTrial) -> list[str]:
        conclusion = self._conclusions.get((check, trial.key))
        return [] if conclusion is None else list(conclusion.confirmed)

    def _result(self, check: str, trial: AnyTrial) -> Exemption | None:
        """Return why a check has not passed a trial, or None if it has passed it or has a finding."""
        conclusion = self._conclusions.get((check, trial.key))
        if conclusion is not None and conclusion.confirmed:
            return None
        if conclusion is None or conclusion.latest is None:
            return self._unfinished
        reason = conclusion.latest.reason
        if has_kind(reason, GapKind.UNTESTED):
            return reason
        if conclusion.unconfirmed:
            return Gap.NOT_REPRODUCED
        if conclusion.suspicions:
            return next(iter(conclusion.suspicions.values()))
        if isinstance(reason, NotTested) and is_suspicion(reason):
            # The suspicion has been cleared, or a finding explains it.
            return NotTested(reason.code, reason.explanation, GapKind.NOTE, remedy=reason.remedy, remark=reason.remark)
        return reason

    # ---- Cases

    def cases(self) -> tuple[Case, ...]:
        """Return all cases. One with a symptom has the fingerprint of the root cause."""
        causes = root_causes(self._conclusions)
        cases = []
        for (check, site), plan in self._plans.items():
            case = self._case(check, site, plan)
            cases.append(replace(case, fingerprints=tuple(causes.get(key, key) for key in case.fingerprints)))
        return tuple(cases)

    def _case(self, check: str, site: Site, plan: _CasePlan) -> Case:
        failed_trials = [trial for trial in plan.trials.values() if self._fingerprints(check, trial)]
        if failed_trials:
            fingerprints = dict.fromkeys(name for trial in failed_trials for name in self._fingerprints(check, trial))
            return Case(
                check=check,
                site=site,
                status=CaseStatus.FINDING,
                trials=tuple(trial.name for trial in failed_trials),
                fingerprints=tuple(fingerprints),
            )
        results = {key: self._result(check, trial) for key, trial in plan.trials.items()}
        passed_trials = tuple(plan.trials[key].name for key, result in results.items() if result is None)
        exemptions = [*plan.exemptions, *(result for result in results.values() if result is not None)]
        gaps = [self._with_ending(exemption) for exemption in exemptions if not isinstance(exemption, NotApplicable)]
        if passed_trials and not gaps:
            return Case(check, site, CaseStatus.PASSED, passed_trials)
        if exemptions and not gaps:
            return Case(check, site, CaseStatus.NOT_APPLICABLE, **_reason_fields(exemptions[0]))
        if any(isinstance(result, NotTested) for result in results.values()):
            # The check's own reason may explain why the fault has missed its call.
            gaps = [gap for gap in gaps if gap is not Gap.CALL_NOT_HIT]
        gap = min(gaps or [Gap.NOT_PLANNED], key=self._importance)
        return Case(check, site, CaseStatus.NOT_TESTED, gap_kind=kind_of_gap(gap), **_reason_fields(gap))

    def _with_ending(self, gap: Gap | NotTested) -> Gap | NotTested:
        """Replace `Gap.CANCELLED` with the actual reason why the scan has ended.

        A workload whose learning is interrupted reports `Gap.CANCELLED`, because it does not know that reason.
        """
        return self._unfinished if gap is Gap.CANCELLED else gap

    def _importance(self, gap: Gap | NotTested) -> tuple[bool, int]:
        """Return a key that puts the reason for trials that have not run first, and then the worst kind."""
        return (gap is not self._unfinished, list(GapKind).index(kind_of_gap(gap)))

    def decided_trials(self) -> tuple[str, ...]:
        """Return the IDs of the trials that a check has passed, and for which none lacks a run.

        Trials that differ only in the position of their call share an ID, which then needs all of them.
        """
        passed_trials = {}
        for conclusion in self._conclusions.values():
            if conclusion.latest is not None and conclusion.latest.reason is None:
                passed_trials[conclusion.trial.key] = conclusion.trial
        open_trials = []
        for (check, _), plan in self._plans.items():
            open_trials += [trial for trial in plan.trials.values() if isinstance(self._result(check, trial), Gap)]
        return tuple(sorted(_trial_ids(passed_trials.values()) - _trial_ids(open_trials)))

    # ---- Sites

    def sites(self, planner: Planner[Any, Any], *, is_verified: bool) -> tuple[CountedSite, ...]:
        """Return the sites for which a check needs a trial. One is complete if each check has decided its trials.

        A suspicious trial counts as decided, because its suspicion prevents a pass by itself.

        Args:
            is_verified: Whether the user's own verification has followed the trials.
        """
        lacks: defaultdict[CountedSite, list[_Lack]] = defaultdict(list)
        decided: set[object] = set()  # The sites and the kinds of the decided trials.
        tested: set[CountedSite] = set()  # Unlike `decided`, it leaves out the sites that only had a control.
        for (check, site), plan in self._plans.items():
            exemptions = plan.exemptions if plan.exemptions or plan.trials else [Gap.NOT_PLANNED]
            for exemption in exemptions:
                if gap := _untested(exemption, is_verified=is_verified):
                    lacks[planner.counted_site(site, gap)].append(_Lack(self._with_ending(gap)))
            for trial in plan.trials.values():
                result = self._result(check, trial)
                counted = planner.counted_site(site, trial)
                is_control = isinstance(result, NotApplicable)
                if (is_control and counted.kind is SiteKind.PAIR) or has_kind(result, GapKind.OUT_OF_SCOPE):
                    continue
                traits = planner.traits_of(trial)
                kind = (check, trial.site.dependency, traits.kind)
                if gap := _untested(result, is_verified=is_verified):
                    lacks[counted].append(self._lack(gap, counted, kind, is_slow=traits.is_slow))
                    continue
                lacks.setdefault(counted, [])
                decided.update((counted, kind))
                if not is_control:
                    tested.add(counted)
        sites = []
        for counted, own_lacks in lacks.items():
            gaps = self._remaining_gaps(own_lacks, decided)
            sites.append(replace(counted, gaps=gaps, is_partly_tested=bool(gaps) and counted in tested))
        return tuple(sites)

    def missed_trials(self, planner: Planner[Any, Any]) -> tuple[MissedTrials, ...]:
        """Return each site at which a planned trial has lacked the time, even if the site counts as tested."""
        checks_by_site: defaultdict[CountedSite, set[str]] = defaultdict(set)
        for (check, site), plan in self._plans.items():
            if Gap.CANCELLED in plan.exemptions and self._unfinished is Gap.OUT_OF_TIME:
                checks_by_site[planner.counted_site(site, Gap.OUT_OF_TIME)].add(check)
            for trial in plan.trials.values():
                if self._result(check, trial) in (Gap.OUT_OF_TIME, Gap.POSTPONED):
                    checks_by_site[planner.counted_site(site, trial)].add(check)
        return tuple(
            MissedTrials(counted.kind, counted.site, tuple(sorted(checks)))
            for counted, checks in checks_by_site.items()
        )

    def _remaining_gaps(self, lacks: Iterable[_Lack], decided: Container[object]) -> tuple[SiteGap, ...]:
        """Return the distinct gaps for which no decided trial makes up, the most important first."""
        gaps = [lack.gap for lack in lacks if lack.substitute not in decided]
        gaps.sort(key=self._importance)
        return tuple(dict.fromkeys(map(_site_gap, gaps)))

    def _lack(self, gap: Gap | NotTested, counted: CountedSite, kind: object, *, is_slow: bool) -> _Lack:
        """Return the gap of an undecided trial, together with the site or kind of trial that can make up for it.

        A call that has a decided trial does not need the slow ones that lacked the time to run or to end. At a
        dependency, another trial of the same check and kind replaces one that has run, but could not be decided.
        """
        if counted.kind is SiteKind.CALL and is_slow and gap in (Gap.OUT_OF_TIME, Gap.NO_OUTCOME):
            return _Lack(gap, substitute=counted)
        if counted.kind is SiteKind.DEPENDENCY and gap is not self._unfinished and not _needs_verification(gap):
            return _Lack(gap, substitute=kind)
        return _Lack(gap)


def _shows_problem(conclusion: Conclusion) -> bool:
    """Return whether a trial concerns the cases of a check even if the check has not planned it."""
    has_stopped_work = conclusion.latest is not None and conclusion.latest.reason == WORK_STOPPED
    return bool(conclusion.confirmed or conclusion.unconfirmed or conclusion.suspicions) or has_stopped_work


def _untested(result: Exemption | None, *, is_verified: bool) -> Gap | NotTested | None:
    """Return a result if it leaves its site untested."""
    if result is None or isinstance(result, NotApplicable) or kind_of_gap(result) is not GapKind.UNTESTED:
        return None
    return None if is_verified and _needs_verification(result) else result


def _needs_verification(gap: Gap | NotTested) -> bool:
    return isinstance(gap, NotTested) and gap.needs_verification


def _site_gap(gap: Gap | NotTested) -> SiteGap:
    return SiteGap(gap) if isinstance(gap, Gap) else SiteGap(gap.code, gap.text, gap.needs_verification, gap.parts)


def _trial_ids(trials: Iterable[AnyTrial]) -> set[str]:
    return {Replay.of("", trial).trial_id for trial in trials}


def _reason_fields(exemption: Exemption) -> dict[str, Any]:
    if isinstance(exemption, Gap):
        return {"reason": exemption}
    if isinstance(exemption, NotApplicable):
        return {"reason": exemption.code, "explanation": exemption.explanation}
    return {"reason": exemption.code, "explanation": exemption.text, "explanation_parts": exemption.parts}
