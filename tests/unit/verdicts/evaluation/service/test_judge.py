"""Tests of the judgment of an observed service. Each rule has a weak sample that it finds, and a sound one like it."""

import random
from pathlib import Path
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from raftchaos.common import limits
from raftchaos.common.concealment import MASK, Concealer
from raftchaos.common.records.record import MAX_INT64, pack
from raftchaos.experiments.probe_summaries import RequestCounts
from raftchaos.experiments.reasons.service import (
    MAX_NAME_BYTES,
    MAX_WATCHER_NAME_BYTES,
    ServiceFinding,
    ServiceResult,
    Suspect,
    WatcherFinding,
)
from raftchaos.experiments.reasons.service import ServiceCause as Cause
from raftchaos.probes.results.service_activity import LinkRole, ProcessEvent, ServiceActivity
from raftchaos.verdicts.evaluation.service.findings import with_later_exits
from raftchaos.verdicts.evaluation.service.judge import BaselineMemo, judge_service
from raftchaos.verdicts.evaluation.service.records import (
    CheckEvidence,
    Expectations,
    FaultPeriod,
    PeriodKind,
    Second,
)
from raftchaos.verdicts.wording.service_sentences import advise_on_finding, describe_finding
from tests.support.paths import REPOSITORY_ROOT
from tests.support.service_records import (
    CALLS,
    FAILING_SHOP,
    RECONNECTING,
    SHOP,
    WORKER,
    activity,
    exited,
    link,
    page,
)
from tests.support.service_samples import (
    BASELINE_SECONDS,
    CALLER,
    CONNECTED,
    DEAD,
    FAILOVER,
    OLD,
    OPTIONAL,
    PINGS,
    SHOP_WITH_JOBS,
    STORE,
    TLS_CLIENTS,
    TLS_SERVER,
    Phase,
    Sample,
    every,
    from_earlier_task,
    hanging_tls_clients,
    judge,
    records,
    switch,
    tls_front,
)

RECORDINGS = REPOSITORY_ROOT / "tests" / "data" / "service-recordings"


def waiting(*links: Any, **changes: Any) -> Phase:
    """Return a phase in which a request stays unanswered."""
    return lambda age: activity(
        page(good=0, with_calls=0, pending=1, oldest_pending_ms=1000 * (age + 1)), *links, **changes
    )


def restart(*parts: Any, status: int | None = 1, is_main: bool = True) -> Phase:
    event = activity(*parts, ended=exited(status, is_main=is_main), started=(ProcessEvent("shop", is_main),))
    return lambda age: event if age == 1 else activity(*parts)


CACHED = activity(page(with_calls=0))
SLOW_PAGE_BESIDE_A_THREAD = activity(page(total_ms=400, slowest_ms=200), CALLS, background_calls=30)
LATE = activity(page(total_ms=4000, slowest_ms=2000), CALLS)
LONG_POLL = activity(page(), page("GET /events", good=1, slowest_ms=30_000, pending=1, oldest_pending_ms=25_000), CALLS)
FLAKY = every(4, activity(page(good=1, server_errors=1), CALLS), SHOP)
REFUSED = link(role=LinkRole.CLIENTS, port=80, attempts=1, refused=1, is_http=True)
ACCEPTED = activity(page(), CALLS, link(role=LinkRole.CLIENTS, port=80, attempts=1, is_http=True))
HEARTBEATS = activity(PINGS)
TWO_THREADS = activity(link((6, 30), (7, 200), open_connections=2))
SUBSCRIBER = activity(link(received=(80,)))
POOL = activity(page(), CALLS, processes=3)
SMALLER_POOL = activity(page(), CALLS, processes=2)
READ_ONLY = PeriodKind.OLD_CONNECTIONS_REFUSING
PROXIED = {"keeps_received_sizes": False}
DECLINING = activity(page(declined=2), CALLS)
POLL = page("GET /events", good=0, with_calls=0, total_ms=0, slowest_ms=0, pending=1, oldest_pending_ms=9000)
CACHED_BESIDE_A_POLL = activity(page(good=10, with_calls=1), POLL, CALLS)
CHAT = activity(page("GET /events", good=1, with_calls=0, total_ms=900, slowest_ms=900), link(received=(80,)))
RARE_ERROR = activity(page(), page("POST /orders", good=0, with_calls=1, server_errors=1), CALLS)
RARE_SUCCESS = activity(page(), page("POST /orders", good=1, with_calls=1), CALLS)
LAST = {"is_last_recovery": True}
SLOW = {"total_ms": 4000, "slowest_ms": 2000}
FAILED = {"good": 0, "server_errors": 2}
ONE_ERROR = activity(page(good=1, server_errors=1), CALLS)
BUSY_CALLS = link((40,) * 30, (60,) * 30)
ONLY_CACHED_PAGE = activity(page(good=3, with_calls=1, total_ms=90), BUSY_CALLS)
SHOP_WITH_THREAD = activity(page(), CALLS, background_calls=1)
ON_OLD_CONNECTION = activity(page(), link((40,), (60,), **OLD))
HIDING_REFUSALS = replace(ON_OLD_CONNECTION, refused_calls=1)


def beside_shop(route: str = "GET /about", **changes: Any) -> ServiceActivity:
    """Return a second of the shop with a further route, which by default makes no calls."""
    return activity(page(), page(route, **{"with_calls": 0, **changes}), CALLS)


def worker_exit(status: int | None) -> Phase:
    return switch(activity(page(), CALLS, processes=2, ended=exited(status, is_main=False)), 1, SMALLER_POOL)


def quiet_chat(age: int) -> ServiceActivity:
    return activity(replace(POLL, oldest_pending_ms=1000 * (age + 1)), link())


def stuck_call(age: int) -> ServiceActivity:
    return activity(page(), link((40,), (60,), unacknowledged_ms=1000 * age, **OLD))


def connects_again(open_connections: int) -> Phase:
    """Return a phase whose requests fail for 20 s, until a new connection is opened. An old one stays open."""
    failing = activity(page(good=0, server_errors=2), link((40,), (60,), **OLD))
    connecting = activity(page(), link((40,), (60,), attempts=1, open_connections=open_connections, **OLD))
    well = activity(page(), link((40,), (60,), open_connections=open_connections, **OLD))
    return lambda age: failing if age < 20 else connecting if age == 20 else well


