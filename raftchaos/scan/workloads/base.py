"""The interfaces between the engine and a workload.

A `Workload` acts. Its `Planner` only computes: it says which trials there are, and in which order they should run. Its
`EvidenceSource` provides what a report shows beside a finding.
"""

from abc import ABC, abstractmethod
from collections.abc import Collection, Hashable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

from raftchaos.proxy.results.calls import Call
from raftchaos.scan.checks.framework.check import BaseCheck, Judgment, Weakness
from raftchaos.scan.evidence.shared_code import SharedCode
from raftchaos.scan.evidence.stacks import Stack
from raftchaos.scan.model.accepted_entries import FindingScope
from raftchaos.scan.model.cases import AnyHistory, AnyTrial, Exemption, Site
from raftchaos.scan.planning.pace import Cost
from raftchaos.scan.procedures.events import BatchListener, Control, Malfunction
from raftchaos.scan.proxies.tracer import Tracer
from raftchaos.scan.results.finding_details import NoLocation, TimelineEvent
from raftchaos.scan.results.scan_result import Dependency, ScanResult
from raftchaos.scan.results.sites import CountedSite, SiteKind
from raftchaos.scan.source_lines.inspector import Inspector

_TYPICAL_COST: Final = Cost(kind=None, seconds=6.0)
"""The default cost, which fits a trial that starts or stops a program, or works off a backlog."""


@dataclass(frozen=True, kw_only=True)
class TrialTraits:
    """The facts that the engine needs about a trial of any workload."""

    kind: Hashable
    """A value that is equal for trials so similar that one can stand for another, as in a failed reproduction."""
    site_kind: SiteKind = SiteKind.EVENT
    """The kind of site for whose coverage the trial counts."""
    round_number: int | None = None
    """The round in which the trial runs unless the first round chooses it, or None if the workload has no rounds."""
    cost: Cost = _TYPICAL_COST
    max_attempts: int = 1
    """How often the trial is run if its faults do not take effect."""
    is_slow: bool = False
    """Whether the trial is more than a quick failure of a call."""


class Candidates[TrialT: AnyTrial](NamedTuple):
    """Trials that are promising enough for the first round. Each runs only if the scan would run it in any case."""

    trials: Sequence[TrialT]
    requests: Collection[str]
    """The requests at whose sites a check may plan them."""


class Planner[CheckT: BaseCheck, TrialT: AnyTrial](ABC):
    """The sites of a workload, the trials that checks plan there, and the order of those trials."""

    checks: Sequence[CheckT] = ()
    """The checks that plan trials. The engine sets this and the next two before it calls any method."""
    judges: Sequence[CheckT] = ()
    """The `checks`, together with the checks that only judge the trials of others."""
    is_replay = False
    precedes_deployment = False
    """Whether the trials of a deployment will follow, which are planned from the results of these."""
    has_spare_time = False
    """Whether all other trials have run, so that none is skipped as `Gap.POSTPONED`. The engine sets this."""

    @abstractmethod
    def sites(self) -> Iterable[Site]:
        """Return every site that is known so far, including those that cannot get faults."""

    @abstractmethod
    def plan(self, check: CheckT, site: Site) -> Iterable[TrialT | Exemption] | None:
        """Return a check's plan for a site, or None if that case belongs to another shard."""

    def first_round(self) -> Iterable[Candidates[TrialT]]:
        """Return the candidates for the first round, in sets of which each should be finished before the next."""
        return ()

    def exploratory_trials(self) -> Iterable[TrialT]:
        """Return the trials that no check has to plan, because they may reveal further sites."""
        return ()

    def conditional_trials(self, site: Site) -> Iterable[TrialT]:
        """Return the trials that checks plan only if measurements give a reason. A replay needs no such reason."""
        return ()

    def traits_of(self, trial: TrialT) -> TrialTraits:
        """Return the traits of a trial."""
        return TrialTraits(kind=trial.key)

    def guess_seconds(self) -> float:
        """Return a guess of the time for all trials, before any is planned. Only a later workload is asked for it."""
        return 0.0

    def counted_site(self, site: Site, item: TrialT | Exemption) -> CountedSite:
        """Return the site whose coverage an item counts for. `site` is the one for which a check has planned it."""
        return CountedSite(SiteKind.EVENT, site)

    def reason_to_skip(self, trial: TrialT, *, has_similar_finding: bool) -> Exemption | None:
        """Return why a trial is not worth its time, or None if it is."""
        return None

    def schedule(self, trials: Sequence[TrialT], *, apart: bool = False) -> None:
        """Note that trials are pending. With `apart`, they must no longer share a batch as they did before."""

    def next_batch(self, pending: Mapping[bytes, TrialT]) -> Sequence[TrialT]:
        """Choose the next trials. By default, each runs alone, in the order of planning."""
        return [next(iter(pending.values()))]


