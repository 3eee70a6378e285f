"""The matrix, and the order of trials."""

from dataclasses import replace

import pytest
from msgspec import structs
from multidict import CIMultiDict

from raftchaos.probes.http.response import HttpResponse
from raftchaos.proxy.results.calls import CONNECT_CALL, CallKind
from raftchaos.scan.checks.framework.check import Check
from raftchaos.scan.checks.framework.registry import select_checks
from raftchaos.scan.history.requests import History
from raftchaos.scan.model.criticality import Criticality
from raftchaos.scan.model.outcomes import Outcome, OutcomeKind
from raftchaos.scan.model.procedures import ProcedureName
from raftchaos.scan.model.profiles import WARM_SENDS, DistinctCall, RequestKind
from raftchaos.scan.model.trials import Impact, Trial
from raftchaos.scan.planning import faults, matrix
from raftchaos.scan.planning.priorities import Priorities
from raftchaos.scan.planning.schedule import Schedule
from raftchaos.scan.results.scan_result import DependencyCriticality
from raftchaos.scan.workloads.http.content import UsualContent
from tests.support.scan_traces import bad, call, good, in_sequence, knowledge_of, profile, sql_transaction

CACHE_READ = call("redis", "GET")
QUERY = call("postgresql", "SELECT products")
PRODUCT = profile("GET /product", [CACHE_READ, QUERY])
CART = profile("GET /cart", [CACHE_READ])


@pytest.mark.parametrize(
    ("outcome", "calls", "expected"),
    [(good(), [QUERY], [("redis", "postgresql")]), (good(), [], []), (bad(), [QUERY], [])],
    ids=["falls back", "does not reach the other", "fails"],
)
def test_a_pair_is_tried_only_if_its_outcome_is_open(outcome, calls, expected):
    knowledge = knowledge_of(PRODUCT)
    cache_down, database_down = matrix.plan(PRODUCT, knowledge)
    knowledge.remember(History(cache_down, outcome, 0.1, took_effect=True, calls=in_sequence(calls)))
    knowledge.remember(History(database_down, good(), 0.1, took_effect=True, calls=in_sequence([CACHE_READ])))
    assert [trial.dependencies for trial in matrix.plan(PRODUCT, knowledge)] == expected


def test_a_cache_and_its_fallback_are_tried_as_a_pair():
    knowledge = knowledge_of(CART)
    (cache_down,) = matrix.plan(CART, knowledge)
    knowledge.remember(History(cache_down, good(), 0.1, took_effect=True, calls=in_sequence([QUERY])))
    (both_down,) = matrix.plan(CART, knowledge)
    knowledge.remember(History(both_down, bad(), 0.1, took_effect=True))
    assert matrix.plan(CART, knowledge) == []
    assert matrix.failing_combinations(CART, knowledge) == (("redis", "postgresql"),)
    row = matrix.criticalities(knowledge.profiles[CART.name], ["redis", "postgresql", "payments"], knowledge)
    assert [cell.criticality for cell in row] == [Criticality.OPTIONAL, Criticality.FALLBACK, Criticality.UNUSED]


def batches_of(request, *, is_separated=False):
    """Return the trials of the built-in checks for a request, in their order."""
    knowledge = knowledge_of(request)
    items = [
        item
        for check in select_checks(Check).checks
        if check.applies_to(request)
        for each in request.calls
        for item in check.plan(request, each, knowledge)
    ]
    pending = {item.key: item for item in (*items, *matrix.plan(request, knowledge)) if isinstance(item, Trial)}
    schedule = Schedule(knowledge, Priorities(knowledge))
    schedule.add(list(pending.values()))
    if is_separated:
        schedule.separate(list(pending.values()))
    batches = []
    while pending:
        batches.append([pending.pop(trial.key) for trial in schedule.next_batch(pending)])
    return batches


def test_a_dependency_to_which_a_request_only_connects_can_be_held():
    connect = DistinctCall(structs.replace(QUERY, name=CONNECT_CALL, kind=CallKind.CONNECT))
    request = replace(CART, other_calls=(connect,))
    knowledge = knowledge_of(request)
    trials = [faults.held_call(request, each) for each in request.all_calls.values()]
    schedule = Schedule(knowledge, Priorities(knowledge))
    schedule.add(trials)
    batch = schedule.next_batch({trial.key for trial in trials})
    assert {trial.dependency for trial in batch} == {"redis", "postgresql"}


def test_held_calls_overlap_with_the_later_call_first():
    (batch,) = (batch for batch in batches_of(PRODUCT) if batch[0].impact is Impact.HELD_CALL)
    assert [trial.dependency for trial in batch] == ["postgresql", "redis"]


def test_separated_trials_do_not_overlap():
    assert {len(batch) for batch in batches_of(PRODUCT, is_separated=True)} == {1}


def test_commits_come_first_and_then_one_reset_one_outage_and_one_held_call_of_each_dependency():
    order = profile("POST /orders", [CACHE_READ, *sql_transaction(QUERY, "INSERT orders", "COMMIT")])
    trials = [trial for batch in batches_of(order) for trial in batch]
    first_outage = next(position for position, trial in enumerate(trials) if trial.impact is Impact.OUTAGE)
    *at_commits, redis_reset, postgresql_reset = trials[:first_outage]
    assert {trial.call for trial in at_commits} == {"INSERT orders", "COMMIT"}
    assert (redis_reset.call, postgresql_reset.call) == ("GET", "SELECT products")
    assert [(trial.impact, trial.dependency) for trial in trials[first_outage : first_outage + 4]] == [
        (Impact.OUTAGE, "redis"),
        (Impact.OUTAGE, "postgresql"),
        (Impact.HELD_CALL, "postgresql"),
        (Impact.HELD_CALL, "redis"),
    ]