FAILURES = {
    # Answers
    "the pages keep failing": (Sample(SHOP, FAILING_SHOP, FAILING_SHOP), Cause.STILL_FAILING),
    "one connection of a pool stays broken": (
        Sample(SHOP, FAILING_SHOP, every(3, activity(page(good=0, server_errors=2), CALLS), SHOP)),
        Cause.STILL_FAILING,
    ),
    "a breaker opens for 95 s": (Sample(SHOP, FAILING_SHOP, switch(FAILING_SHOP, 95, SHOP)), Cause.RECOVERED_LATE),
    "a call has no timeout": (Sample(SHOP, waiting(link()), SHOP, 20), Cause.REQUESTS_HUNG),
    "an optional dependency is needed": (
        Sample(SHOP, FAILING_SHOP, SHOP, 15, expectations=OPTIONAL),
        Cause.ANSWERS_FAILED,
    ),
    "every client is turned away": (Sample(SHOP, DECLINING, DECLINING), Cause.STILL_FAILING),
    "clients are turned away without an optional dependency": (
        Sample(SHOP, DECLINING, SHOP, 15, expectations=OPTIONAL),
        Cause.ANSWERS_FAILED,
    ),
    "an optional dependency is waited for": (Sample(SHOP, LATE, SHOP, 15, expectations=OPTIONAL), Cause.ANSWERS_LATE),
    "a page waits for the threads of another": (
        Sample(beside_shop(), beside_shop(**SLOW), beside_shop(), 15),
        Cause.UNRELATED_ROUTE_SUFFERED,
    ),
    "a page is rejected for the sake of another": (
        Sample(beside_shop(), beside_shop(**FAILED), beside_shop(), 15),
        Cause.UNRELATED_ROUTE_SUFFERED,
    ),
    "a cache keeps the errors of some keys": (
        Sample(SHOP, FAILING_SHOP, every(7, ONE_ERROR, SHOP), expectations=LAST, before_seconds=50),
        Cause.STILL_FAILING,
    ),
    "a cache keeps the errors of a few keys": (
        Sample(SHOP, FAILING_SHOP, every(16, ONE_ERROR, SHOP), expectations=LAST, before_seconds=101),
        Cause.STILL_FAILING,
    ),
    "its retries keep the dependency slow": (
        Sample(SHOP, FAILING_SHOP, activity(page(**SLOW), link((40, 40, 40), (60,), longest_wait_ms=2000))),
        Cause.STILL_FAILING,
    ),
    "it stays slow beside a fast dependency": (Sample(SHOP, FAILING_SHOP, LATE), Cause.STILL_FAILING),
    # Processes
    "it exits": (Sample(WORKER, switch(activity(processes=0, ended=exited()), 1, DEAD), DEAD), Cause.EXITED),
    "a worker process crashes for good": (Sample(POOL, worker_exit(1), SMALLER_POOL), Cause.EXITED),
    "a restart refuses clients": (Sample(ACCEPTED, restart(REFUSED), ACCEPTED), Cause.CRASHED),
    "a crash of unknown status cuts off clients": (
        Sample(SHOP, restart(page(good=0, cut_off=1), status=None), SHOP),
        Cause.CRASHED,
    ),
    # Work
    "a listener for rare events never returns": (
        Sample(every(12, SUBSCRIBER, CONNECTED), activity(), activity()),
        Cause.NOT_RECONNECTED,
    ),
    # Under the fault. The revert repairs each of these.
    "a subscriber has no keep-alive": (
        Sample(SUBSCRIBER, activity(link(**OLD)), SUBSCRIBER, 130, FAILOVER),
        Cause.KEPT_DEAD_CONNECTIONS,
    ),
    "a worker waits on a dead connection": (
        Sample(WORKER, activity(link(**OLD)), WORKER, 130, FAILOVER),
        Cause.KEPT_DEAD_CONNECTIONS,
    ),
    "a worker keeps trying an old address": (Sample(WORKER, RECONNECTING, WORKER, 130, FAILOVER), Cause.WORK_STOPPED),
    "one thread waits on a dead connection": (
        Sample(SHOP, stuck_call, SHOP, 130, FAILOVER),
        Cause.KEPT_DEAD_CONNECTIONS,
    ),
    "a worker keeps a read-only connection": (
        Sample(WORKER, activity(link((30,), (56, 200), **OLD), refused_calls=1), WORKER, 130, READ_ONLY, PROXIED),
        Cause.KEPT_READ_ONLY_CONNECTIONS,
    ),
    "a page confirms the writes that were refused": (
        Sample(SHOP, HIDING_REFUSALS, SHOP, 130, READ_ONLY, PROXIED),
        Cause.KEPT_READ_ONLY_CONNECTIONS,
    ),
    "a page confirms a rare write that was refused": (
        Sample(SHOP, every(25, HIDING_REFUSALS, ON_OLD_CONNECTION), SHOP, 130, READ_ONLY, PROXIED),
        Cause.KEPT_READ_ONLY_CONNECTIONS,
    ),
    "a pool keeps read-only connections": (
        Sample(
            SHOP,
            activity(page(good=0, server_errors=2), link((40,), (60,), **OLD)),
            SHOP,
            130,
            PeriodKind.OLD_CONNECTIONS_REFUSING,
        ),
        Cause.KEPT_READ_ONLY_CONNECTIONS,
    ),
    "a pool grows, and hides its read-only connection": (
        Sample(SHOP, connects_again(open_connections=2), SHOP, 130, READ_ONLY),
        Cause.KEPT_READ_ONLY_CONNECTIONS,
    ),
}

SUSPECTED = {
    "a thread dies beside the heartbeats": Sample(TWO_THREADS, RECONNECTING, HEARTBEATS, 65),
    "only heartbeats replace the jobs": Sample(WORKER, RECONNECTING, HEARTBEATS),
    "it gives up": Sample(WORKER, RECONNECTING, activity(), 65),
    "a subscription is lost": Sample(SUBSCRIBER, RECONNECTING, CONNECTED),
    "it only shakes hands": Sample(
        WORKER, RECONNECTING, activity(link((30,), (200,), in_handshake=True, open_connections=0, attempts=1))
    ),
    "a thread stops with the calls of the pages": Sample(SHOP_WITH_THREAD, CACHED, CACHED),
    "the runner of a job every 5 s dies": Sample(SHOP_WITH_JOBS, FAILING_SHOP, SHOP, before_seconds=26),
    "the revert of a failover does not help": Sample(WORKER, activity(link(**OLD)), CONNECTED, 130, FAILOVER),
}
"""Services whose traffic has stopped as it would if there were no work."""

