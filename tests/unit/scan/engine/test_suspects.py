"""Which trial runs again, given the entries of a log."""

from dataclasses import replace

from raftchaos.scan.checks import recovery, timeout, wrong_status
from raftchaos.scan.checks.framework.check import Check, CheckErrors, Weakness
from raftchaos.scan.engine.findings import suspicions_of
from raftchaos.scan.engine.suspects import (
    PossibleCause,
    UnconfirmedWeaknesses,
    UnexplainedSuspicion,
    choose_suspect,
    trials_to_run_alone,
)
from raftchaos.scan.engine.trial_log import (
    Cleared,
    Confirmed,
    Examined,
    FollowUpEntry,
    Judged,
    NeedsOwnRun,
    RanAlone,
    Refutation,
    Seen,
    Suspected,
    conclude,
)
from raftchaos.scan.history.requests import History, Recovery
from raftchaos.scan.model.cases import Gap, GapKind, NotTested
from raftchaos.scan.model.harms import Severity
from raftchaos.scan.model.trials import Trial
from raftchaos.scan.planning import faults
from raftchaos.scan.procedures.events import Malfunction, MalfunctionKind
from tests.support.scan_traces import call, good, profile

CART = profile("GET /cart", [call("redis", f"GET {number}") for number in range(6)])
TRIALS = tuple(faults.single_failure(CART, distinct_call, "reset_peer", {}) for distinct_call in CART.calls)
SUSPICION = NotTested("may_fail_open", "it may have failed open", GapKind.SUSPICIOUS, has_control=True)


def history_of(trial: Trial) -> History:
    return History(trial, good(), 0.1, took_effect=True)


def seen(history: History, severity: Severity, check: Check = wrong_status.CHECK) -> Seen:
    return Seen(check, history.trial, Weakness(severity, timeout.StillWaiting(10.0)), history)


def trials_that_run_alone(entries: list[FollowUpEntry]) -> list[Trial]:
    """Return the suspects in their order, if none of them shows anything."""
    trials = []
    while (suspect := choose_suspect(entries)) is not None:
        assert isinstance(suspect, PossibleCause)
        trials.append(suspect.trial)
        entries.append(RanAlone(suspect.trial, suspect.malfunction and suspect.malfunction.subject))
    return trials


def test_the_worst_weakness_is_examined_first_together_with_the_others_of_its_history() -> None:
    shared_history = history_of(TRIALS[1])
    medium = seen(history_of(TRIALS[0]), Severity.MEDIUM)
    low = seen(shared_history, Severity.LOW)
    high = seen(shared_history, Severity.HIGH, timeout.CHECK)
    entries: list[FollowUpEntry] = [NeedsOwnRun(TRIALS[2]), medium, low, high]

    assert choose_suspect(entries) == UnconfirmedWeaknesses((high, low))
    assert choose_suspect([*entries, Examined(high), Examined(low)]) == UnconfirmedWeaknesses((medium,))


def test_damage_is_examined_before_a_worse_weakness_whose_control_would_restart_the_service() -> None:
    broken = replace(history_of(TRIALS[1]), recovery=Recovery(succeeds=False))
    damage = seen(broken, Severity.MEDIUM, recovery.CHECK)

    assert choose_suspect([seen(history_of(TRIALS[0]), Severity.HIGH), damage]) == UnconfirmedWeaknesses((damage,))


def test_a_minor_weakness_can_wait_but_is_not_forgotten() -> None:
    minor = seen(history_of(TRIALS[0]), Severity.LOW)

    assert choose_suspect([minor], includes_minor=False) is None
    assert choose_suspect([minor], includes_minor=True) == UnconfirmedWeaknesses((minor,))


def test_a_trial_that_can_only_add_to_a_known_weakness_can_wait() -> None:
    entries = [NeedsOwnRun(TRIALS[0], is_minor=True)]

    assert choose_suspect(entries, includes_minor=False) is None
    assert choose_suspect(entries, includes_minor=True) == PossibleCause(TRIALS[0])


def test_a_suspicion_gets_a_control_until_one_has_failed_to_explain_the_same() -> None:
    first, second = (Suspected(wrong_status.CHECK, trial, SUSPICION, history_of(trial)) for trial in TRIALS[:2])
    cleared = Cleared(first.check, first.trial, SUSPICION.code, Refutation.SAME_WITHOUT_FAULTS)

    assert choose_suspect([first, second]) == UnexplainedSuspicion(first)
    assert choose_suspect([first, second, Examined(first), cleared]) == UnexplainedSuspicion(second)
    assert choose_suspect([first, second, Examined(first)]) is None


def test_only_the_last_few_trials_run_again_after_a_temporary_malfunction() -> None:
    entries: list[FollowUpEntry] = [Malfunction(MalfunctionKind.TEMPORARY, TRIALS, CART.name)]

    assert trials_that_run_alone(entries) == [TRIALS[5], TRIALS[4], TRIALS[3]]


def test_the_search_for_lasting_damage_goes_backward_and_ends_with_a_finding_about_damage() -> None:
    damage = Malfunction(MalfunctionKind.LASTING, TRIALS, CART.name)
    weakness = Weakness(Severity.HIGH, timeout.StillWaiting(10.0))

    assert trials_that_run_alone([damage, Confirmed(wrong_status.CHECK, TRIALS[5], weakness)]) == list(reversed(TRIALS))
    assert not trials_that_run_alone([damage, Confirmed(recovery.CHECK, TRIALS[5], weakness, explains_damage=True)])


def test_a_trial_that_has_run_alone_for_another_reason_is_not_ruled_out_as_the_cause_of_damage() -> None:
    entries: list[FollowUpEntry] = [RanAlone(TRIALS[0]), Malfunction(MalfunctionKind.LASTING, TRIALS[:1], "GET /other")]

    assert trials_that_run_alone(entries) == [TRIALS[0]]


def test_the_search_for_a_stopped_poller_begins_with_the_trial_during_which_it_was_last_seen() -> None:
    entries: list[FollowUpEntry] = [Malfunction(MalfunctionKind.STOPPED_BACKGROUND_CALL, TRIALS, "poller")]

    assert trials_that_run_alone(entries) == list(TRIALS)


def test_a_trial_that_has_passed_is_undecided_for_as_long_as_it_is_an_open_suspect() -> None:
    entries = [Judged(check, TRIALS[0]) for check in (recovery.CHECK, wrong_status.CHECK)]
    open_suspects = trials_to_run_alone([Malfunction(MalfunctionKind.TEMPORARY, TRIALS[:1], CART.name)])

    conclusions = conclude(entries, {suspect.trial.key for suspect in open_suspects})

    assert {name for (name, _), conclusion in conclusions.items() if conclusion.latest} == {"wrong_status"}


def test_a_weakness_stays_flaky_if_its_repetition_shows_another_one() -> None:
    history = history_of(TRIALS[0])
    flaky = seen(history, Severity.HIGH, timeout.CHECK)
    other = replace(flaky, weakness=replace(flaky.weakness, cause="another"))
    entries = [flaky, Judged(timeout.CHECK, TRIALS[0], Gap.NOT_REPRODUCED), other]

    suspicions = suspicions_of(conclude(entries), (), CheckErrors(), Gap.OUT_OF_TIME)

    assert [suspicion.code for suspicion in suspicions] == [Gap.NOT_REPRODUCED, Gap.OUT_OF_TIME]
