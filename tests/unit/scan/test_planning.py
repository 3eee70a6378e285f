"""The search for minimal failing sets, the matrix, the order of trials, and the assembly of the result."""

from __future__ import annotations

import dataclasses

from raftchaos.core.scan import faults, matrix
from raftchaos.core.scan.checks import CHECKS
from raftchaos.core.scan.checks.base import Weakness
from raftchaos.core.scan.findings import Conclusions
from raftchaos.core.scan.minimal_sets import SetResult, search_minimal_sets
from raftchaos.core.scan.schedule import Schedule
from raftchaos.core.scan.trials import Observation, Stage
from raftchaos.model.scan.outcomes import Outcome, OutcomeKind
from raftchaos.model.scan.results import CheckName, Need, NotReachedReason, PassedCheck, Severity, StillWaiting
from tests.support.scan_traces import bad, call, good, in_sequence, knowledge_of, profile

CACHE_READ = call("redis", "GET")
QUERY = call("postgresql", "SELECT products")
PRODUCT = profile("GET /product", [CACHE_READ, QUERY])
CART = profile("GET /cart", [CACHE_READ])


def search(dependency_by_fault, run, max_size, excluded=()):
    """Run a search to its end, and return the minimal failing sets and all sets that it tried."""
    results = {(): run(())}
    while (state := search_minimal_sets(dependency_by_fault, results, max_size, excluded)).untried:
        results.update((fault_set, run(fault_set)) for fault_set in state.untried)
    return state.failing, list(results)[1:]


def with_fallbacks(fault_set):
    """Run a function that needs `a`, and tries `b`, `c` and `d` until one of them works."""
    reached = {"a"}
    for dependency in "bcd":
        reached.add(dependency)
        if dependency not in fault_set:
            return SetResult("a" not in fault_set, frozenset(reached))
    return SetResult(False, frozenset(reached))


def test_the_search_tries_only_sets_whose_outcome_is_open():
    failing, tried = search({name: name for name in "abcd"}, with_fallbacks, 3)
    assert failing == [("a",), ("b", "c", "d")]
    assert tried == [("a",), ("b",), ("b", "c"), ("b", "c", "d")]


def test_the_search_skips_excluded_sets_and_their_supersets():
    assert search({name: name for name in "abcd"}, with_fallbacks, 3, [("b",)]) == ([("a",)], [("a",)])


def test_the_search_puts_one_fault_at_a_dependency():
    _, tried = search({"down": "a", "slow": "a"}, lambda _: SetResult(True, frozenset("a")), 2)
    assert tried == [("down",), ("slow",)]


def test_a_cache_and_its_fallback_are_tried_as_a_pair():
    knowledge = knowledge_of(CART)
    (cache_down,) = matrix.plan(CART, knowledge)
    knowledge.remember(Observation(cache_down, good(), 0.1, took_effect=True, calls=in_sequence([QUERY])))
    (both_down,) = matrix.plan(CART, knowledge)
    knowledge.remember(Observation(both_down, bad(), 0.1, took_effect=True))
    assert matrix.plan(CART, knowledge) == []
    assert matrix.failing_combinations(CART, knowledge) == (("redis", "postgresql"),)
    row = matrix.needs(CART, ["redis", "postgresql", "payments"], knowledge)
    assert [cell.need for cell in row] == [Need.OPTIONAL, Need.OPTIONAL, Need.UNUSED]


def drain(schedule):
    batches = []
    while batch := schedule.next_batch():
        batches.append(batch)
        for planned in batch:
            schedule.finish(planned)
    return batches


def test_held_calls_overlap_with_the_later_call_first():
    (batch,) = (batch for batch in drain(Schedule(knowledge_of(PRODUCT))) if batch[0].trial.stage is Stage.HELD_CALL)
    assert [planned.trial.dependency for planned in batch] == ["postgresql", "redis"]


def test_separated_trials_do_not_overlap():
    schedule = Schedule(knowledge_of(PRODUCT))
    schedule.next_batch()
    schedule.separate([planned for planned in schedule.pending if planned.trial.stage is Stage.HELD_CALL])
    assert {len(batch) for batch in drain(schedule)} == {1}


def test_checks_share_a_trial():
    (outage,) = (batch[0] for batch in drain(Schedule(knowledge_of(CART))) if batch[0].trial.stage is Stage.OUTAGE)
    assert outage.checks == [CheckName.RECOVERY, CheckName.WRONG_STATUS]


def test_a_command_gets_its_slowest_trial_last():
    batches = drain(Schedule(knowledge_of(profile("pytest", [call("postgresql", "INSERT orders")]))))
    fault_types = [planned.trial.faults[0].type for (planned,) in batches]
    assert fault_types == ["lose_reply", "reset_peer", "reset_peer", "postgresql_error", "blackhole"]


def test_every_check_that_a_command_does_not_get_is_listed():
    schedule = Schedule(knowledge_of(profile("pytest", [call("postgresql", "INSERT orders")])))
    tried = {check for (planned,) in drain(schedule) for check in planned.checks}
    assert {entry.check for entry in schedule.impossible} == {check.name for check in CHECKS} - tried


def test_one_root_cause_is_one_finding_and_what_was_not_reached_has_not_passed():
    conclusions = Conclusions()
    for request in (PRODUCT, CART):
        trial = faults.held_call(request, request.calls[0])
        conclusions.add_finding(CheckName.TIMEOUT, trial, Weakness(Severity.MEDIUM, StillWaiting(10.0)))
        conclusions.add_pass(CheckName.TIMEOUT, trial)
        conclusions.add_pass(CheckName.RECOVERY, trial)
    conclusions.add_not_reached(NotReachedReason.CALL_NOT_HIT, [CheckName.RECOVERY], trial)
    result = conclusions.result(knowledge_of(PRODUCT, CART), [], [])
    (finding,) = result.findings
    assert (finding.fingerprint, finding.requests) == ("timeout:redis", ("GET /product", "GET /cart"))
    assert result.passed == (PassedCheck(CheckName.RECOVERY, "GET /product", "redis"),)


def test_a_command_that_outlasts_an_outage_is_not_said_to_hang():
    command = dataclasses.replace(CART, is_concurrent=False)
    knowledge = knowledge_of(command)
    (cache_down,) = matrix.plan(command, knowledge)
    knowledge.remember(Observation(cache_down, Outcome(OutcomeKind.NO_RESPONSE), 20, took_effect=True))
    (cell,) = matrix.needs(command, ["redis"], knowledge)
    assert (cell.need, cell.outcome) == (Need.REQUIRED, None)