SOUND = {
    # Answers
    "a read-only connection is replaced late": (
        Sample(SHOP, connects_again(open_connections=1), SHOP, 130, READ_ONLY),
        Cause.ANSWERS_FAILED,
    ),
    "a fallback works": (Sample(SHOP, SHOP, SHOP, 15, expectations=OPTIONAL), Cause.REQUESTS_WELL),
    "it fails only meanwhile": (Sample(SHOP, FAILING_SHOP, SHOP, 65), Cause.ANSWERS_FAILED),
    "a breaker opens for 88 s": (Sample(SHOP, FAILING_SHOP, switch(FAILING_SHOP, 88, SHOP)), Cause.ANSWERS_FAILED),
    "it always has some errors": (
        Sample(FLAKY, FLAKY, FLAKY, 16, expectations=OPTIONAL, after_seconds=7),
        Cause.REQUESTS_WELL,
    ),
    "a brief outage is tolerated": (Sample(SHOP, FAILING_SHOP, SHOP, expectations=OPTIONAL), Cause.ANSWERS_FAILED),
    "a request makes many slow calls": (Sample(SHOP, waiting(CALLS), SHOP, 20), Cause.ANSWERS_LATE),
    "an answer may have been missed": (
        Sample(SHOP, waiting(link(), is_incomplete=True), SHOP, 20),
        Cause.FAULT_NOT_MET,
    ),
    "a long poll waits": (Sample(LONG_POLL, LONG_POLL, LONG_POLL, 20), Cause.REQUESTS_WELL),
    "a route that was never seen fails": (
        Sample(SHOP, SHOP, activity(page(), page("GET /new", good=0, server_errors=1), CALLS)),
        Cause.TOO_FEW_REQUESTS,
    ),
    "clients are turned away meanwhile": (Sample(SHOP, DECLINING, SHOP, 15), Cause.ANSWERS_FAILED),
    "a route always redirects": (Sample(DECLINING, DECLINING, DECLINING, 15), Cause.REQUESTS_WELL),
    "some clients ask for what does not exist": (
        Sample(SHOP, every(3, DECLINING, SHOP), SHOP, 65, expectations=OPTIONAL),
        Cause.ANSWERS_FAILED,
    ),
    "a long poll gets no events": (Sample(CHAT, quiet_chat, CHAT, 20), Cause.ANSWERS_LATE),
    "a rare route may need the optional dependency": (
        Sample(SHOP, every(10, RARE_ERROR, SHOP), every(10, RARE_SUCCESS, SHOP), 65, expectations=OPTIONAL),
        Cause.TOO_FEW_REQUESTS,
    ),
    "the clients leave": (Sample(SHOP, FAILING_SHOP, activity()), Cause.TOO_FEW_REQUESTS),
    "an unrelated page is late for a moment": (
        Sample(beside_shop(), switch(beside_shop(**SLOW), 4, beside_shop()), beside_shop(), 15),
        Cause.ANSWERS_LATE,
    ),
    "the cache of a page expires": (
        Sample(beside_shop(), beside_shop(**SLOW, with_calls=2, with_prompt_calls=2), beside_shop(), 15),
        Cause.ANSWERS_LATE,
    ),
    "the cache of a page expires, and a breaker opens": (
        Sample(
            beside_shop(),
            every(10, beside_shop(**FAILED, with_calls=2, with_prompt_calls=2), beside_shop(**FAILED)),
            beside_shop(),
            65,
        ),
        Cause.ANSWERS_FAILED,
    ),
    "a page that seldom misses its cache fails": (
        Sample(every(4, beside_shop(with_calls=1), beside_shop()), beside_shop(**FAILED), beside_shop(), 15),
        Cause.ANSWERS_FAILED,
    ),
    "the misses of a busy page meet an open breaker": (
        Sample(
            activity(page(), page("GET /about", good=20, with_calls=4, total_ms=200), BUSY_CALLS),
            activity(page(), page("GET /about", good=16, server_errors=4, with_calls=0, total_ms=200)),
            activity(page(), page("GET /about", good=20, with_calls=4, total_ms=200), BUSY_CALLS),
            15,
        ),
        Cause.ANSWERS_FAILED,
    ),
    "the requests of the only page queue behind a miss of its cache": (
        Sample(ONLY_CACHED_PAGE, activity(page(with_calls=0, **SLOW), BUSY_CALLS), ONLY_CACHED_PAGE, 15),
        Cause.ANSWERS_LATE,
    ),
    "a health check reports the dependency": (
        Sample(beside_shop("GET /ready"), beside_shop("GET /ready", **FAILED), beside_shop("GET /ready"), 15),
        Cause.ANSWERS_FAILED,
    ),
    "its usual errors go on": (
        Sample(FLAKY, FAILING_SHOP, FLAKY, expectations=LAST, after_seconds=35),
        Cause.ANSWERS_FAILED,
    ),
    "a short baseline has missed its usual errors": (
        Sample(SHOP, FAILING_SHOP, every(12, ONE_ERROR, SHOP), expectations=LAST),
        Cause.TOO_FEW_REQUESTS,
    ),
    "a pool finds its broken connections one by one": (
        Sample(SHOP, FAILING_SHOP, lambda age: ONE_ERROR if age < 50 and age % 3 == 0 else SHOP, expectations=LAST),
        Cause.ANSWERS_FAILED,
    ),
    "a breaker opens for 88 s after the last fault": (
        Sample(SHOP, FAILING_SHOP, switch(FAILING_SHOP, 88, SHOP), expectations=LAST),
        Cause.ANSWERS_FAILED,
    ),
    "only the upstream of a gateway is slow": (
        Sample(SHOP, FAILING_SHOP, activity(page(**SLOW), link((40,), (60,), longest_wait_ms=2000))),
        Cause.SERVER_SLOW,
    ),
    "it avoids its cache": (Sample(SHOP, CACHED, CACHED), Cause.DEPENDENCY_AVOIDED),
    "it avoids its cache, but sends heartbeats": (
        Sample(activity(page(), link((6, 40), (7, 60)), background_calls=1), CACHED, activity(*CACHED.routes, PINGS)),
        Cause.DEPENDENCY_AVOIDED,
    ),
    "it no longer writes to its cache": (
        Sample(activity(page(), link((40, 900), (60,))), SHOP, SHOP),
        Cause.REQUESTS_WELL,
    ),
    # Evidence for "survived"
    "the end of an answer was not seen": (
        Sample(SHOP, activity(page(unverified=1), CALLS), SHOP, 15),
        Cause.WORK_RESUMED,
    ),
    "the only fault began late": (Sample(SHOP, SHOP, SHOP, 15, PeriodKind.LATE), Cause.FAULT_NOT_MET),
    "the page is cached": (Sample(CACHED, CACHED, CACHED, 15), Cause.FAULT_NOT_MET),
    "only a thread calls the optional dependency": (
        Sample(
            *[SLOW_PAGE_BESIDE_A_THREAD] * 3,
            fault_seconds=15,
            expectations=OPTIONAL,
        ),
        Cause.FAULT_NOT_MET,
    ),
    "a long poll hides the calls of a thread": (
        Sample(*[CACHED_BESIDE_A_POLL] * 3, fault_seconds=15, expectations=OPTIONAL),
        Cause.FAULT_NOT_MET,
    ),
    "a busy service calls for each request": (
        Sample(*[activity(page(good=500, with_calls=500, total_ms=5000), CALLS)] * 3, fault_seconds=15),
        Cause.REQUESTS_WELL,
    ),
    "no request comes during the fault": (Sample(SHOP, activity(), SHOP, 15), Cause.FAULT_NOT_MET),
    "nothing happens": (Sample(CONNECTED, CONNECTED, CONNECTED), Cause.NO_TRAFFIC),
    "there are only heartbeats": (Sample(HEARTBEATS, RECONNECTING, HEARTBEATS), Cause.NO_TRAFFIC),
    "only the health check is not encrypted": (
        Sample(*[activity(page("GET /health"), *TLS_SERVER.links)] * 3, fault_seconds=15),
        Cause.WORK_RESUMED,
    ),
    # Processes
    "a supervisor restarts a worker": (Sample(WORKER, restart(), WORKER), Cause.RESTARTED),
    "a worker process is recycled": (
        Sample(SHOP, restart(page(good=0, cut_off=1), status=0, is_main=False), SHOP),
        Cause.ANSWERS_FAILED,
    ),
    "it always restarts": (Sample(restart(CALLS), restart(), activity(CALLS)), Cause.WORK_RESUMED),
    "a pool shrinks": (Sample(POOL, worker_exit(0), SMALLER_POOL), Cause.REQUESTS_WELL),
    "a pool may have shrunk": (Sample(POOL, worker_exit(None), SMALLER_POOL), Cause.PROCESS_MISSING),
    # Work
    "a worker goes on": (Sample(WORKER, RECONNECTING, WORKER, 65), Cause.WORK_RESUMED),
    "it backs off for a minute": (Sample(WORKER, activity(), switch(activity(), 60, WORKER), 65), Cause.WORK_RESUMED),
    "its rate is much lower": (Sample(WORKER, RECONNECTING, every(25, WORKER, CONNECTED)), Cause.WORK_RESUMED),
    "sizes drift": (Sample(WORKER, RECONNECTING, activity(link((32,), (210,)))), Cause.WORK_RESUMED),
    "it connects for each call": (
        Sample(*[activity(link((30,), (200,), in_handshake=True, open_connections=0))] * 3),
        Cause.WORK_RESUMED,
    ),
    "one kind had ended before": (
        Sample(switch(activity(link((30, 500), (200,))), 23, WORKER), WORKER, WORKER),
        Cause.WORK_RESUMED,
    ),
    "its queue is empty": (
        Sample(
            activity(link((30,), (200,), **STORE), CALLS),
            RECONNECTING,
            activity(link((30,), (5,), **STORE)),
        ),
        Cause.WORK_NOT_SEEN,
    ),
    "its messages have other sizes": (Sample(WORKER, RECONNECTING, activity(link((90,), (900,)))), Cause.WORK_NOT_SEEN),
    "its encrypted clients leave": (Sample(TLS_SERVER, RECONNECTING, activity()), Cause.WORK_NOT_SEEN),
    "a cache has filled": (Sample(activity(page(with_calls=1), CALLS), CACHED, CACHED), Cause.DEPENDENCY_AVOIDED),
    "a rare event does not come": (
        Sample(every(12, SUBSCRIBER, CONNECTED), activity(), CONNECTED),
        Cause.WORK_NOT_SEEN,
    ),
    "a producer pauses": (Sample(SUBSCRIBER, RECONNECTING, CONNECTED, 65), Cause.WORK_NOT_SEEN),
    "a producer that was hardly observed pauses": (
        Sample(SUBSCRIBER, RECONNECTING, CONNECTED),
        Cause.WORK_NOT_SEEN,
    ),
    "there is nothing to acknowledge": (Sample(WORKER, RECONNECTING, CONNECTED, 65), Cause.WORK_NOT_SEEN),
    "an unrelated batch ends": (
        Sample(activity(CALLS, link((500,), (9,), **STORE)), RECONNECTING, activity(CALLS), 65),
        Cause.WORK_NOT_SEEN,
    ),
    "packets were lost": (Sample(WORKER, RECONNECTING, activity(is_incomplete=True)), Cause.NOT_OBSERVED),
    "its time is not over": (Sample(WORKER, RECONNECTING, activity(), after_seconds=80), Cause.STILL_OBSERVING),
    # Under the fault
    "a keep-alive notices": (
        Sample(SUBSCRIBER, switch(activity(link(**OLD)), 89, SUBSCRIBER), SUBSCRIBER, 95, FAILOVER),
        Cause.WORK_RESUMED,
    ),
    "a worker keeps only an idle read-only connection": (
        Sample(
            WORKER,
            switch(activity(link((30,), (56,), **OLD), refused_calls=1), 4, activity(link((30,), (200,), **OLD))),
            WORKER,
            35,
            READ_ONLY,
            PROXIED,
        ),
        Cause.WORK_RESUMED,
    ),
    "a timeout of a minute notices": (
        Sample(SHOP, lambda age: stuck_call(age) if age < 60 else SHOP, SHOP, 65, FAILOVER),
        Cause.REQUESTS_WELL,
    ),
}


