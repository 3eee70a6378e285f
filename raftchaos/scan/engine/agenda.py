"""Decides which trials are due: those of every check at every site or, in a replay, those of a single finding."""

import asyncio
from collections import defaultdict
from collections.abc import Collection, Iterable, Sequence
from typing import Any, Final

import msgspec

from raftchaos.scan.checks.framework.check import BaseCheck, CheckErrors
from raftchaos.scan.engine.coverage import Plans
from raftchaos.scan.engine.findings import findings_of
from raftchaos.scan.engine.trial_log import Confirmed, TrialLog, conclude
from raftchaos.scan.model.cases import AnyTrial, Exemption, Gap, NotApplicable, NotTested, Site
from raftchaos.scan.results.replay_id import Replay
from raftchaos.scan.results.scan_result import ScanResult
from raftchaos.scan.workloads.base import Planner

_GONE: Final = NotApplicable("trial_gone", "the check no longer needs the replayed trial")


class Agenda:
    """Asks every check about every site, records the answers as cases, and hands out each trial once."""

    def __init__(self, planner: Planner[Any, Any], checks: Sequence[BaseCheck], errors: CheckErrors) -> None:
        self._planner = planner
        self._checks = checks
        self._planning_checks = [check for check in checks if not check.is_observer]
        self._errors = errors
        self.plans = Plans()
        self.pending: dict[bytes, AnyTrial] = {}
        self.postponed: dict[bytes, AnyTrial] = {}
        """The finished trials that were skipped as `Gap.POSTPONED`."""
        self._planners: defaultdict[bytes, dict[str, None]] = defaultdict(dict)
        self._finished: set[bytes] = set()
        self._ever_finished: set[bytes] = set()
        self._former_candidates: set[bytes] = set()
        planner.checks = self._planning_checks
        planner.judges = checks

    @property
    def finished_count(self) -> int:
        """The number of trials that have run or have been skipped, even if they must run again. It never falls."""
        return len(self._ever_finished)

    @property
    def planned_count(self) -> int:
        """The number of trials that are finished or pending."""
        return len(self._ever_finished) + sum(key not in self._ever_finished for key in self.pending)

    async def plan_first_round(self) -> bool:
        """Make the next trials of the first round pending, and return whether there are any.

        This opens no case, since a check may choose other trials once it knows all requests.
        """
        for candidates in self._planner.first_round():
            new_trials = [trial for trial in candidates.trials if trial.key not in self._former_candidates]
            if new_trials:
                self._former_candidates.update(trial.key for trial in new_trials)
                self._add(await self._planned_among(new_trials, candidates.requests))
            if self.pending:
                return True
        return bool(self.pending)

    async def _planned_among(self, candidates: Sequence[AnyTrial], requests: Collection[str]) -> list[AnyTrial]:
        """Return the candidates that are exploratory, or that a check plans at a site of one of `requests`."""
        keys = {trial.key for trial in candidates}
        planned = {trial.key: trial for trial in self._planner.exploratory_trials() if trial.key in keys}
        for site in self._planner.sites():
            if site.request not in requests:
                continue
            await asyncio.sleep(0)  # The same event loop renews the lease, which a large API would outlast.
            for check in self._planning_checks:
                for trial in _trials_among(self._ask(check, site) or ()):
                    if trial.key in keys:
                        planned[trial.key] = trial
                        self._planners[trial.key][check.name] = None
        return [planned[trial.key] for trial in candidates if trial.key in planned]

    async def plan(self) -> None:
        """Bring the cases and the pending trials up to date with what the workload knows."""
        self.plans.forget_unplanned()
        trials = []
        for site in self._planner.sites():
            await asyncio.sleep(0)  # See `_planned_among`.
            for check in self._planning_checks:
                if (items := self._ask(check, site)) is not None:
                    trials += self._open_case(check, site, items)
        self._add([*trials, *self._planner.exploratory_trials()])

    def finish(self, trial: AnyTrial) -> None:
        """Record that a trial need not run again."""
        self.pending.pop(trial.key, None)
        self.postponed.pop(trial.key, None)
        self._finished.add(trial.key)
        self._ever_finished.add(trial.key)

    def reopen(self, trial: AnyTrial) -> None:
        """Record that a trial must run again, and alone."""
        self._finished.discard(trial.key)
        self.pending[trial.key] = trial
        self._planner.schedule([trial], apart=True)

    def resume_postponed(self) -> None:
        """Make the postponed trials pending again."""
        self.allow_again(self.postponed.values())
        self._add(self.postponed.values())
        self.postponed.clear()

    def allow_again(self, trials: Iterable[AnyTrial]) -> None:
        """Let the next `plan` hand out some finished trials once more."""
        self._finished.difference_update(trial.key for trial in trials)

    def separate(self, trials: Sequence[AnyTrial]) -> None:
        """Schedule the pending ones among `trials` so that they do not run together again."""
        self._planner.schedule([trial for trial in trials if trial.key in self.pending], apart=True)

    def planners_of(self, trial: AnyTrial) -> tuple[str, ...]:
        """Return the names of the checks that have asked for a trial."""
        return tuple(self._planners[trial.key])

    def judges_of(self, trial: AnyTrial) -> Sequence[BaseCheck]:
        """Return the checks that judge a trial."""
        return self._checks

    def finish_needless_trials(self) -> None:
        """Finish the pending trials that the findings so far make needless. In a whole scan, there are none."""

    def is_decided(self) -> bool:
        """Return whether nothing that the target does from now on can change the result."""
        return False

    def complete(self, result: ScanResult) -> ScanResult:
        """Return the result, with whatever this agenda has to add to it. Only a replay adds anything."""
        return result

    def _ask(self, check: BaseCheck, site: Site) -> list[AnyTrial | Exemption] | None:
        """Return a check's plan for a site, or None if that case belongs to another shard."""

        def make_plan() -> list[AnyTrial | Exemption] | None:
            items = self._planner.plan(check, site)
            return None if items is None else list(items)

        after_error: list[AnyTrial | Exemption] = [Gap.CHECK_FAILED]
        return self._errors.call(check, make_plan, after_error)

    def _open_case(self, check: BaseCheck, site: Site, items: Sequence[AnyTrial | Exemption]) -> list[AnyTrial]:
        """Record the plan of a case, and return its trials."""
        self.plans.add(check.name, site, items)
        trials = _trials_among(items)
        for trial in trials:
            self._planners[trial.key][check.name] = None
        return trials

    def _add(self, trials: Iterable[AnyTrial]) -> None:
        new_trials = []
        for trial in trials:
            if trial.key not in self._finished and trial.key not in self.pending:
                self.pending[trial.key] = trial
                new_trials.append(trial)
        self._planner.schedule(new_trials)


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
        planner: Planner[Any, Any],
        checks: Sequence[BaseCheck],
        errors: CheckErrors,
        replay: Replay,
        trial_log: TrialLog,
    ) -> None:
        super().__init__(planner, checks, errors)
        self._trial_log = trial_log
        self._replay = replay
        self._has_found_trial = False
        self._site_of_notes: Site | None = None
        """The site of a case that only lists what the check cannot see in the request, as a whole scan would."""
        (self._check,) = (check for check in checks if check.name == replay.check)
        planner.checks = [self._check]
        planner.is_replay = True

    async def plan_first_round(self) -> bool:
        """Return False, since a replay has no rounds."""
        return False

    async def plan(self) -> None:
        replay = self._replay
        sites = self._replayed_sites()
        exploratory = [
            trial for trial in self._planner.exploratory_trials() if replay.selects_request(trial.site.request)
        ]
        nearby: list[AnyTrial] = []
        conditional: list[AnyTrial] = []
        own_items: list[AnyTrial | Exemption] = []
        for site in sites:
            for check in self._planning_checks:
                nearby += _trials_among(self._ask(check, site))
            conditional += self._planner.conditional_trials(site)
            own_items += self._ask(self._check, site)
        replayed = [
            *filter(replay.selects_trial, [*nearby, *exploratory, *conditional]),
            *filter(replay.selects_faults, _trials_among(own_items)),
        ]
        if replayed:
            self._plan_replayed_trials(replayed, own_items)
            return
        if sites:
            # Several sites match if the trial affects a whole dependency. Such a trial belongs to the first call.
            own_plan = self._ask(self._check, sites[0])
            own_trials = self._open_case(self._check, sites[0], own_plan)
            self._add(own_trials)
            if not own_trials and Gap.COLD_CALL not in own_plan:  # An outage may bring such a call about.
                return
        self._add([*nearby, *exploratory] if self._check.needs_exploration else nearby)

    def _replayed_sites(self) -> list[Site]:
        all_sites = list(self._planner.sites())
        sites = list(filter(self._replay.selects_site, all_sites))
        if sites or not self._check.spans_dependencies:
            return sites
        # Such a check plans all trials of a request at any call.
        return [site for site in all_sites if site.call and self._replay.selects_request(site.request)][:1]

    def _plan_replayed_trials(self, replayed: list[AnyTrial], own_items: Sequence[AnyTrial | Exemption]) -> None:
        self._has_found_trial = True
        own_trials = _trials_among(own_items)
        if self._check.spans_dependencies:  # Each of its trials can show the same finding.
            replayed = [*replayed, *own_trials]
            if notes := [item for item in own_items if isinstance(item, NotTested)]:
                self._site_of_notes = Site(replayed[0].site.request)
                self._open_case(self._check, self._site_of_notes, notes)
        if self._check.compares_trials:
            self._add(own_trials)
        self._add(self._open_case(self._check, replayed[0].site, replayed))

    def _ask(self, check: BaseCheck, site: Site) -> list[AnyTrial | Exemption]:
        items = super()._ask(check, site) or []
        if not check.has_unrelated_trials:
            return items
        return [item for item in items if isinstance(item, Exemption) or self._replay.selects_faults(item)] or [_GONE]

    def finish_needless_trials(self) -> None:
        findings = findings_of(conclude(self._trial_log), (), self._errors) if self._check.spans_dependencies else ()
        if any(map(self._replay.selects_finding, findings)):
            for needless in list(self.pending.values()):
                self.finish(needless)

    def judges_of(self, trial: AnyTrial) -> Sequence[BaseCheck]:
        return [self._check] if self.planners_of(trial) else []

    def is_decided(self) -> bool:
        is_final = not self._check.judges_recovery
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
