"""The judgment of a `service` probe whose service has its pods evicted or rolled out.

The baseline is that of any other service. Afterwards, its own records say little: the pods are meant to end, and their
successors may start on other nodes. The fault itself waits until those are ready. So the probe gathers the samples of
all the others, and `lost_requests` judges them.
"""

from bisect import insort
from collections import defaultdict
from collections.abc import Collection, Sequence
from operator import attrgetter
from typing import Final

from raftchaos.common.text import clip
from raftchaos.experiments.probe_summaries import RequestCounts
from raftchaos.experiments.reasons.observations import Observation
from raftchaos.experiments.reasons.service import (
    LOSS_CAUSES,
    MAX_NAME_BYTES,
    ServiceCause,
    ServiceFinding,
    ServiceResult,
    Suspect,
)
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.probes.spec.resolved import ResolvedProbe, SourcePolicy
from raftchaos.proxy.results.effects import AFFECTED_COUNTER, WorkloadTrait
from raftchaos.verdicts.evaluation.samples import ProbeSample, is_slow
from raftchaos.verdicts.evaluation.service.check_reach import Check, CheckSeries
from raftchaos.verdicts.evaluation.service.judge import Judgment
from raftchaos.verdicts.evaluation.service.lost_requests import Observations, WatchedCaller, judge_replacement
from raftchaos.verdicts.evaluation.service.records import SECOND_MS, Evidence, Second
from raftchaos.verdicts.evaluation.service.series import ServiceSeries
from raftchaos.verdicts.evaluation.windows import FaultWindow

_AFTERMATH_MS: Final = 6000
"""For how long requests count after the replacement. Proxies may still use an old address, or a new pod too early."""
_DELIVERY_MS: Final = 4000
"""The time that the last of those requests get to end, and their samples to arrive."""
_RESULTS: Final = {
    ServiceCause.NO_REQUEST_LOST: ServiceResult.SURVIVED,
    ServiceCause.WORK_RESUMED: ServiceResult.RESUMED,
    **dict.fromkeys(LOSS_CAUSES, ServiceResult.DEGRADED),
}
"""All other causes leave the result unknown."""


def is_replaced(probe: ResolvedProbe, experiment: ResolvedOrchestration) -> bool:
    """Return whether a `service` probe watches a service whose pods the experiment evicts or rolls out."""
    return any(probe.watched_service in step.replaced_services for step in experiment.steps)


def find_suspect(traits: Collection[str]) -> Suspect:
    """Return the likeliest reason why a workload with these `WorkloadTrait`s has lost requests."""
    if WorkloadTrait.ONE_REPLICA in traits:
        return Suspect.ONE_REPLICA_WITH_DATA if WorkloadTrait.CLAIM in traits else Suspect.ONE_REPLICA
    if WorkloadTrait.STOPS_FIRST in traits:
        return Suspect.ONE_REPLICA_WITH_DATA if WorkloadTrait.CLAIM in traits else Suspect.STOPS_FIRST
    if WorkloadTrait.NO_READINESS_PROBE in traits:
        return Suspect.NO_READINESS_PROBE
    return Suspect.NO_PRE_STOP if WorkloadTrait.NO_PRE_STOP in traits else Suspect.ABRUPT_END