@pytest.mark.parametrize("name", FAILURES)
def test_a_weak_service_fails_for_its_own_cause(name: str) -> None:
    sample, cause = FAILURES[name]
    finding = judge(sample).finding
    assert (finding.cause, finding.is_failure) == (cause, True)


@pytest.mark.parametrize("name", SUSPECTED)
def test_stopped_traffic_alone_is_a_suspicion_that_a_restart_can_test(name: str) -> None:
    judgment = judge(SUSPECTED[name])
    assert (judgment.finding.cause, judgment.finding.is_failure) == (Cause.WORK_NOT_SEEN, False)
    assert judgment.damage


@pytest.mark.parametrize("name", SUSPECTED)
def test_traffic_that_a_restart_has_not_brought_back_is_not_expected(name: str) -> None:
    dismissed = SUSPECTED[name]._replace(expectations={"dismissed_work": judge(SUSPECTED[name]).damage})
    assert judge(dismissed).damage == ()


@pytest.mark.parametrize(
    ("name", "expectations", "is_cleared"),
    [
        ("the runner of a job every 5 s dies", {}, True),
        ("the runner of a job every 5 s dies", {"has_other_instances": True}, False),
        ("the runner of a job every 5 s dies", {"checks": CheckEvidence(last_job_done_ms=27_000)}, False),
        ("only heartbeats replace the jobs", {}, False),
    ],
    ids=["it may do the jobs", "another instance may", "the last job came before the revert", "it does nothing"],
)
def test_finished_jobs_clear_an_instance_only_if_it_may_have_done_them(name, expectations, is_cleared) -> None:
    expectations = {"checks": CheckEvidence(last_job_done_ms=100_000), **expectations}
    assert (judge(SUSPECTED[name]._replace(expectations=expectations)).objection is None) == is_cleared


CHECKED = {"checks": CheckEvidence(frozenset({443}))}


