"""The interface between the engine and a workload."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Iterable, Sequence
from typing import Final, Generic, Protocol, TypeVar

from raftchaos.experiments.results.finding_details import TimelineEvent
from raftchaos.proxy.results.calls import Call
from raftchaos.scan.checks.framework.check import BaseCheck, Judgment, Weakness
from raftchaos.scan.evidence.stacks import Stack
from raftchaos.scan.model.cases import AnyTrial, Exemption, Gap, Site
from raftchaos.scan.model.trials import Phase
from raftchaos.scan.planning.pace import Cost
from raftchaos.scan.proxies.tracer import Tracer
from raftchaos.scan.results.scan_result import Dependency, ScanResult
from raftchaos.scan.results.sites import CountedSite, SiteKind
from raftchaos.scan.source_lines.inspector import Inspector

_TYPICAL_COST: Final = Cost(kind=None, seconds=6.0)
"""That of a trial which starts or stops a program, or works off a backlog."""


class AnyHistory(Protocol):
    """The history of a trial of any workload, as the engine sees it."""

    @property
    def trial(self) -> AnyTrial:
        """The trial that was run."""

    @property
    def took_effect(self) -> bool:
        """Whether the faults affected what they were meant for."""

    @property
    def gap(self) -> Gap | None:
        """The reason why no check can pass this trial, or None. It is set if the faults did not take effect."""


CheckT = TypeVar("CheckT", bound=BaseCheck)
TrialT = TypeVar("TrialT", bound=AnyTrial)
HistoryT = TypeVar("HistoryT", bound=AnyHistory)


class Workload(ABC, Generic[CheckT, TrialT, HistoryT]):
    """The work that a target does during a scan, and the procedures by which its trials are carried out.

    Any asynchronous method may raise `ScanStopped`.
    """

    tracer: Tracer
    """The connection to the proxies. The engine reverts its faults at the end."""
    has_verification = False
    """Whether the user's own verification follows the trials."""

    # ---- Planning

    @abstractmethod
    async def learn(self) -> None:
        """Watch the target without faults."""

    @abstractmethod
    def sites(self) -> Iterable[Site]:
        """Return every site that is known so far, including those that cannot get faults."""

    @abstractmethod
    def plan(self, check: CheckT, site: Site) -> Iterable[TrialT | Exemption]:
        """Return a check's plan for a site."""

    def owns_case(self, check: CheckT, site: Site) -> bool:
        """Return whether a case belongs to this scan, rather than to another shard."""
        return True

    def exploratory_trials(self) -> Iterable[TrialT]:
        """Return the trials that no check has to plan, because they may reveal further sites."""
        return ()

    def conditional_trials(self, site: Site) -> Iterable[TrialT]:
        """Return the trials that checks plan only if measurements give a reason. A replay needs no such reason."""
        return ()

    def note_checks(self, checks: Sequence[CheckT], *, is_replay: bool) -> None:
        """Take into account which checks plan trials, so that nothing runs which only others would need."""

    def next_batch(self, pending: dict[bytes, TrialT]) -> Sequence[TrialT]:
        """Choose the next trial, or several that can run at the same time. `pending` is in the order of planning."""
        return [next(iter(pending.values()))]

    def phase_of(self, trial: TrialT) -> Phase | None:
        """Return the phase of a pending trial, or None if the workload has no phases."""
        return None

    def cost_of(self, trial: TrialT) -> Cost:
        """Return a first guess of the time that a trial takes."""
        return _TYPICAL_COST

    def reason_to_skip(self, trial: TrialT, *, has_similar_finding: bool) -> Exemption | None:
        """Return why a trial is not worth its time, or None if it is."""
        return None

    def known_history(self, trial: TrialT) -> HistoryT | None:
        """Return the history that a trial would have, if an earlier one was the same experiment."""
        return None

    # ---- Running

    async def prepare_batch(self, batch: Sequence[TrialT]) -> None:
        """Take the steps before trials during which the target's output is no evidence."""

    @abstractmethod
    async def run(self, batch: Sequence[TrialT]) -> Sequence[HistoryT]:
        """Carry out trials, and return their histories. A trial that gets none is offered again.

        Raises:
            UsageError, FaultRefused: The batch is a single trial, and the peer cannot inject its faults.
        """

    def attempts_allowed(self, trial: TrialT) -> int:
        """Return how often a trial is run if its faults do not take effect."""
        return 1

    async def look_for_late_damage(self, upcoming: Sequence[TrialT]) -> None:
        """Examine the target before the next trials or, if there are none, for the last time."""

    def take_revisions(self) -> Sequence[HistoryT]:
        """Return the histories that later events have changed since the previous call."""
        return ()

    def take_suspects(self) -> Sequence[TrialT]:
        """Return the trials that have come under suspicion since the previous call, and must run again."""
        return ()

    def take_preliminary_histories(self) -> Sequence[HistoryT]:
        """Return the runs since the previous call that decide no trial. What they show against the target counts."""
        return ()

    def unverified_trials(self) -> Sequence[TrialT]:
        """Return the trials that have been judged, but whose aftermath is not known yet."""
        return ()

    # ---- Judging

    @abstractmethod
    def judge(self, check: CheckT, history: HistoryT) -> Judgment:
        """Return a check's judgment of a history."""

    async def passes_control(self, history: HistoryT) -> bool:
        """Return whether a trial goes well without its faults. A workload without controls reproduces nothing."""
        return False

    async def repeat(self, history: HistoryT, grace_seconds: float) -> HistoryT:
        """Run a trial again after its control, and leave the target alone for some time after the faults."""
        # The engine calls this only after a passed control, so a workload without controls need not override it.
        raise NotImplementedError

    def shows_delay(self, check: CheckT, first: HistoryT, repetition: HistoryT) -> bool:
        """Return whether the work that the first run has lacked came late in a repetition, which has passed."""
        return False

    async def does_the_same_without_faults(self, history: HistoryT) -> bool:
        """Return whether a run without faults explains a suspicious history."""
        return False

    def kind_of(self, trial: TrialT) -> object:
        """Return a value that is equal for trials so similar that a failed reproduction in one stands for all."""
        return trial.key

    def has_seen_damage(self) -> bool:
        """Return whether the target has exited or stayed broken at any time, even if no trial could be blamed."""
        return False

    def note_finding(self, check: CheckT, history: HistoryT, weakness: Weakness) -> None:
        """Take into account that a trial shows a confirmed weakness."""

    def note_unconfirmed_weakness(self, trial: TrialT) -> None:
        """Take into account that a trial has shown a weakness which is not confirmed. It may run again."""

    # ---- The result

    def is_slow(self, trial: TrialT) -> bool:
        """Return whether a trial is more than a quick failure of a call."""
        return False

    def counted_site(self, site: Site, item: TrialT | Exemption) -> CountedSite:
        """Return the site whose coverage an item counts for. `site` is the one for which a check has planned it."""
        return CountedSite(SiteKind.EVENT, site)

    def timelines(
        self, history: HistoryT, weakness: Weakness
    ) -> tuple[Sequence[TimelineEvent], Sequence[TimelineEvent]]:
        """Return the events of a trial, and those of the same work without faults."""
        return (), ()

    def can_locate_between_trials(self, trial: TrialT) -> bool:
        """Return whether `waiting_stacks` is quick for a trial's finding, and unlikely to disturb the next trials."""
        return False

    async def waiting_stacks(
        self, history: HistoryT, calls: Sequence[Call | None], inspector: Inspector
    ) -> Sequence[Sequence[Stack]]:
        """Hold some calls, and return the stacks that wait for each. None stands for the call of the trial."""
        return ()

    def dependencies(self) -> tuple[Dependency, ...]:
        """Return the dependencies to which the target has connected."""
        clients = sorted(self.tracer.clients.values(), key=lambda client: client.proxy)
        return tuple(Dependency(client.proxy, client.protocol.value, client.library) for client in clients)

    def complete(self, result: ScanResult) -> ScanResult:
        """Add what only this workload knows to the result."""
        return result
