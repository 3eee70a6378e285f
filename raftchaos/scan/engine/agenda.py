"""Decides which trials are due: those of every check at every site or, in a replay, those of a single finding."""

from __future__ import annotations

import asyncio
import itertools
from collections import defaultdict
from collections.abc import Iterable, Sequence
from typing import Any, Final

import msgspec

from raftchaos.scan.checks.framework.check import BaseCheck, CheckErrors
from raftchaos.scan.engine.coverage import Plans
from raftchaos.scan.engine.findings import findings_of
from raftchaos.scan.engine.trial_log import Confirmed, TrialLog, conclude
from raftchaos.scan.model.cases import AnyTrial, Exemption, Gap, NotApplicable, NotTested, Site
from raftchaos.scan.results.replay_id import Replay
from raftchaos.scan.results.scan_result import ScanResult
from raftchaos.scan.workloads.base import Workload

_GONE: Final = NotApplicable("trial_gone", "the check no longer needs the replayed trial")


class Agenda:
    """Asks every check about every site, records the answers as cases, and hands out each trial once."""

    def __init__(self, workload: Workload[Any, Any, Any], checks: Sequence[BaseCheck], errors: CheckErrors) -> None:
        self._workload = workload
        self._checks = checks
        self._planning_checks = [check for check in checks if not check.is_observer]
        self._errors = errors
        self.plans = Plans()
        self._planners: defaultdict[bytes, dict[str, None]] = defaultdict(dict)
        self._finished: set[bytes] = set()
        self.pending: dict[bytes, AnyTrial] = {}
        workload.note_checks(self._planning_checks, is_replay=False)

    async def plan(self) -> None:
        """Bring the cases and the pending trials up to date with what the workload knows."""
        self.plans.forget_unplanned()
        for site in self._workload.sites():
            await asyncio.sleep(0)  # The same event loop renews the lease, which a large API would outlast.
            for check in self._planning_checks:
                if self._workload.owns_case(check, site):
                    self._open_case(check, site, self._ask(check, site))
        self._add(self._workload.exploratory_trials())

    def finish(self, trial: AnyTrial) -> None:
        """Record that a trial will not run again."""
        del self.pending[trial.key]
        self._finished.add(trial.key)

    def reopen(self, trial: AnyTrial) -> None:
        """Record that a trial must run again."""
        self._finished.discard(trial.key)
        self.pending[trial.key] = trial

    def planners_of(self, trial: AnyTrial) -> tuple[str, ...]:
        """Return the names of the checks that have asked for a trial."""
        return tuple(self._planners[trial.key])

    def judges_of(self, trial: AnyTrial) -> Sequence[BaseCheck]:
        """Return the checks that judge a trial."""
        return self._checks

    def is_decided(self) -> bool:
        """Return whether nothing that the target does from now on can change the result."""
        return False

    def complete(self, result: ScanResult) -> ScanResult:
        """Add what follows from the selection of trials to the result."""
        return result

    def _ask(self, check: BaseCheck, site: Site) -> list[AnyTrial | Exemption]:
        return self._errors.call(check, lambda: list(self._workload.plan(check, site)), [Gap.CHECK_FAILED])

    def _open_case(self, check: BaseCheck, site: Site, items: Sequence[AnyTrial | Exemption]) -> None:
        self.plans.add(check.name, site, items)
        trials = _trials_among(items)
        self._add(trials)
        for trial in trials:
            self._planners[trial.key][check.name] = None

    def _add(self, trials: Iterable[AnyTrial]) -> None:
        for trial in trials:
            if trial.key not in self._finished:
                self.pending.setdefault(trial.key, trial)