@pytest.mark.parametrize(
    ("during", "expectations", "cause"),
    [
        pytest.param(tls_front(), {}, Cause.ANSWERS_UNREADABLE, id="no check"),
        pytest.param(tls_front(), CHECKED, None, id="a check of the same port"),
        pytest.param(
            tls_front(), {"checks": CheckEvidence(frozenset({80}))}, Cause.ANSWERS_UNREADABLE, id="of another"
        ),
        pytest.param(tls_front(), {"checks": CheckEvidence(frozenset({80}), True)}, None, id="one that met the fault"),
        pytest.param(tls_front(slowest_ms=8000), CHECKED, Cause.ANSWERS_UNREADABLE, id="only the clients wait"),
        pytest.param(hanging_tls_clients(30), {}, Cause.REQUESTS_HUNG, id="clients hang"),
        pytest.param(hanging_tls_clients(1), {}, Cause.ANSWERS_UNREADABLE, id="one message needs no reply"),
    ],
)
def test_clients_that_cannot_be_read_need_a_witness(during, expectations, cause) -> None:
    doubt = judge(Sample(tls_front(), during, tls_front(), 20, expectations=expectations)).without_witness
    assert (doubt and doubt.cause) == cause


def test_a_scraper_under_tls_needs_no_witness() -> None:
    scraped = every(10, activity(page(), *TLS_SERVER.links), SHOP)
    assert judge(Sample(scraped, scraped, scraped)).without_witness is None


@pytest.mark.parametrize(("expectations", "cause"), [(CHECKED, Cause.WORK_RESUMED), ({}, Cause.WORK_NOT_SEEN)])
def test_a_check_clears_a_front_one_of_whose_clients_has_left(expectations, cause) -> None:
    with_batch = activity(link((40, 2000), (60,)), link((900,), (300, 2200), **TLS_CLIENTS))
    assert judge(Sample(with_batch, RECONNECTING, TLS_SERVER, expectations=expectations)).finding.cause is cause


def test_a_check_of_the_pages_does_not_clear_a_scheduler_whose_workers_get_no_jobs() -> None:
    pages = activity(*CACHED.routes, CALLS)
    with_workers = activity(*CACHED.routes, CALLS, link((900,), (300,), role=LinkRole.CLIENTS, port=9989))
    checked = {"checks": CheckEvidence(frozenset({443}), has_met_fault=True)}
    assert judge(Sample(with_workers, RECONNECTING, pages, expectations=checked)).damage


@pytest.mark.parametrize(
    ("sample", "cause"),
    [
        pytest.param(Sample(SHOP, FAILING_SHOP, FAILING_SHOP), Cause.STILL_FAILING, id="it stays broken"),
        pytest.param(Sample(SHOP, waiting(link()), SHOP, 20), Cause.REQUESTS_HUNG, id="it hangs"),
        pytest.param(Sample(SHOP, FAILING_SHOP, SHOP), Cause.ANSWERS_FAILED, id="it recovers"),
        pytest.param(Sample(CONNECTED, CONNECTED, CONNECTED), Cause.REQUESTS_WELL, id="it is idle"),
        pytest.param(SUSPECTED["the runner of a job every 5 s dies"], Cause.WORK_NOT_SEEN, id="its work stops"),
        pytest.param(
            Sample(*[ON_OLD_CONNECTION] * 3, 130, PeriodKind.LASTING_ELSEWHERE), Cause.REQUESTS_WELL, id="a failover"
        ),
    ],
)
def test_a_caller_can_fail_a_task_but_need_not_meet_the_fault(sample, cause) -> None:
    finding = judge(sample._replace(expectations=CALLER)).finding
    assert finding.cause is cause
    assert "at the caller shop" in describe_finding(finding)


@pytest.mark.parametrize("name", SOUND)
def test_a_sound_service_does_not_fail_and_gets_only_the_claim_that_was_seen(name: str) -> None:
    sample, cause = SOUND[name]
    finding = judge(sample).finding
    assert (finding.cause, finding.is_failure) == (cause, False)


@pytest.mark.parametrize(
    ("open_connections", "refusing_seconds", "cause"),
    [(2, 130, Cause.WRITES_MAY_BE_LOST), (2, 20, None), (1, 2, None)],
    ids=["it may repeat them", "it stops using the old connection", "it discards one of its old connections"],
)
def test_refused_writes_prove_nothing_beside_a_new_connection(
    open_connections: int, refusing_seconds: int, cause: Cause | None
) -> None:
    def under_fault(age: int) -> ServiceActivity:
        calls = link((40,), (60,), attempts=int(age == 0), open_connections=open_connections, **OLD)
        return activity(page(), calls, refused_calls=int(age < refusing_seconds), accepted_calls=1)

    judgment = judge(Sample(SHOP, under_fault, SHOP, 130, READ_ONLY, PROXIED, after_seconds=0))
    assert (judgment.objection and judgment.objection.cause, judgment.finding.is_failure) == (cause, False)


def test_refused_writes_prove_nothing_if_the_service_turns_to_another_server() -> None:
    fallback = link((40,), (60,), role=LinkRole.SERVER, port=5672)
    under_fault = replace(HIDING_REFUSALS, links=(*HIDING_REFUSALS.links, fallback))
    finding = judge(Sample(SHOP, under_fault, SHOP, 130, READ_ONLY, PROXIED, after_seconds=0)).finding
    assert (finding.cause, finding.is_failure) == (Cause.WRITES_MAY_BE_LOST, False)


@pytest.mark.parametrize(
    ("service", "seconds"),
    [(SHOP, 101), (FLAKY, 26), (activity(page(good=1), CALLS), 26)],
    ids=["sound", "flaky", "rare"],
)
def test_without_a_dependency_the_baseline_waits_for_a_flawless_route(service: Phase, seconds: int) -> None:
    expectations = Expectations("shop", None)
    assert judge_service(records((service, seconds - 1)), (), expectations).objection is not None
    assert judge_service(records((service, seconds)), (), expectations).objection is None


def test_a_route_with_usual_errors_is_seldom_blamed_for_them() -> None:
    generator = random.Random(1)

    def flaky(_: int) -> ServiceActivity:
        errors = sum(generator.random() < 0.05 for _ in range(2))
        return activity(page(good=2 - errors, server_errors=errors), CALLS)

    failures = [judge(Sample(flaky, FAILING_SHOP, flaky, expectations=LAST)).finding.is_failure for _ in range(300)]
    assert sum(failures) <= 1


BROKEN = {
    "a thread": (TWO_THREADS, HEARTBEATS),
    "a route": (beside_shop(), beside_shop(**FAILED)),
    "a slow route": (SHOP, LATE),
    "a process": (POOL, worker_exit(1)),
}


@pytest.mark.parametrize("name", BROKEN)
def test_a_service_that_was_left_broken_is_no_baseline(name: str) -> None:
    healthy, broken = BROKEN[name]
    damage = judge(Sample(healthy, RECONNECTING, broken)).damage
    expectations = Expectations("shop", "redis", earlier_damage=damage)
    assert judge_service(records((broken, 95)), (), expectations).objection.cause is Cause.STILL_BROKEN
    assert judge_service(records((healthy, 30)), (), expectations).objection is None


