"""The judgment of a `service` probe in the task with which a suite run restarts a service.

Such a task has no baseline, since the system was broken. So the probe asks only whether the routes answer, and whether
the defects that the cluster has marked are gone. Missing traffic alone does not harm the users, and is reported apart:

- If that of the restarted service returns, the finding is `WORK_RESUMED`.
- If it does not, the finding is `WORK_NOT_SEEN`, and the damage is `Certainty.DISMISSED`.
- That of any other service keeps its mark, for a later restart or baseline to settle.
"""

from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from msgspec.structs import asdict, replace

from raftchaos.cluster.state.damage import Certainty, Damage, Defect, StoppedWork, StoredDamage, short_name
from raftchaos.cluster.state.execution import ExecutionState
from raftchaos.cluster.state.tasks import Task
from raftchaos.common.text import clip
from raftchaos.experiments.reasons.service import (
    MAX_WATCHER_NAME_BYTES,
    ServiceCause,
    ServiceFinding,
    ServiceResult,
    WatcherFinding,
)
from raftchaos.probes.results.service_activity import LinkRole, MessageCount
from raftchaos.verdicts.evaluation.expectation_status import ExpectationStatus
from raftchaos.verdicts.evaluation.service import answers, marks, work
from raftchaos.verdicts.evaluation.service.baseline import learn_baseline, object_to_damage
from raftchaos.verdicts.evaluation.service.judge import Judgment
from raftchaos.verdicts.evaluation.service.records import Expectations, Second, between, is_observed
from raftchaos.verdicts.evaluation.service.series import ServiceSeries, worst_finding
from raftchaos.verdicts.evaluation.windows import FaultWindow

_START_MS: Final = 5000
"""The time after a restart whose messages belong to the start."""
_RECURRENCE_MS: Final = 15_000
"""For how long messages must go on after that to be work. A migration, or the warming of a cache, ends sooner."""
_RECURRING_SECONDS: Final = 3
_WORK_TIMEOUT_MS: Final = 38_000
"""How long to wait for missing work. Steady work comes at least three times in what the start leaves of this."""
_RECENT_MS: Final = 8000
"""The latest time, which shows whether the routes answer. No judgment comes sooner after the restart."""
_RESULTS: Final = {
    ServiceCause.WELL_AFTER_RESTART: ServiceResult.SURVIVED,
    ServiceCause.WORK_RESUMED: ServiceResult.RESUMED,
    ServiceCause.STILL_BROKEN: ServiceResult.NOT_RECOVERED,
}
"""All other causes leave the result unknown."""


class _Check(NamedTuple):
    """The state of one instance, or of one mark, after the restart."""

    cause: ServiceCause
    subject: str | None = None
    damage: Damage | None = None
    """What remains of the mark."""


def has_work_returned(kind: StoppedWork, seconds: Sequence[Second], up_ms: int) -> bool:
    """Return whether a kind of message has kept recurring since a service came up."""
    found = [
        (second.end_ms, counts.in_handshake)
        for second in between(seconds, up_ms + _START_MS)
        for counts in _messages_of(kind, second)
    ]
    # Only a service that connects for each call does its work on new connections.
    connects_for_each_call = 2 * sum(in_handshake for _, in_handshake in found) > len(found)
    times_ms = {end_ms for end_ms, in_handshake in found if connects_for_each_call or not in_handshake}
    return len(times_ms) >= _RECURRING_SECONDS and max(times_ms) - min(times_ms) >= _RECURRENCE_MS


def _messages_of(kind: StoppedWork, second: Second) -> Iterator[MessageCount]:
    """Yield the messages of a kind. The server of another probe's mark may be any, as in `work.is_repaired`."""
    for link in second.activity.links:
        may_be_server = (
            kind.role is LinkRole.SERVER and link.role is not LinkRole.CLIENTS and 0 in (kind.port, link.port)
        )
        if may_be_server or (link.role, link.port) == (kind.role, kind.port):
            sizes = range(kind.first_size_class, kind.last_size_class + 1)
            yield from (each for each in link.messages if each.is_sent == kind.is_sent and each.size_class in sizes)