class EvidenceSource[HistoryT: AnyHistory](ABC):
    """The details that a report shows. None of them affects a verdict."""

    def __init__(self, tracer: Tracer) -> None:
        self._tracer = tracer

    def dependencies(self) -> tuple[Dependency, ...]:
        """Return the dependencies to which the target has connected."""
        clients = sorted(self._tracer.clients.values(), key=lambda client: client.proxy)
        return tuple(Dependency(client.proxy, client.protocol.value, client.library) for client in clients)

    @abstractmethod
    def timelines(
        self, history: HistoryT, weakness: Weakness
    ) -> tuple[Sequence[TimelineEvent], Sequence[TimelineEvent]]:
        """Return the events of a trial, and those of the same work without faults."""

    def can_hold(self, history: HistoryT, call: Call | None) -> bool:
        """Return whether a call can be provoked again in order to hold it. None stands for the trial's own call."""
        return False

    def can_locate_between_trials(self, history: HistoryT) -> bool:
        """Return whether `waiting_stacks` is quick for a finding, and unlikely to affect the next trials."""
        return False

    async def waiting_stacks(
        self, history: HistoryT, calls: Sequence[Call | None], inspector: Inspector
    ) -> Sequence[Sequence[Stack]] | NoLocation:
        """Hold some calls, and return the stacks that wait for each, or the reason why the first one has none."""
        return NoLocation.NO_SINGLE_CALL

    async def shared_code(self, history: HistoryT, call: Call | None, inspector: Inspector) -> SharedCode:
        """Hold other calls of the same request, and return the code that their stacks share with that of `call`."""
        return SharedCode()


class Workload[CheckT: BaseCheck, TrialT: AnyTrial, HistoryT: AnyHistory](ABC):
    """The work that a target does during a scan.

    Any asynchronous method may raise `ScanStopped`. Those that run a trial may raise `RequestDropped`, after which the
    planner gives a reason to skip each trial that needs the request.
    """

    tracer: Tracer
    """The connection to the proxies. The engine reverts its faults at the end."""
    planner: Planner[CheckT, TrialT]
    evidence: EvidenceSource[HistoryT]
    listener: BatchListener
    """The receiver of the histories and all other events. The engine sets it before it calls any method."""
    deployment: Workload[Any, Any, Any] | None = None
    """The starts and stops of the same target, if it has any. They continue with what this workload has learned."""
    has_verification = False
    """Whether the user's own verification follows the trials."""

    @abstractmethod
    async def learn(self) -> bool:
        """Watch a further part of the work without faults, such as a flow. Return False once nothing was left."""

    @abstractmethod
    async def run(self, batch: Sequence[TrialT], *, is_suspect: bool = False) -> None:
        """Carry out trials. One that gets no history is offered again.

        Args:
            is_suspect: Whether the only trial must really run, even if its result seems to be known.

        Raises:
            UsageError, FaultRefused: The proxies cannot inject the faults of the trials that have just started.
        """

    async def check_health(self, earlier: Malfunction | None = None, *, is_final: bool = False) -> None:
        """Look for the damage that the latest trials have not shown themselves. By default, they show all of it.

        Args:
            earlier: The malfunction of which the latest trial is suspected.
            is_final: Whether no trial is left, so that the check should be thorough.
        """

    def has_dropped(self, subject: Hashable) -> bool:
        """Return whether the subject of a malfunction has been given up, so that no trial can show it again."""
        return False

    @abstractmethod
    def judge(self, check: CheckT, history: HistoryT) -> Judgment:
        """Return a check's judgment of a history."""

    async def run_control(self, history: HistoryT) -> Control:
        """Run a trial without its faults. A workload without controls reproduces nothing."""
        return Control(has_passed=False)

    async def repeat(self, history: HistoryT, grace_seconds: float) -> HistoryT:
        """Run a trial alone after its control, and leave the target alone for some time after the faults."""
        # The engine calls this only after a passed control, so a workload without controls need not override it.
        raise NotImplementedError

    def shows_delay(self, check: CheckT, first: HistoryT, repetition: HistoryT) -> bool:
        """Return whether a repetition has passed only because the work that the first run lacked was done late."""
        return False

    def note_finding(self, check: CheckT, history: HistoryT, scope: FindingScope) -> None:
        """Take into account that a trial shows a confirmed weakness."""

    def complete(self, result: ScanResult) -> ScanResult:
        """Add what only this workload knows to the result."""
        return result