def test_a_failing_route_is_recognized_although_its_name_was_concealed() -> None:
    healthy, broken = BROKEN["a slow route"]
    (defect,) = judge(Sample(healthy, RECONNECTING, broken)).damage
    concealed = Concealer.masking([defect.route]).conceal(defect)
    assert concealed.route == MASK
    expectations = Expectations("shop", "redis", earlier_damage=(concealed,))
    assert judge_service(records((broken, 95)), (), expectations).objection.cause is Cause.STILL_BROKEN
    assert judge_service(records((healthy, 30)), (), expectations).objection is None


@pytest.mark.parametrize("name", ["it avoids its cache", "only the upstream of a gateway is slow", "a worker goes on"])
def test_a_service_that_is_not_broken_leaves_no_damage(name: str) -> None:
    assert judge(SOUND[name][0]).damage == ()


def test_the_end_of_a_redirect_does_not_make_a_silent_worker_recover() -> None:
    switches = [FaultPeriod(None, at_ms, at_ms + 1000, PeriodKind.SWITCH) for at_ms in (30_000, 130_000)]
    judgment = judge_service(records((WORKER, 30), (activity(), 200)), switches, Expectations("shop", "redis"))
    assert judgment.finding.cause is Cause.WORK_NOT_SEEN


@pytest.mark.parametrize(("at_start", "at_end"), [(True, False), (False, True), (True, True)])
@pytest.mark.parametrize("cuts_off_clients", [True, False])
def test_a_crash_at_a_switch_fails_if_it_cuts_off_clients(at_start: bool, at_end: bool, cuts_off_clients: bool) -> None:
    crash = restart(REFUSED) if cuts_off_clients else restart()
    first, second = (crash if crashes else ACCEPTED for crashes in (at_start, at_end))
    seconds = records((ACCEPTED, 30), (first, 3), (ACCEPTED, 57), (second, 3), (ACCEPTED, 30))
    start, end = (FaultPeriod(None, at_ms, at_ms + 1000, PeriodKind.SWITCH) for at_ms in (30_000, 90_000))
    periods = [start, FaultPeriod("errors", 60_000, 75_000), end]
    expectations = Expectations("shop", "redis")
    assert not judge_service(seconds[:59], periods[:1], expectations).finding.is_failure
    stored = judge_service(seconds[:89], periods[:2], expectations).finding
    finding = with_later_exits(stored, judge_service(seconds, periods, expectations).finding)
    assert (finding.is_failure, finding.restarts) == (cuts_off_clients, at_start + at_end)
    assert ("interception" in describe_finding(finding)) == cuts_off_clients


UNUSED = activity(*CACHED.routes, link())
RESTORING = activity(*CACHED.routes, *RECONNECTING.links)
LOGIN = activity(*CACHED.routes, link((40,), (60,), in_handshake=True, attempts=1))
HEALTH_CHECKS = activity(page("GET /healthz", with_calls=0), link())
LINKS = {
    "it stays closed": (Sample(UNUSED, CACHED, CACHED), True),
    "the client restores it": (Sample(UNUSED, RESTORING, switch(LOGIN, 1, UNUSED)), True),
    "a call came before": (Sample(every(20, SHOP, UNUSED), CACHED, CACHED), False),
    "a call connects later": (Sample(UNUSED, CACHED, switch(LOGIN, 1, UNUSED)), False),
    "the client gives up": (Sample(UNUSED, RESTORING, CACHED), False),
    "there is no traffic": (Sample(CONNECTED, CONNECTED, CONNECTED), False),
    "there are only health checks": (Sample(HEALTH_CHECKS, HEALTH_CHECKS, HEALTH_CHECKS), False),
    "requests fail": (Sample(UNUSED, activity(page(with_calls=0, **FAILED)), UNUSED), False),
    "it crashes": (Sample(UNUSED, restart(REFUSED), UNUSED), False),
    "packets were lost": (Sample(UNUSED, CACHED, replace(CACHED, is_incomplete=True)), False),
}


@pytest.mark.parametrize("name", LINKS)
def test_a_link_is_idle_only_if_a_healthy_service_never_calls_it(name: str) -> None:
    sample, is_idle = LINKS[name]
    assert (judge(sample).suspect is Suspect.IDLE_LINK) == is_idle


@pytest.mark.parametrize("name", ["a producer pauses", "its queue is empty"])
def test_a_silent_worker_is_offered_an_audit_unless_it_has_one(name: str) -> None:
    finding = judge(SOUND[name][0]).finding
    assert "--audit" in str(advise_on_finding(finding))
    assert "--audit" not in str(advise_on_finding(finding, has_audit=True))


def test_steady_requests_that_have_stopped_point_to_what_is_in_front_of_the_service() -> None:
    judgment = judge(SOUND["the clients leave"][0])
    assert "a cache in front" in str(advise_on_finding(judgment.finding, judgment.suspect))
    assert judge(SOUND["a short baseline has missed its usual errors"][0]).suspect is None


def test_a_hanging_call_is_told_from_a_service_that_is_down() -> None:
    def all_stuck(age: int) -> ServiceActivity:
        return activity(page(**FAILED), *stuck_call(age).links)

    one, every_call = (judge(Sample(SHOP, phase, SHOP, 130, FAILOVER)).finding for phase in (stuck_call, all_stuck))
    assert "a call still hung on an old connection after 130 s, while the last 60 requests" in describe_finding(one)
    assert "succeeded" not in describe_finding(every_call)


@pytest.mark.parametrize("suspect", [None, Suspect.UNACKNOWLEDGED_DATA])
@pytest.mark.parametrize(("name", "is_postgresql"), [("postgresql", True), ("db:5432", True), ("10.0.0.2:9000", False)])
def test_libpq_is_named_only_for_data_that_postgresql_has_not_acknowledged(
    suspect: Suspect | None, name: str, is_postgresql: bool
) -> None:
    finding = ServiceFinding("shop", ServiceResult.NOT_RECOVERED, Cause.KEPT_DEAD_CONNECTIONS, dependency=name)
    assert ("libpq" in str(advise_on_finding(finding, suspect))) == (is_postgresql and suspect is not None)


def test_a_restart_is_counted_whatever_the_cause_is() -> None:
    assert judge(SOUND["it always restarts"][0]).finding.restarts == 1


def test_an_idle_pool_has_not_recovered_from_a_failover_that_it_has_not_met() -> None:
    seconds = records((CONNECTED, BASELINE_SECONDS + 20))
    fault = FaultPeriod("failover", 1000 * BASELINE_SECONDS, MAX_INT64, FAILOVER)
    assert judge_service(seconds, [fault], Expectations("shop", "redis")).objection is not None