class RestartSeries(ServiceSeries):
    """The series of a `service` probe that applies only after the faults."""

    _now_ms = 0
    _last_harm_ms = 0
    """The latest time by which a harm is known to have occurred. The confirmation of a cure begins there."""

    def remember(self, state: ExecutionState, task: Task) -> None:
        self.earlier_damage = state.damage  # A leader that was elected after the restart needs it too.

    def update(self, now_ms: int, windows: Sequence[FaultWindow], until_ms: int) -> None:
        self._now_ms = now_ms

    def status(self, now_ms: int) -> ExpectationStatus:
        """Return whether the harm is gone. That is undecided for as long as missing work may still return."""
        objections = [judgment.objection for judgment in self.judgments() if judgment.objection]
        if not objections:
            return ExpectationStatus(True, healthy_since_ms=self._last_harm_ms)
        objection = worst_finding(objections)
        if objection.is_failure:
            self._last_harm_ms = now_ms - _RECENT_MS
            return ExpectationStatus(False, objection, last_unhealthy_ms=now_ms, breach_interval=(self._up_ms, now_ms))
        return ExpectationStatus(None, objection, needs_more_samples=True)

    def judgments(self) -> list[Judgment]:
        findings = [self._finding(check) for check in self._checks()]
        waiting = (ServiceCause.STILL_BROKEN, ServiceCause.STILL_OBSERVING)
        return [Judgment(finding, finding if finding.cause in waiting else None) for finding in findings]

    def damage(self) -> list[Damage]:
        """Return the marks that were not seen to be repaired, and the work that is no longer to be expected."""
        return [check.damage for check in self._checks() if check.damage is not None]

    @property
    def _up_ms(self) -> int:
        """The time at which the restart was over, or the present if it is not."""
        is_over = self._task is not None and self._task.recovering_since_ms > 0
        return max((run.ended_ms for run in self._runs), default=self._now_ms) if is_over else self._now_ms

    def _checks(self) -> list[_Check]:
        service = short_name(self.probe.watched_service or "")
        nodes = set(map(short_name, self._last_report_ms))
        stored = [mark for mark in self.earlier_damage.values() if mark.damage.service == service]
        own_marks = [mark for mark in stored if mark.damage.node in nodes]
        if self._now_ms - self._up_ms < _RECENT_MS:
            return [_Check(ServiceCause.STILL_OBSERVING), *map(_unchanged, own_marks)]
        checks = [_Check(ServiceCause.WELL_AFTER_RESTART), *map(self._check_mark, own_marks)]
        if any(check.cause is ServiceCause.WORK_RESUMED for check in checks):  # Instances may share one queue.
            checks = [check for check in checks if check.cause is not ServiceCause.WORK_NOT_SEEN]
        for instance in self._instances.values():
            if answers.find_failing_baseline(between(instance.seconds, self._now_ms - _RECENT_MS)):
                checks.append(_Check(ServiceCause.STILL_BROKEN, "a route that works"))
        return checks

    def _check_mark(self, mark: StoredDamage) -> _Check:
        is_time_over = self._now_ms - self._up_ms >= _WORK_TIMEOUT_MS
        all_seconds = self._records_for(mark)
        seconds = between(all_seconds, self._up_ms)
        if not seconds:
            # Another probe watches the instance, or its successor runs elsewhere.
            has_failed_to_watch = mark.damage.node in map(short_name, self._failure_streaks)
            return _Check(ServiceCause.WELL_AFTER_RESTART, damage=mark.damage if has_failed_to_watch else None)
        defects = marks.defects_for(mark, self._short_dependency)
        remaining = {
            stored: subject
            for stored, defect in zip(mark.damage.defects, defects, strict=True)
            if (subject := self._find_lack(defect, seconds)) is not None
        }
        harms = {defect: subject for defect, subject in remaining.items() if not isinstance(defect, StoppedWork)}
        if not self._was_restarted(all_seconds):
            if marks.is_replaced(seconds, mark.since_ms):
                return _Check(ServiceCause.WELL_AFTER_RESTART)
            damage = replace(mark.damage, defects=tuple(remaining)) if remaining else None
            is_only_work = len(defects) == sum(isinstance(defect, StoppedWork) for defect in defects)
            if mark.damage.certainty is Certainty.PROVEN and (harms or (remaining and is_only_work)):
                return _Check(ServiceCause.STILL_BROKEN, next(iter((harms or remaining).values())), damage)
            return _Check(ServiceCause.WELL_AFTER_RESTART, damage=damage)
        if harms:
            damage = replace(mark.damage, defects=tuple(harms))
            return _Check(ServiceCause.STILL_BROKEN, next(iter(harms.values())), damage)
        if not all(isinstance(defect, StoppedWork) for defect in defects):
            return _Check(ServiceCause.WELL_AFTER_RESTART)
        if len(remaining) < len(defects):
            return _Check(ServiceCause.WORK_RESUMED)
        if not is_time_over:
            return _Check(ServiceCause.STILL_OBSERVING)
        if not is_observed(seconds, self._up_ms + _START_MS, self._now_ms - _START_MS, completely=True):
            return _Check(ServiceCause.NOT_OBSERVED)
        dismissed = replace(mark.damage, certainty=Certainty.DISMISSED)
        return _Check(ServiceCause.WORK_NOT_SEEN, next(iter(remaining.values())), dismissed)

    def _find_lack(self, defect: Defect, seconds: Sequence[Second]) -> str | None:
        """Return the name of what a defect still lacks, or None if it is gone."""
        if isinstance(defect, StoppedWork):
            return None if has_work_returned(defect, seconds, self._up_ms) else work.defect_label(defect)
        expectations = Expectations(self.probe.name, self.probe.watched_dependency)
        # The errors of the start do not count, and a rare route may not be among the latest requests.
        periods = (between(seconds, seconds[-1].end_ms - _RECENT_MS), seconds)
        objections = [object_to_damage(learn_baseline(period, expectations), [defect]) for period in periods]
        return objections[0].subject if objections[0] and objections[1] else None

    def _records_for(self, mark: StoredDamage) -> Sequence[Second]:
        """Return the records of a mark's instance or, if the restart has replaced that, those of its successor."""
        own: Sequence[Second] = ()
        successor: Sequence[Second] = ()
        for (node, name), instance in self._instances.items():
            if self._damage_key(node, name) == mark.key:
                own = instance.seconds
            elif short_name(node) == mark.damage.node and self._was_restarted(instance.seconds):
                successor = instance.seconds
        return own if own and (own[-1].activity.processes or not successor) else successor

    def _was_restarted(self, seconds: Sequence[Second]) -> bool:
        """Return whether an instance has new processes since the restart began, and is of the restarted service."""
        steps = () if self._task is None else self._task.orchestration.steps
        began_ms = min((run.granted_ms for run in self._runs if run.granted_ms), default=self._now_ms)
        has_started = any(second.activity.started for second in between(seconds, began_ms, self._up_ms + _START_MS))
        is_target = any(self.probe.watched_service in step.services for step in steps)
        return is_target and (has_started or marks.is_replaced(seconds, began_ms))

    def _finding(self, check: _Check) -> ServiceFinding:
        result = _RESULTS.get(check.cause, ServiceResult.UNKNOWN)
        finding = ServiceFinding(
            probe=self.probe.name,
            result=result,
            cause=check.cause,
            is_failure=result is ServiceResult.NOT_RECOVERED,
            subject=check.subject and clip(check.subject, MAX_WATCHER_NAME_BYTES),
            duration_ms=self._now_ms - self._up_ms if check.cause is ServiceCause.WORK_NOT_SEEN else 0,
        )
        if self.probe.watch_role is None:
            return finding
        service = clip(self.probe.watched_service or "", MAX_WATCHER_NAME_BYTES)
        return WatcherFinding(**asdict(finding), service=service, is_caller=self.probe.watch_role == "caller")


def _unchanged(mark: StoredDamage) -> _Check:
    return _Check(ServiceCause.STILL_OBSERVING, damage=mark.damage)
