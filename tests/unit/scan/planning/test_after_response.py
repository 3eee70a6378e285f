"""Which calls count as those of a job, and which restarts and long outages a flow gets."""

import dataclasses
from collections.abc import Sequence

from msgspec.structs import replace

from raftchaos.proxy.results.calls import Call, CallKind, CallOutcome
from raftchaos.scan.model.procedures import ProcedureName
from raftchaos.scan.model.profiles import Background, NextStep, RequestProfile, call_key
from raftchaos.scan.planning import after_response
from raftchaos.scan.planning.background import BackgroundCall
from raftchaos.scan.planning.job_calls import with_job_calls
from tests.support.scan_traces import call, knowledge_of, profile, sample

INSERT = call("postgresql", "INSERT orders")
RECEIPT = call("payments", "POST /receipts")
LOOKUP = call("payments", "GET /rates")


def step(
    name: str, calls: Sequence[Call], later: Sequence[Call] = (), next_step: NextStep = NextStep.WRITE
) -> RequestProfile:
    send = sample([*calls, *later])
    responded_at = send.calls[len(calls) - 1].ended_at
    send = dataclasses.replace(send, responded_at=responded_at).until(responded_at)
    learned = with_job_calls(profile("POST /any", calls), [send], Background())
    return dataclasses.replace(learned, name=name, flow="flow", next_step=next_step)


def test_a_job_is_certain_after_the_response_and_possible_for_an_outside_write_before_it():
    (job,) = step("POST /orders", [INSERT], later=[LOOKUP, RECEIPT]).job_calls
    assert (job.key, job.is_certain) == (("payments", "GET /rates"), True)
    (job,) = step("POST /orders", [INSERT, LOOKUP, RECEIPT]).job_calls
    assert (job.key, job.is_certain) == (("payments", "POST /receipts"), False)


def test_a_job_that_repeats_a_call_of_its_request_is_held_at_its_own():
    (job,) = step("POST /orders", [INSERT], later=[INSERT]).job_calls
    assert job.number == 2


def test_a_ping_of_the_same_name_counts_for_the_number_of_a_job_call():
    query = call("postgresql", "SELECT")
    (job,) = step("POST /orders", [replace(query, kind=CallKind.CONTROL), INSERT], later=[query]).job_calls
    assert job.number == 2


def test_a_quick_worker_is_held_at_its_first_call_although_that_preceded_the_response():
    lookup, receipt = (replace(each, connection=2) for each in (LOOKUP, RECEIPT))
    (job,) = step("POST /orders", [call("redis", "LPUSH"), lookup], later=[receipt]).job_calls
    assert (job.key, job.is_certain) == (("payments", "GET /rates"), True)


def test_a_call_of_a_job_is_ambiguous_if_the_request_makes_it_too():
    message = call("redis", "LPUSH")
    of_worker = [replace(each, connection=2) for each in (LOOKUP, RECEIPT)]
    (job,) = step("POST /orders", [message, LOOKUP], later=of_worker).job_calls
    assert job.is_ambiguous
    (job,) = step("POST /orders", [message], later=of_worker).job_calls
    assert not job.is_ambiguous


def test_a_job_that_makes_its_call_on_two_connections_is_not_ambiguous():
    receipts = [replace(RECEIPT, connection=connection) for connection in (2, 3)]
    (job,) = step("POST /orders", [call("redis", "LPUSH")], later=receipts).job_calls
    assert not job.is_ambiguous


def test_workers_wait_in_a_blocked_call_and_not_in_a_subscription():
    order = step("POST /orders", [call("redis", "LPUSH")], later=[RECEIPT])
    subscription = replace(call("redis", "GET"), name="PSUBSCRIBE", kind=CallKind.BLOCKING)
    pop = replace(subscription, name="BRPOP", outcome=CallOutcome.PENDING, ended_at=None)
    knowledge = knowledge_of(order)
    knowledge.background_calls.update((call_key(each), BackgroundCall(each, None)) for each in (subscription, pop))
    assert after_response.waiting_call(order, knowledge) == ("redis", "BRPOP")


def test_a_log_that_follows_the_response_gets_no_trials():
    order = step("POST /orders", [INSERT], later=[call("postgresql", "INSERT audit_log")])
    assert not after_response.job_calls(order, knowledge_of(order))


def test_the_first_round_has_one_restart_before_the_last_read_and_one_outage():
    steps = [
        step("POST /carts", [INSERT, RECEIPT], next_step=NextStep.READ),
        step("POST /orders", [INSERT], later=[LOOKUP], next_step=NextStep.READ),
        step("POST /reviews", [INSERT]),
        step("DELETE /orders/*", [INSERT], next_step=NextStep.READ),
    ]

    trials = after_response.first_round(steps, knowledge_of(*steps))

    assert [(trial.procedure, trial.request) for trial in trials] == [
        (ProcedureName.RESTART, "POST /orders"),
        (ProcedureName.LONG_OUTAGE, "POST /orders"),
    ]


def test_a_job_that_several_requests_share_gets_its_trials_once():
    steps = [step(name, [INSERT], later=[RECEIPT]) for name in ("POST /orders", "POST /refunds")]
    assert [site.request for site in after_response.sites(knowledge_of(*steps)) if site.dependency] == ["POST /orders"]


def test_each_call_of_a_job_has_restarts_of_its_own():
    order = step("POST /orders", [INSERT], later=[INSERT, RECEIPT])
    knowledge = knowledge_of(order)
    trials = [
        trial
        for job in after_response.sites(knowledge).values()
        for trial in after_response.restarts(order, job, knowledge)
    ]
    assert len({trial.key for trial in trials}) == len(trials) == 6