@pytest.mark.parametrize(("open_connections", "has_recovered"), [(2, False), (1, True)])
def test_good_answers_on_a_new_connection_count_only_once_a_dead_one_has_been_closed(
    open_connections: int, has_recovered: bool
) -> None:
    connecting = activity(page(), link((40,), (60,), attempts=1, open_connections=open_connections, **OLD))
    well = activity(page(), link((40,), (60,), open_connections=open_connections, **OLD))
    seconds = records((SHOP, BASELINE_SECONDS), (connecting, 1), (well, 20))
    fault = FaultPeriod("failover", 1000 * BASELINE_SECONDS, MAX_INT64, FAILOVER)
    assert (judge_service(seconds, [fault], Expectations("shop", "redis")).objection is None) is has_recovered


@pytest.mark.parametrize(
    ("closing", "cause"),
    [
        (activity(page(), link((40, 5), (60,), abandoned_wait_ms=1)), Cause.NO_TRAFFIC),
        (activity(page(), link((40,), (60,), abandoned_wait_ms=200)), Cause.REQUESTS_WELL),
        (activity(page(), link((40,), (60,), unacknowledged_ms=1000)), Cause.REQUESTS_WELL),
        (activity(page(), link((40,), (60,), resent_wait_ms=200)), Cause.REQUESTS_WELL),
        (FAILING_SHOP, Cause.ANSWERS_FAILED),
    ],
    ids=["it is retired as idle", "a call times out", "the kernel gives up", "a call is sent again", "requests fail"],
)
def test_a_failover_passes_only_if_a_call_has_used_a_silent_connection(closing: ServiceActivity, cause: Cause) -> None:
    connecting = activity(page(), link((40,), (60,), attempts=1, open_connections=2, **OLD))
    beside_silent = activity(page(), link((40,), (60,), open_connections=2, **OLD))
    seconds = records((SHOP, BASELINE_SECONDS), (connecting, 1), (beside_silent, 9), (closing, 1), (SHOP, 30))
    fault = FaultPeriod("failover", 30_000, 50_000, FAILOVER, spares_new_connections=True)
    expectations = Expectations("shop", "redis")
    judgment = judge_service(seconds, [fault], expectations)
    assert (judgment.finding.cause, judgment.suspect is not None) == (cause, cause is Cause.NO_TRAFFIC)
    assert judge_service(seconds[:40], [fault], expectations).suspect is Suspect.OLD_CONNECTIONS_UNUSED


@pytest.mark.parametrize(("connection", "needed_seconds"), [({}, 4), (OLD, 30)])
def test_a_read_only_connection_gets_time_for_a_write(connection: dict[str, int], needed_seconds: int) -> None:
    fault = FaultPeriod("failover", 1000 * BASELINE_SECONDS, MAX_INT64, READ_ONLY)
    seconds = records((activity(page(), link((40,), (60,), **connection)), BASELINE_SECONDS + needed_seconds))
    assert judge_service(seconds[:-1], [fault], Expectations("shop", "redis")).objection is not None
    assert judge_service(seconds, [fault], Expectations("shop", "redis")).objection is None


def test_a_request_in_a_long_record_that_began_before_the_fault_has_not_met_it() -> None:
    seconds = records((CACHED, 31), (activity(), 15), (CACHED, 10))
    seconds[30] = Second(31_200, CACHED)
    fault = FaultPeriod("cut off", 30_100, 45_100)
    assert judge_service(seconds, [fault], Expectations("shop", None)).finding.cause is Cause.WORK_RESUMED


def test_a_gap_in_the_records_rules_out_a_survival() -> None:
    seconds = records((SHOP, 60))
    fault = FaultPeriod("down", 30_000, 50_000)
    finding = judge_service([*seconds[:33], *seconds[48:]], [fault], Expectations("shop", "redis")).finding
    assert finding.cause is Cause.NOT_OBSERVED


@pytest.mark.parametrize(
    ("service", "needed_seconds"),
    [
        (SHOP, 25),
        (LATE, 25),
        (WORKER, 25),
        (SUBSCRIBER, 25),
        (switch(SUBSCRIBER, 19, CONNECTED), 50),
        (every(12, TWO_THREADS, HEARTBEATS), 48),
        (HEARTBEATS, 50),
        (CACHED, 50),
        (CONNECTED, 90),
        (switch(CONNECTED, 60, SUBSCRIBER), 64),
    ],
)
def test_the_baseline_ends_when_its_evidence_is_in(service: Phase, needed_seconds: int) -> None:
    expectations = Expectations("shop", "redis")
    assert judge_service(records((service, needed_seconds)), [], expectations).objection is not None
    assert judge_service(records((service, needed_seconds + 1)), [], expectations).objection is None


@pytest.mark.parametrize(
    ("earlier", "now", "needed_seconds"),
    [
        (SHOP, SHOP, 1),
        (WORKER, WORKER, 1),
        (SUBSCRIBER, SUBSCRIBER, 1),
        (RARE_SUCCESS, SHOP, 15),
        (TWO_THREADS, HEARTBEATS, 50),
        (SHOP, CACHED, 50),
        (POOL, SMALLER_POOL, 25),
    ],
)
def test_the_baseline_of_the_preceding_task_saves_time_only_if_the_service_is_unchanged(
    earlier: ServiceActivity, now: ServiceActivity, needed_seconds: int
) -> None:
    def is_complete(own_seconds: int) -> bool:
        seconds = records((from_earlier_task(earlier), 50), (now, own_seconds))
        return judge_service(seconds, [], Expectations("shop", "redis")).objection is None

    assert next(own_seconds for own_seconds in range(100) if is_complete(own_seconds + 1)) == needed_seconds


SPARSE_ORDERS = every(5, RARE_SUCCESS, SHOP)
SPARSE_JOBS = every(5, activity(link((6, 300), (7, 900))), HEARTBEATS)


@pytest.mark.parametrize("service", [SPARSE_ORDERS, SPARSE_JOBS])
def test_the_baseline_of_the_preceding_task_needs_one_sign_of_each_route_and_kind(service: Any) -> None:
    def is_complete(own_seconds: int) -> bool:
        seconds = records((lambda age: from_earlier_task(service(age)), 50), (service, own_seconds))
        return judge_service(seconds, [], Expectations("shop", "redis")).objection is None

    assert (is_complete(4), is_complete(5)) == (False, True)


@pytest.mark.parametrize(
    ("after", "expectations", "needed_seconds"),
    [(SPARSE_ORDERS, {}, 5), (SPARSE_ORDERS, LAST, 15), (switch(RARE_ERROR, 1, RARE_SUCCESS), {}, 4)],
)
def test_a_streak_of_good_answers_is_needed_after_an_error_and_after_the_last_fault(
    after: Phase, expectations: dict[str, Any], needed_seconds: int
) -> None:
    def has_recovered(seconds: int) -> bool:
        sample = Sample(SPARSE_ORDERS, SHOP, after, expectations=expectations, after_seconds=seconds)
        return judge(sample).objection is None

    assert next(filter(has_recovered, range(1, 30))) == needed_seconds


