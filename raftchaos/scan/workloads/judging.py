"""Decides which histories a check gets to judge.

These functions are pure. A live scan judges through them, and so does the test that judges scan recordings again.
"""

from dataclasses import replace
from typing import Final

from raftchaos.proxy.calls.writes import HIDDEN_NAME
from raftchaos.scan.checks.framework.check import Check, DeploymentCheck, JobCheck, Judgment, Weakness
from raftchaos.scan.history.classifier import Classifier, tables_written_by
from raftchaos.scan.history.deployments import DeploymentHistory
from raftchaos.scan.history.deviations import NO_INVARIANT
from raftchaos.scan.history.faulted_calls import position_of_fault
from raftchaos.scan.history.jobs import WorkerTrialResult
from raftchaos.scan.history.requests import History
from raftchaos.scan.model.cases import Exemption, NotApplicable, NotTested, Site
from raftchaos.scan.model.names import object_of
from raftchaos.scan.model.protocols import traits_of
from raftchaos.scan.model.settings import WorkerSettings
from raftchaos.scan.model.transactions import may_write
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.workloads.guesses import with_guess

_SCHEDULING_SECONDS: Final = 0.5
"""How long a busy machine may keep a service from making its next call."""
_OTHER_EVENT: Final = NotApplicable("other_event", "the check tests another part of a deployment")


def judge_request(check: Check, history: History, knowledge: Knowledge) -> Judgment:
    """Return a check's judgment of a request's trial, or None, as for most trials that are only for another check."""
    if not check.is_observer or knowledge.is_replay:
        return _judge_request(check, history, knowledge)
    if check.observes is None:
        return _judge_request(check, history, knowledge) if history.recovery.needs_restart else None
    judgment = _judge_request(check, history, knowledge)
    return judgment if isinstance(judgment, Weakness) and check.observes(judgment) else None


def shows_delay(check: Check, first: History, repetition: History, knowledge: Knowledge) -> bool:
    """Return whether a repetition has passed only because it had more time than the first run of its trial.

    The repetition is judged again as if the scan had stopped watching early, and must then not pass. The time of late
    work varies, so half of the first run's wait is enough. Work that follows a response at once explains a short wait,
    but not one of several seconds.
    """
    waited_seconds = first.watched_until - first.responded_at
    shortened = repetition.without_grace(max(0.0, waited_seconds / 2 - _SCHEDULING_SECONDS))
    judgment = judge_request(check, shortened, knowledge)
    return judgment is not None and not isinstance(judgment, NotApplicable)


def _judge_request(check: Check, history: History, knowledge: Knowledge) -> Judgment:
    has_other_damage = check.judges_verification or _has_damage_for_other_checks(history)
    if history.trial.only_for != check.name and not history.trial.faults and not check.judges_verification:
        return None
    may_judge_send = check.judges_all_trials and not history.trial.follows_response
    may_judge = may_judge_send or (check.judges_recovery and has_other_damage)
    if history.trial.only_for not in (None, check.name) and not may_judge:
        return None
    profile = knowledge.profiles[history.trial.request]
    if not check.applies_to(profile):
        return None
    history = knowledge.attributed(history)
    judgment = check.judge(history, profile, knowledge)
    if not isinstance(judgment, Weakness | NotTested):
        return judgment
    if isinstance(judgment, Weakness):
        judgment = replace(judgment, call_position=position_of_fault(history, profile))
    writes = (call for call in (*profile.last_calls, *history.calls) if may_write(call) and not call.is_message)
    tables = (
        (table, knowledge.classifier.classify(write, profile, table))
        for write in writes
        for table in tables_written_by(write)
        if table not in ("", HIDDEN_NAME) and (write.changes or traits_of(write.protocol).is_database)
    )
    return with_guess(
        judgment,
        tables,
        knowledge.settings.tables,
        lambda overrides: check.judge(history, profile, knowledge.with_overrides(overrides)),
    )


def _has_damage_for_other_checks(history: History) -> bool:
    """Return whether a trial has made a restart necessary.

    The exhaustion that a leak's trial aims at does not count.
    """
    recovery = history.recovery
    is_exhausted = not recovery.is_complete and recovery.exit_code is None and not recovery.damaged_request
    return recovery.needs_restart and not (history.repeated_failures is not None and is_exhausted)


def judge_deployment(check: DeploymentCheck, history: DeploymentHistory, knowledge: Knowledge) -> Judgment:
    """Return a check's judgment of an event of a deployment."""
    exemption: Exemption | None = why_not_applicable(check, history.trial.site, knowledge)
    if exemption is None and not check.judges_recovery:
        exemption = history.gap
    return exemption or check.judge(history, knowledge.settings)


def why_not_applicable(check: DeploymentCheck, site: Site, knowledge: Knowledge) -> NotApplicable | None:
    """Return why a check does not apply to an event of a deployment, or None if it does."""
    if check.judges_verification and not knowledge.has_invariant:
        return NO_INVARIANT
    return None if check.event in (None, site.event) else _OTHER_EVENT


def judge_worker(check: JobCheck, history: WorkerTrialResult, settings: WorkerSettings) -> Judgment:
    """Return a check's judgment of a worker's trial."""
    if not history.took_effect:
        return history.gap
    tables = []
    if (write := history.failed_write) is not None:
        classifier = Classifier(settings.tables, frozenset(write.used_tables))
        names = (object_of(name) for name in write.normal_writes)
        tables = [(name, classifier.classify_table(name)) for name in names if not name.startswith("/")]
    return with_guess(
        check.judge(history, settings),
        tables,
        settings.tables,
        lambda overrides: check.judge(history, replace(settings, tables=overrides)),
    )
