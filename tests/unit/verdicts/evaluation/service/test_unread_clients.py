"""Tests of who may speak for clients whose responses cannot be read."""

import pytest
from msgspec.structs import replace

from raftchaos.experiments.reasons.service import ServiceCause as Cause
from raftchaos.probes.results.service_activity import LinkRole
from raftchaos.verdicts.evaluation.samples import ProbeSample, ProbeSource, TaskSample
from raftchaos.verdicts.evaluation.service.judge import judge_service
from raftchaos.verdicts.evaluation.service.records import CheckEvidence, Expectations, FaultPeriod
from tests.support.core.observed_driver import (
    AROUND_FAULTS,
    ENCRYPTED,
    POOL,
    SERVICE_PROBE,
    ChainDriver,
    ObservedDriver,
    behaves,
    fault_seconds,
    outcome,
)
from tests.support.core.state_machine_driver import PROBE_FAILED, PROBE_PASSED, START_MS, probe, step
from tests.support.service_records import CALLS, RECONNECTING, SHOP, WORKER, activity, link, page
from tests.support.service_samples import (
    CONNECTED,
    FAILOVER,
    OPTIONAL,
    TLS_CLIENTS,
    TLS_SERVER,
    Sample,
    every,
    hanging_tls_clients,
    judge,
    records,
    tls_front,
)

UNREADABLE = ("inconclusive", Cause.ANSWERS_UNREADABLE)


def test_a_check_that_has_met_the_fault_hides_no_hang() -> None:
    expectations = {"checks": CheckEvidence(frozenset({443}), has_met_fault=True)}
    doubt = judge(Sample(tls_front(), hanging_tls_clients(30), tls_front(), 20, expectations=expectations))
    assert doubt.without_witness.cause is Cause.REQUESTS_HUNG


def test_a_later_failover_excuses_no_hang() -> None:
    seconds = records((tls_front(), 30), (hanging_tls_clients(30), 20), (tls_front(), 60))
    faults = [FaultPeriod("down", 30_000, 50_000), FaultPeriod("failover", 70_000, 90_000, FAILOVER)]
    assert judge_service(seconds, faults, Expectations("shop", "redis")).without_witness.cause is Cause.REQUESTS_HUNG


def test_rare_clients_need_a_witness_if_the_work_is_theirs() -> None:
    sparse = every(5, TLS_SERVER, CONNECTED)
    assert judge(Sample(sparse, RECONNECTING, sparse)).without_witness.cause is Cause.ANSWERS_UNREADABLE


def test_a_scraper_of_a_worker_needs_no_witness() -> None:
    scraped = every(5, activity(*WORKER.links, link((900,), (300,), **TLS_CLIENTS)), WORKER)
    assert judge(Sample(scraped, RECONNECTING, scraped)).without_witness is None


def test_a_rare_caller_does_not_speak_for_a_busy_port() -> None:
    def monitor(driver: ObservedDriver):
        return WORKER if driver.now_ms % 2000 == 0 else CONNECTED

    busy = activity(CALLS, link((900,) * 20, (300,) * 20, role=LinkRole.CLIENTS, port=6432))
    assert outcome(ChainDriver(behaves(busy, RECONNECTING, busy), monitor=monitor).finish("t")) == UNREADABLE


def test_readable_metrics_do_not_make_a_caller_a_witness() -> None:
    proxy = activity(page("GET /metrics", with_calls=0), *ENCRYPTED.links)
    assert outcome(ChainDriver(POOL, proxy=behaves(proxy, proxy, proxy)).finish("t")) == UNREADABLE


@pytest.mark.parametrize(("fails_under_fault", "verdict"), [(True, "passed"), (False, "inconclusive")])
def test_an_error_before_the_fault_does_not_make_a_check_a_witness(fails_under_fault: bool, verdict: str) -> None:
    class CheckedDriver(ObservedDriver):
        def observe(self) -> None:
            super().observe()
            if self.now_ms % 1000 == 0:
                is_bad = self.now_ms == START_MS + 3000 or (fails_under_fault and fault_seconds(self))
                sample = ProbeSample(self.now_ms, (PROBE_FAILED if is_bad else PROBE_PASSED,))
                self.services.on_samples(self.now_ms, self.state, "n1", [TaskSample("t", ProbeSource(1), sample)])

    check = replace(probe(during=AROUND_FAULTS), parameters={"url": "https://front.test/", "keepAlive": True})
    assert CheckedDriver(POOL, step("down", 10), steady_state=(SERVICE_PROBE, check)).finish("t").verdict == verdict


def calls_with_hidden_status(hidden: int):
    calls = page("a call to port 50051", good=10, with_calls=10, declined=hidden, unverified=hidden)
    return activity(calls, CALLS, link((90,), (90,), role=LinkRole.CLIENTS, port=50051, is_http=True, is_http2=True))


@pytest.mark.parametrize(
    ("during", "after", "expectations", "cause"),
    [
        pytest.param(10, 10, {}, Cause.ANSWERS_UNREADABLE, id="all statuses stay hidden"),
        pytest.param(10, 2, OPTIONAL, Cause.ANSWERS_UNREADABLE, id="they are hidden while they have to be good"),
        pytest.param(10, 2, {}, None, id="they are hidden while they may be bad"),
        pytest.param(2, 2, OPTIONAL, None, id="the usual few are hidden"),
    ],
)
def test_hidden_statuses_need_a_witness(during: int, after: int, expectations: dict, cause: Cause | None) -> None:
    phases = map(calls_with_hidden_status, (2, during, after))
    doubt = judge(Sample(*phases, 15, expectations=expectations)).without_witness
    assert (doubt and doubt.cause) == cause


@pytest.mark.parametrize(
    ("service", "has_jobs"),
    [
        pytest.param(TLS_SERVER, False, id="a proxy under TLS"),
        pytest.param(SHOP, False, id="a web service"),
        pytest.param(WORKER, True, id="a worker"),
        pytest.param(every(3, TLS_SERVER, WORKER), True, id="a worker with clients under TLS"),
    ],
)
def test_only_work_outside_of_requests_may_be_jobs(service, has_jobs: bool) -> None:
    assert judge(Sample(service, RECONNECTING, service)).finding.has_unchecked_work == has_jobs


@pytest.mark.parametrize(
    ("called_port", "with_calls", "needs_witness"),
    [
        pytest.param(7946, 0, False, id="its peers"),
        pytest.param(7946, 2, True, id="they need the dependency"),
        pytest.param(5432, 0, True, id="it calls no such port"),
    ],
)
def test_gossip_beside_readable_requests_needs_no_witness(
    called_port: int, with_calls: int, needs_witness: bool
) -> None:
    turns = page("a call to port 7946", with_calls=with_calls)
    incoming = link((90,), (90,), role=LinkRole.CLIENTS, port=7946, turns=turns)
    member = activity(page(), CALLS, incoming, link((90,), (90,), role=LinkRole.SERVER, port=called_port))
    assert (judge(Sample(member, member, member)).without_witness is not None) == needs_witness