@pytest.mark.parametrize(
    ("before", "harm", "after", "cause"),
    [
        (TWO_THREADS, HEARTBEATS, HEARTBEATS, Cause.WORK_NOT_SEEN),
        (SHOP, restart(page(good=0, cut_off=1)), SHOP, Cause.CRASHED),
    ],
)
def test_the_harm_during_a_slow_activation_is_no_part_of_the_baseline(
    before: Phase, harm: Phase, after: Phase, cause: Cause
) -> None:
    seconds = records((before, 50), (harm, 9), (after, 103))
    fault = FaultPeriod("down", 59_000, 62_000, lead_ms=9000)
    assert judge_service(seconds, [fault], Expectations("shop", "redis")).finding.cause is cause


def test_the_baseline_of_the_preceding_task_hides_no_broken_service() -> None:
    seconds = records((from_earlier_task(SHOP), 50), (FAILING_SHOP, 21))
    objection = judge_service(seconds, [], Expectations("shop", "redis")).objection
    assert objection is not None
    assert objection.cause is Cause.FAILING_BEFORE


def test_the_baseline_of_the_preceding_task_shows_that_work_has_stopped() -> None:
    before = switch(from_earlier_task(TWO_THREADS), 50, TWO_THREADS)
    only_heartbeats = activity(link((6,), (7,), open_connections=2))
    assert judge(Sample(before, RECONNECTING, only_heartbeats, before_seconds=55)).finding.cause is Cause.WORK_NOT_SEEN


@pytest.mark.parametrize(("service", "cause"), [(DEAD, Cause.NOT_RUNNING), (FAILING_SHOP, Cause.FAILING_BEFORE)])
def test_a_broken_service_gets_no_fault(service: ServiceActivity, cause: Cause) -> None:
    objection = judge_service(records((service, 50)), [], Expectations("shop", "redis")).objection
    assert objection is not None
    assert objection.cause is cause


@pytest.mark.parametrize(
    ("is_http", "requests"), [(True, RequestCounts(total=264, failed=40, late=20)), (False, RequestCounts(254, 30, 20))]
)
def test_the_requests_of_all_routes_are_counted_not_only_those_at_an_exit(
    is_http: bool, requests: RequestCounts
) -> None:
    clients = link(role=LinkRole.CLIENTS, port=80, attempts=2, is_http=is_http)
    always_broken = page("GET /broken", good=0, server_errors=1)
    before = activity(page(), page("GET /home"), always_broken, clients)
    slow_home = page("GET /home", total_ms=6000, slowest_ms=3000)
    failing = activity(page(good=0, server_errors=3), slow_home, always_broken, clients)
    dead = activity(link(role=LinkRole.CLIENTS, port=80, attempts=5, refused=5), processes=0, ended=exited())
    judgment = judge(Sample(before, switch(failing, 10, dead), before, fault_seconds=12, after_seconds=50))
    assert judgment.finding.cause is Cause.CRASHED
    assert judgment.requests == requests


def test_the_longest_wait_includes_an_unanswered_request_but_no_long_poll() -> None:
    poll = page("GET /events", with_calls=0, total_ms=60_000, slowest_ms=30_000)
    before = activity(page(), poll, CALLS)
    waiting = activity(page(slowest_ms=900, oldest_pending_ms=4_000), poll, CALLS)
    assert judge(Sample(before, waiting, before)).longest_wait_ms == 4_000
    assert judge(Sample(WORKER, WORKER, WORKER)).longest_wait_ms is None


@pytest.mark.parametrize("cause", Cause)
def test_every_finding_has_words_and_fits_into_the_log(cause: Cause) -> None:
    name = "\n" * MAX_NAME_BYTES
    numbers = {"count": MAX_INT64, "total": MAX_INT64, "duration_ms": MAX_INT64, "restarts": MAX_INT64}
    finding = ServiceFinding(
        name, ServiceResult.NOT_RECOVERED, cause, is_failure=True, step=name, subject=name, dependency=name, **numbers
    )
    assert describe_finding(finding).isprintable()
    good_news = (Cause.REQUESTS_WELL, Cause.WORK_RESUMED, Cause.WELL_AFTER_RESTART, Cause.NO_REQUEST_LOST)
    assert advise_on_finding(finding) or cause in good_news
    assert len(pack(finding)) <= limits.MAX_SERVICE_REASON_BYTES
    names = dict.fromkeys(("step", "subject", "dependency", "service"), name[:MAX_WATCHER_NAME_BYTES])
    of_watcher = WatcherFinding(**{**msgspec.structs.asdict(finding), **names})
    assert len(pack(of_watcher)) <= limits.MAX_SERVICE_REASON_BYTES


class Recording(msgspec.Struct):
    """The inputs of the judge in a real run, and what was true of the service."""

    description: str
    cause: Cause
    expectations: dict[str, Any]
    faults: list[FaultPeriod]
    seconds: list[Second]


@pytest.mark.parametrize("path", sorted(RECORDINGS.glob("*.json")), ids=lambda path: path.stem)
def test_a_real_run_gets_its_true_cause(path: Path) -> None:
    recording = msgspec.json.decode(path.read_bytes(), type=Recording)
    judgment = judge_service(recording.seconds, recording.faults, Expectations(**recording.expectations))
    assert judgment.finding.cause is recording.cause


@pytest.mark.parametrize("path", sorted(RECORDINGS.glob("*.json")), ids=lambda path: path.stem)
def test_a_kept_baseline_changes_no_judgment(path: Path) -> None:
    recording = msgspec.json.decode(path.read_bytes(), type=Recording)
    expectations = Expectations(**recording.expectations)
    memo = BaselineMemo()
    for count in range(1, len(recording.seconds), 17):
        seconds = recording.seconds[:count]
        faults = [fault for fault in recording.faults if fault.start_ms <= seconds[-1].end_ms]
        assert judge_service(seconds, faults, expectations, memo) == judge_service(seconds, faults, expectations)


@pytest.mark.parametrize(
    ("connections", "expected"),
    [
        pytest.param({"attempts": 2, "open_connections": 0}, True, id="one for each call"),
        pytest.param({"attempts": 1, **OLD}, False, id="a pool with an overflow"),
        pytest.param({"open_connections": 0}, False, id="an empty pool"),
        pytest.param({"attempts": 2, "refused": 2, "open_connections": 0}, False, id="all are refused"),
    ],
)
def test_a_service_connects_for_each_call_only_if_that_was_seen(connections: dict[str, int], expected: bool) -> None:
    usual = activity(page(), link(**connections))
    assert judge(Sample(usual, usual, usual)).connects_for_each_call == expected