class ReplacementSeries(ServiceSeries):
    """The series of a `service` probe for which `is_replaced` holds."""

    def __init__(self, probe: ResolvedProbe, experiment: ResolvedOrchestration) -> None:
        super().__init__(probe)
        self._probes = {each.name: each for each in experiment.steady_state}
        self._records: dict[str, list[Second]] = defaultdict(list)
        """The records of all instances, by the name of their probe."""
        self._check_results: dict[str, list[Check]] = defaultdict(list)
        self._known_samples: set[tuple[str, int, str | None]] = set()
        self._now_ms = 0
        self._latest: tuple[object, Judgment] | None = None

    def on_check(self, name: str, sample: ProbeSample) -> None:
        """Store a sample of any probe of the task. A node may send one twice."""
        probe = self._probes[name]
        activity = sample.service_activity
        key = (name, sample.at_ms, None if activity is None else activity.instance)
        if self.probe.watch_role is not None or key in self._known_samples:
            return
        self._known_samples.add(key)
        if activity is not None:
            insort(self._records[name], Second(sample.at_ms, activity), key=attrgetter("end_ms"))
        elif probe.sends_requests and probe.source_nodes is not SourcePolicy.TARGETS:
            total, bad = sample.counts[0]
            has_failed = bad > 0 and not (sample.failure is not None and is_slow(sample.failure))
            if total:
                # A failure belongs to the time at which it shows, which may be under the fault.
                at_ms = sample.at_ms + sample.duration_ms if has_failed else sample.at_ms
                self._check_results[name].append(Check(at_ms, has_failed, sample.body_size))

    def update(self, now_ms: int, windows: Sequence[FaultWindow], until_ms: int) -> None:
        super().update(now_ms, windows, until_ms)
        self._now_ms = now_ms

    def unobservable_reason(self, now_ms: int, nodes: Sequence[str]) -> Observation | None:
        return None if self._has_begun else super().unobservable_reason(now_ms, nodes)

    def judgments(self) -> list[Judgment]:
        """Return those of the baseline and, from the first fault on, one for the whole service."""
        if not self._has_begun:
            return super().judgments()
        if self.probe.watch_role is not None:
            return [Judgment(self._finding(Evidence(ServiceCause.NO_REQUEST_LOST)), None)]
        key = (self._now_ms // SECOND_MS, tuple(self._runs))
        if self._latest is None or self._latest[0] != key:
            self._latest = key, self._judge()
        return [self._latest[1]]

    @property
    def _has_begun(self) -> bool:
        return any(run.active_ms for run in self._runs)

    def _judge(self) -> Judgment:
        runs = [run for run in self._runs if run.active_ms and not run.id.is_redirect]
        if not runs or not all(run.ended for run in runs):
            finding = self._finding(Evidence(ServiceCause.STILL_OBSERVING))
            return Judgment(finding, finding)
        effects = [effect for run in runs for effect in run.effects]
        if not any(effect.get(AFFECTED_COUNTER) for effect in effects):  # A budget has kept the pod in place.
            return Judgment(self._finding(Evidence(ServiceCause.NO_TRAFFIC)), None)
        end_ms = max(run.ended_ms for run in runs)
        until_ms = end_ms + _AFTERMATH_MS
        evidence = judge_replacement(self._observations(), min(run.granted_ms for run in runs), end_ms, until_ms)
        waiting = None
        if self._now_ms < until_ms + _DELIVERY_MS:
            waiting = self._finding(Evidence(ServiceCause.STILL_OBSERVING))
        if evidence.cause not in LOSS_CAUSES:
            return Judgment(waiting or self._finding(evidence), waiting, requests=RequestCounts(evidence.total))
        return Judgment(
            finding=self._finding(evidence),
            objection=waiting,
            failed_at_ms=end_ms,
            requests=RequestCounts(evidence.total, evidence.count),
            suspect=find_suspect({name for effect in effects for name in effect}),
        )

    def _observations(self) -> Observations:
        service = self.probe.watched_service or ""
        own_seconds: list[Second] = []
        callers = []
        for name, seconds in self._records.items():
            probe = self._probes[name]
            if probe.watched_service == service:
                own_seconds += seconds
            elif probe.watch_role == "caller":
                callers.append(WatchedCaller(probe.watched_service or "", probe.watched_dependency == service, seconds))
        own_seconds.sort(key=attrgetter("end_ms"))
        checks = [CheckSeries(self._probes[name], results) for name, results in self._check_results.items()]
        return Observations(service, own_seconds, callers, checks, self.checks.last_job_done_ms)

    def _finding(self, evidence: Evidence) -> ServiceFinding:
        return ServiceFinding(
            probe=self.probe.name,
            result=_RESULTS.get(evidence.cause, ServiceResult.UNKNOWN),
            cause=evidence.cause,
            is_failure=evidence.cause in LOSS_CAUSES,
            subject=evidence.subject and clip(evidence.subject, MAX_NAME_BYTES),
            count=evidence.count,
            total=evidence.total,
            duration_ms=evidence.duration_ms,
        )