class ReplayAgenda(Agenda):
    """Hands out the trial of one finding.

    Some trials are planned only after others, and a fix may make a trial unnecessary. While no check plans the replayed
    trial, the trials that could lead to it therefore run. They can show the finding again, but the replay passes only
    by its own trial, or if the check no longer applies.

    A fix may also move the trial. Once a write is in a transaction, for example, the check tests it by losing the reply
    to COMMIT. Any trial with the same faults that the check plans for the site therefore counts as the replay's own.
    """

    def __init__(
        self,
        workload: Workload[Any, Any, Any],
        checks: Sequence[BaseCheck],
        errors: CheckErrors,
        replay: Replay,
        trial_log: TrialLog,
    ) -> None:
        super().__init__(workload, checks, errors)
        self._trial_log = trial_log
        self._replay = replay
        self._has_found_trial = False
        self._site_of_notes: Site | None = None
        """The site of a case that only lists what the check cannot see in the request, as a whole scan would."""
        (self._check,) = (check for check in checks if check.name == replay.check)
        workload.note_checks([self._check], is_replay=True)

    async def plan(self) -> None:
        replay = self._replay
        sites = list(filter(replay.selects_site, self._workload.sites()))
        if not sites and self._check.spans_dependencies:  # Such a check plans all trials of a request at any call.
            sites = [site for site in self._workload.sites() if site.call and replay.selects_request(site.request)][:1]
        exploratory = [
            trial for trial in self._workload.exploratory_trials() if replay.selects_request(trial.site.request)
        ]
        plans = (self._ask(check, site) for site in sites for check in self._planning_checks)
        nearby = _trials_among(itertools.chain.from_iterable(plans))
        conditional = [trial for site in sites for trial in self._workload.conditional_trials(site)]
        own_items = [item for site in sites for item in self._ask(self._check, site)]
        own_trials = _trials_among(own_items)
        replayed = [
            *filter(replay.selects_trial, [*nearby, *exploratory, *conditional]),
            *filter(replay.selects_faults, own_trials),
        ]
        if replayed:
            self._has_found_trial = True
            if self._check.spans_dependencies:  # Each of its trials can show the same finding.
                replayed += own_trials
                if notes := [item for item in own_items if isinstance(item, NotTested)]:
                    self._site_of_notes = Site(replayed[0].site.request)
                    self._open_case(self._check, self._site_of_notes, notes)
            if self._check.compares_trials:
                self._add(own_trials)
            self._open_case(self._check, replayed[0].site, replayed)
            return
        if sites:
            # There are several if the trial affects a whole dependency. Such a trial belongs to the first call.
            own_plan = self._ask(self._check, sites[0])
            self._open_case(self._check, sites[0], own_plan)
            if not _trials_among(own_plan) and Gap.COLD_CALL not in own_plan:  # An outage may bring such a call about.
                return
        self._add([*nearby, *exploratory] if self._check.needs_exploration else nearby)

    def _ask(self, check: BaseCheck, site: Site) -> list[AnyTrial | Exemption]:
        items = super()._ask(check, site)
        if not check.has_unrelated_trials:
            return items
        return [item for item in items if isinstance(item, Exemption) or self._replay.selects_faults(item)] or [_GONE]

    def finish(self, trial: AnyTrial) -> None:
        super().finish(trial)
        findings = findings_of(conclude(self._trial_log), (), self._errors) if self._check.spans_dependencies else ()
        if any(map(self._replay.selects_finding, findings)):
            for needless in list(self.pending.values()):
                super().finish(needless)

    def judges_of(self, trial: AnyTrial) -> Sequence[BaseCheck]:
        return [self._check] if self.planners_of(trial) else []

    def is_decided(self) -> bool:
        is_final = not self._check.judges_aftermath
        return is_final and any(isinstance(entry, Confirmed) for entry in self._trial_log)

    def complete(self, result: ScanResult) -> ScanResult:
        gap = None
        is_undecided = any(case.site != self._site_of_notes for case in result.not_tested)
        if not result.cases:
            gap = Gap.CALL_GONE
        elif not result.findings and (is_undecided or (result.passed and not self._has_found_trial)):
            gap = Gap.UNDECIDED_REPLAY
        has_finding = any(map(self._replay.selects_finding, result.findings))
        return msgspec.structs.replace(
            result, is_replay=True, has_replayed_finding=has_finding, stopped_by=result.stopped_by or gap
        )


def _trials_among(items: Iterable[AnyTrial | Exemption]) -> list[AnyTrial]:
    return [item for item in items if not isinstance(item, Exemption)]
