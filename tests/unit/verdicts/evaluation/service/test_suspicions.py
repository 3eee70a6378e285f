"""Tests of which missing traffic is a suspicion, and of what a suspicion leaves behind."""

from collections import Counter
from itertools import product

import pytest

from raftchaos.experiments.reasons.service import ServiceCause as Cause
from raftchaos.experiments.reasons.service import ServiceResult
from raftchaos.verdicts.evaluation.service.judge import judge_service
from raftchaos.verdicts.evaluation.service.records import CheckEvidence, Expectations, FaultPeriod, WatchedService
from tests.support import random_services
from tests.support.service_records import CALLS, RECONNECTING, SHOP, WORKER, activity, exited, link, page
from tests.support.service_samples import (
    CALLER,
    CONNECTED,
    DEAD,
    FAILOVER,
    OLD,
    PINGS,
    SHOP_WITH_JOBS,
    STORE,
    TLS_CLIENTS,
    TLS_SERVER,
    Sample,
    from_earlier_task,
    judge,
    records,
    switch,
)

HEARTBEATS = activity(PINGS)
DATABASE = link((300,), (900,), **STORE)


def test_a_worker_does_not_pass_on_work_that_is_no_longer_expected() -> None:
    dead_worker = Sample(WORKER, RECONNECTING, HEARTBEATS)
    dismissed = dead_worker._replace(expectations={"dismissed_work": judge(dead_worker).damage})
    assert judge(dismissed).finding.result is ServiceResult.UNKNOWN


def test_a_worker_does_not_pass_on_the_jobs_of_another_service() -> None:
    seconds = records((activity(DATABASE), 30), (activity(), 100))
    expectations = Expectations("shop", None, checks=CheckEvidence(last_job_done_ms=100_000))
    finding = judge_service(seconds, [FaultPeriod("cut off", 30_000, 33_000)], expectations).finding
    assert finding.result is ServiceResult.UNKNOWN


def test_heartbeats_are_not_the_return_of_jobs_of_many_sizes() -> None:
    def jobs(age: int):
        return activity(link((6,), (7, int(200 * 1.3 ** (age % 15)))))

    sample = Sample(jobs, activity(link((6,), (7,), **OLD)), HEARTBEATS, 130, FAILOVER)
    finding = judge(sample).finding
    assert (finding.cause, finding.is_failure) == (Cause.WORK_NOT_SEEN, False)


@pytest.mark.parametrize(("expectations", "is_suspected"), [(CALLER, False), ({}, True)], ids=["caller", "tested"])
def test_an_unharmed_caller_needs_no_calls_without_requests(expectations: dict, is_suspected: bool) -> None:
    shop = activity(page(), CALLS, DATABASE)
    assert bool(judge(Sample(shop, shop, CONNECTED, expectations=expectations)).damage) == is_suspected


@pytest.mark.parametrize(
    ("during", "is_suspected"),
    [(CONNECTED, False), (activity(), True), (activity(link(attempts=1)), True), (activity(CALLS), True)],
    ids=["its link is untouched", "its connection is closed", "it connects", "it calls"],
)
def test_a_caller_is_suspected_only_if_it_may_have_met_the_fault(during, is_suspected: bool) -> None:
    batch_ends = Sample(activity(link(), DATABASE), during, CONNECTED, expectations=CALLER)
    assert bool(judge(batch_ends).damage) == is_suspected


@pytest.mark.parametrize(("before", "is_suspected"), [(SHOP_WITH_JOBS, True), (SHOP, False)], ids=["runs", "has ended"])
def test_a_short_baseline_of_a_caller_forgets_no_rare_work(before, is_suspected: bool) -> None:
    seconds = records((lambda age: from_earlier_task(SHOP_WITH_JOBS(age)), 50), (before, 10), (SHOP, 103))
    judgment = judge_service(seconds, [FaultPeriod("down", 60_000, 63_000)], Expectations("shop", "redis", **CALLER))
    assert bool(judgment.damage) == is_suspected


SEVERAL = {"has_other_instances": True}
OTHER_INSTANCE = {**SEVERAL, "watcher": WatchedService("shop", is_caller=False)}
LEFT = activity(link(), link(open_connections=0, attempts=1, **TLS_CLIENTS))


@pytest.mark.parametrize(
    ("after", "expectations", "cause"),
    [
        (LEFT, SEVERAL, Cause.NO_TRAFFIC),
        (LEFT, OTHER_INSTANCE, Cause.REQUESTS_WELL),
        (LEFT, {}, Cause.WORK_NOT_SEEN),
        (activity(link(), link(**OLD, **TLS_CLIENTS)), SEVERAL, Cause.WORK_NOT_SEEN),
        (activity(link(), link(open_connections=0, refused=1, **TLS_CLIENTS)), SEVERAL, Cause.TOO_FEW_REQUESTS),
    ],
    ids=["they have left", "it got no fault", "there is no other", "they wait", "they are refused"],
)
def test_an_instance_is_not_suspected_because_its_clients_have_moved(after, expectations: dict, cause: Cause) -> None:
    judgment = judge(Sample(TLS_SERVER, TLS_SERVER, after, expectations=expectations))
    assert (judgment.finding.cause, bool(judgment.damage)) == (
        cause,
        cause not in (Cause.NO_TRAFFIC, Cause.REQUESTS_WELL),
    )


def test_a_caller_that_runs_only_at_times_holds_up_no_fault() -> None:
    assert judge_service(records((DEAD, 30)), (), Expectations("cron", "shop", **CALLER)).objection is None
    one_run = switch(activity(processes=0, ended=exited(0)), 1, DEAD)
    assert judge(Sample(DEAD, WORKER, one_run, 15, expectations=CALLER)).finding.cause is Cause.REQUESTS_WELL


@pytest.mark.parametrize(
    ("caller", "status", "cause"),
    [(WORKER, 0, Cause.PROCESS_MISSING), (WORKER, 1, Cause.EXITED), (SHOP, 0, Cause.EXITED)],
    ids=["a job ends", "a job fails", "a server ends"],
)
def test_a_caller_without_clients_may_finish(caller, status: int, cause: Cause) -> None:
    ends = switch(activity(processes=0, ended=exited(status)), 1, DEAD)
    judgment = judge(Sample(caller, caller, ends, expectations=CALLER))
    assert (judgment.finding.cause, bool(judgment.damage)) == (cause, cause is Cause.EXITED)


@pytest.mark.simulation
@pytest.mark.parametrize(
    ("service", "is_caller"),
    [*product((random_services.web, random_services.worker), (False, True)), (random_services.bystander, True)],
)
@pytest.mark.parametrize(
    ("arrivals", "max_suspicions"),
    [(random_services.poisson, 2), (random_services.bursts, 4), (random_services.batches, 3)],
)
def test_sound_services_with_random_traffic_never_fail_and_are_seldom_suspected(
    service: random_services.Service, arrivals: random_services.Arrivals, max_suspicions: int, is_caller: bool
) -> None:
    """Of 100 services, a few are suspected, since a pause of 90 s looks like a stop."""
    counts = Counter()
    for seed in range(100):
        judgment = random_services.judge_random_service(service, arrivals, seed, is_caller=is_caller)
        counts.update(failures=int(judgment.finding.is_failure), suspicions=int(bool(judgment.damage)))
    assert counts["failures"] == 0
    assert counts["suspicions"] <= max_suspicions