def test_the_writes_to_a_cache_are_no_sure_commit_points():
    calls = [call("postgresql", "INSERT orders"), call("redis", "SET"), call("redis", "SET"), call("redis", "LPUSH")]
    step = replace(profile("POST /orders", calls), kind=RequestKind.STEP)
    lost_replies = [trial for batch in batches_of(step) for trial in batch if trial.has_fault("lose_reply")]
    names = [trial.call for trial in lost_replies]
    assert set(names[: names.index("SET")]) == {"INSERT orders", "LPUSH"}
    assert set(names[names.index("SET") :]) == {"SET"}


def test_the_work_after_the_response_comes_last_unless_it_leaves_the_service():
    later = [call("postgresql", "UPDATE jobs"), call("redis", "LPUSH")]
    order = profile("POST /orders", [QUERY, *sql_transaction("INSERT orders", "COMMIT")], later=later)
    trials = [trial for batch in batches_of(order) for trial in batch]
    first_error_reply = next(position for position, trial in enumerate(trials) if trial.has_fault("postgresql_error"))
    quick_calls = [
        trial.call for trial in trials if trial.procedure is ProcedureName.SEND and trial.impact < Impact.SLOW
    ]
    assert "LPUSH" in {trial.call for trial in trials[:first_error_reply]}
    assert set(quick_calls[quick_calls.index("UPDATE jobs") :]) <= {"UPDATE jobs", "LPUSH"}


def test_the_repeated_redis_calls_of_a_step_wait_until_its_database_is_tested():
    calls = [call("postgresql", "INSERT orders"), call("redis", "SET"), call("redis", "SET")]
    step = replace(profile("POST /orders", calls), kind=RequestKind.STEP)
    trials = [trial for batch in batches_of(step) for trial in batch if trial.call and not trial.is_repetition]
    numbers = [trial.faults[0].parameters["call"].get("number") for trial in trials]
    assert {trial.dependency for trial in trials[numbers.index(2) :]} == {"redis"}


def test_the_trials_of_a_flow_share_a_batch_and_a_separated_one_runs_alone():
    steps = [replace(profile(f"GET /{name}", [QUERY]), kind=RequestKind.STEP, flow="GET /a") for name in "abc"]
    knowledge = knowledge_of(*steps, CART)
    trials = [faults.lasting_failures(request, request.calls[0])[1] for request in (*steps, CART)]
    pending = {trial.key for trial in trials}
    schedule = Schedule(knowledge, Priorities(knowledge))
    schedule.add(trials)

    assert schedule.next_batch(pending) == trials[:3]
    schedule.separate(trials[:1])
    assert schedule.next_batch(pending) == trials[:1]
    pending.remove(trials[0].key)
    assert schedule.next_batch(pending) == trials[1:3]


def test_a_choice_looks_at_no_more_trials_in_a_large_scan_than_in_a_small_one():
    class CountingKeys(set):
        lookups = 0

        def __contains__(self, key):
            self.lookups += 1
            return super().__contains__(key)

    def count_lookups(request_count):
        requests = [profile(f"GET /{number}", [CACHE_READ, QUERY]) for number in range(request_count)]
        knowledge = knowledge_of(*requests)
        trials = [trial for request in requests for trial in faults.lasting_failures(request, request.calls[1])]
        schedule = Schedule(knowledge, Priorities(knowledge))
        schedule.add(trials)
        pending = CountingKeys(trial.key for trial in trials)
        schedule.next_batch(pending)
        return pending.lookups

    assert count_lookups(200) == count_lookups(2)


def test_checks_share_a_trial():
    assert sum(batch[0].impact is Impact.OUTAGE for batch in batches_of(CART)) == 1


def test_a_batch_job_gets_its_trials_in_the_same_order():
    batches = batches_of(profile("import.py", [call("postgresql", "INSERT orders")]))
    fault_types = [trial.faults[0].type for (trial,) in batches]
    assert fault_types == ["reset_peer", "lose_reply", "reset_peer", "blackhole", "postgresql_error"]


@pytest.mark.parametrize(
    ("outcome", "seconds", "criticality"),
    [
        (Outcome(OutcomeKind.NO_RESPONSE), 20, Criticality.REQUIRED),
        (Outcome(OutcomeKind.NO_RESPONSE), 2, Criticality.UNKNOWN),
        (Outcome(OutcomeKind.GOOD, 200, lacks_content=True), 0.1, Criticality.DEGRADED),
    ],
)
def test_a_cell_claims_only_what_the_outage_has_shown(outcome, seconds, criticality):
    knowledge = knowledge_of(CART)
    (cache_down,) = matrix.plan(CART, knowledge)
    knowledge.remember(History(cache_down, outcome, seconds, took_effect=True))
    assert matrix.criticalities(CART, ["redis"], knowledge) == (
        DependencyCriticality("redis", criticality, outcome, seconds),
    )


@pytest.mark.parametrize(
    ("usual", "body", "is_missing"),
    [
        ('{"items": [{"id": 1}]}', '{"items": [], "note": "try again later"}', True),
        ('{"items": [1, 2, 3], "cached": true}', '{"items": [1], "cached": false}', False),
        ("<ul><li>tea</li></ul>", "<ul></ul>", True),
        ("", "", False),
    ],
)
def test_a_response_that_loses_content_is_recognized(usual, body, is_missing):
    content = UsualContent()
    for _ in range(WARM_SENDS + 1):
        content.outcome_of(HttpResponse(200, CIMultiDict(), usual, is_complete=True))
    assert content.outcome_of(HttpResponse(200, CIMultiDict(), body, is_complete=True)).lacks_content is is_missing
