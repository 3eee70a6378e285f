"""Simulates the records of sound services whose traffic is random, and judges them as a task would."""

import random
from collections import Counter
from collections.abc import Callable, Iterator
from itertools import count, repeat

from msgspec.structs import replace

from raftchaos.probes.results.service_activity import LinkActivity, LinkRole, MessageCount, ServiceActivity, size_class
from raftchaos.verdicts.evaluation.service.judge import Judgment, judge_service
from raftchaos.verdicts.evaluation.service.records import Expectations, FaultPeriod, Second, WatchedService
from tests.support.service_records import activity, page

Arrivals = Callable[[random.Random], Iterator[int]]
"""Yields the number of requests or jobs in each second."""
Service = Callable[[random.Random, int, bool], ServiceActivity]
"""Returns the record of a second, given its arrivals and whether the dependency is down."""

_RATES = (0.2, 0.5, 2.0, 8.0)
_MEAN_BURST_SECONDS = 60
_MEAN_PAUSE_SECONDS = 40
_BASELINE_SECONDS = 40
_SECONDS_TO_JUDGE = (5, 17, 35, 94)
"""The times after the fault at which the recovery is judged. The last is beyond the limit."""


def poisson(generator: random.Random) -> Iterator[int]:
    """Yield independent arrivals at one rate."""
    rate = generator.choice(_RATES)
    return (generator.binomialvariate(1000, rate / 1000) for _ in count())


def bursts(generator: random.Random) -> Iterator[int]:
    """Yield Poisson arrivals that pause and resume at random, whatever the faults do."""
    is_on = True
    for arrivals in poisson(generator):
        is_on ^= generator.random() < 1 / (_MEAN_BURST_SECONDS if is_on else _MEAN_PAUSE_SECONDS)
        yield arrivals if is_on else 0


def batches(generator: random.Random) -> Iterator[int]:
    """Yield one batch every few minutes, as a timer starts it."""
    period = generator.choice((60, 300))
    length = generator.choice((3, 45))
    return (3 * (second % period < length) for second in count(generator.randrange(period)))


def nothing(_: random.Random) -> Iterator[int]:
    """Yield no arrivals."""
    return repeat(0)


def _calls(generator: random.Random, calls: int, **changes: object) -> LinkActivity:
    sizes = Counter()
    for _ in range(calls):
        sizes[True, size_class(generator.randint(120, 140))] += 1
        sizes[False, size_class(int(generator.lognormvariate(6.5, 0.8)))] += 1
    messages = []
    for (is_sent, number), total in sizes.items():
        first_half = generator.binomialvariate(total)
        messages.append(MessageCount(is_sent, number, first_half, total - first_half))
    return replace(LinkActivity(LinkRole.DEPENDENCY, messages=tuple(messages), open_connections=1), **changes)


def _database(generator: random.Random, calls: int) -> LinkActivity:
    return _calls(generator, calls, role=LinkRole.SERVER, port=5432)


def _refused(attempts: int) -> LinkActivity:
    return LinkActivity(LinkRole.DEPENDENCY, attempts=attempts, refused=attempts)


def web(generator: random.Random, arrivals: int, is_down: bool) -> ServiceActivity:
    """Return a second of a service with a common route and a rare one. One request in 500 fails by itself."""
    rare = generator.binomialvariate(arrivals, 0.05)
    routes = []
    for name, total in (("GET /cart", arrivals - rare), ("POST /orders", rare)):
        errors = total if is_down else generator.binomialvariate(total, 0.002)
        if total:
            routes.append(page(name, good=total - errors, server_errors=errors, with_calls=total, total_ms=10 * total))
    return activity(
        *routes, _refused(arrivals) if is_down else _calls(generator, arrivals), _database(generator, arrivals)
    )


def worker(generator: random.Random, arrivals: int, is_down: bool) -> ServiceActivity:
    """Return a second of a service that calls the dependency for each job."""
    calls = _refused(arrivals) if is_down else _calls(generator, arrivals)
    return activity(calls, _database(generator, arrivals), background_calls=arrivals)


def bystander(generator: random.Random, arrivals: int, _: bool) -> ServiceActivity:
    """Return a second of a service whose jobs do not need the dependency."""
    return activity(_database(generator, arrivals))


def judge_random_service(service: Service, arrivals: Arrivals, seed: int, *, is_caller: bool) -> Judgment:
    """Return the judgment with which a task with one outage would end. A tested service delays it as it needs."""
    generator = random.Random(seed)
    traffic = arrivals(generator)
    watcher = WatchedService("web", is_caller=True) if is_caller else None
    expectations = Expectations("probe", "dependency", watcher=watcher, is_last_recovery=True)
    seconds: list[Second] = []

    def observe(duration: int, *, is_down: bool = False) -> None:
        for _ in range(duration):
            seconds.append(Second(1000 * (len(seconds) + 1), service(generator, next(traffic), is_down)))

    observe(_BASELINE_SECONDS)
    while judge_service(seconds, (), expectations).objection and len(seconds) < 4 * _BASELINE_SECONDS:
        observe(10)
    start_ms = seconds[-1].end_ms
    observe(generator.choice((3, 15, 65)), is_down=True)
    fault = FaultPeriod("down", start_ms, seconds[-1].end_ms)
    for after_seconds in _SECONDS_TO_JUDGE:
        observe(after_seconds - (seconds[-1].end_ms - fault.end_ms) // 1000)
        judgment = judge_service(seconds, [fault], expectations)
        if judgment.objection is None:
            break
    return judgment
