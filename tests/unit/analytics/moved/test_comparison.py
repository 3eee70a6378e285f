"""Tests of which series count as moved, and as returned."""

import math
from collections.abc import Callable, Sequence

import pytest

from raftchaos.analytics.moved.comparison import (
    MAX_LISTED,
    Candidate,
    Comparison,
    Period,
    Timeline,
    choose_step,
    compare,
)
from raftchaos.analytics.moved.counters import DeclaredTypes, RawSeries, to_candidates
from raftchaos.analytics.results.moved import Quantity, ReturnState

STEP = 10
END = 60
"""The faults last from the time 0 until this one."""
TYPES = DeclaredTypes(counters={"declared"}, gauges={"sockets", "workers_total", "uptime"})
Function = Callable[[float], float]


def compared(*, now: float = 300, others: Sequence[Period] = (), **functions: Function) -> Comparison:
    timeline = Timeline((0, END), others, STEP, now)
    series = [RawSeries(name, {}, list(map(function, timeline.times))) for name, function in functions.items()]
    return compare(to_candidates(series, TYPES, timeline), timeline)


def phases(before: float, during: float, after: float) -> Function:
    def value(time: float) -> float:
        if time <= 0:
            return before
        return during if time <= END else after

    return value


def events(time: float) -> float:
    """Return the count of events that occur five times a second during the faults."""
    return 5 * min(max(time, 0), END)


@pytest.mark.parametrize(
    ("function", "now", "others", "state"),
    [
        (phases(9, 400, 9), 300, (), ReturnState.RETURNED),
        (phases(9, 400, 9), END + STEP, (), ReturnState.RETURNED),
        (phases(1, 0, 1), 300, (), ReturnState.RETURNED),
        (phases(9, 400, 400), 300, (), ReturnState.NOT_RETURNED),
        (phases(9, 4000, 200), 300, (), ReturnState.NOT_RETURNED),
        (phases(9, math.nan, 400), 300, (), ReturnState.NOT_RETURNED),
        (phases(9, 400, 400), END, (), ReturnState.STILL_AWAY),
        (phases(9, 400, 400), END + 50, (), ReturnState.STILL_AWAY),
        (lambda time: 400 if 0 < time < END else 9, END, (), ReturnState.NOT_KNOWN_YET),
        (phases(9, 400, 400), 300, [(END + 20, 200)], ReturnState.OTHER_FAULT),
        (phases(9, 400, math.nan), 300, (), ReturnState.NO_READINGS),
    ],
)
def test_the_state_after_a_move(function: Function, now: float, others: Sequence[Period], state: ReturnState) -> None:
    (metric,) = compared(sockets=function, now=now, others=others).moved
    assert (metric.state, metric.before, metric.is_reliable) == (state, function(0), True)


def test_usual_behavior_and_later_events_are_no_moves() -> None:
    comparison = compared(
        small_change=phases(100, 120, 120),
        single_spike=lambda time: 900 if time == 30 else 9,
        recurring_burst=lambda time: 900 if time % 600 <= END else 9,
        later_event=lambda time: 900 if time > END else 9,
        restarted_total=lambda time: (time - 30) % 100_000,
        uptime=lambda time: time + 90 if time >= -90 else math.nan,
    )
    assert (comparison.moved, comparison.sparse_series) == ([], 0)


def test_a_short_fault_may_show_only_in_the_scrapes_after_it() -> None:
    timeline = Timeline((0, END), (), step=30, now=300)
    readings = list(map(phases(9, 9, 400), timeline.times))
    assert compare([Candidate("sockets", {}, readings)], timeline).moved


def test_a_short_history_is_unreliable_and_none_is_not_compared() -> None:
    comparison = compared(
        sockets=lambda time: 9 + events(time) if time > -300 else math.nan, new=phases(math.nan, 5, 5)
    )
    (metric,) = comparison.moved
    assert (metric.history_readings, metric.is_reliable, comparison.sparse_series) == (30, False, 1)


@pytest.mark.parametrize(
    ("name", "function", "quantity", "state"),
    [
        ("drops_total", events, Quantity.RATE, ReturnState.RETURNED),
        ("declared", events, Quantity.RATE, ReturnState.RETURNED),
        ("node_netstat_TcpExt_ListenDrops", events, Quantity.RATE, ReturnState.RETURNED),
        ("untyped", lambda time: 100 + time // 200 + events(time), Quantity.RATE, ReturnState.RETURNED),
        ("new_total", lambda time: events(time) or math.nan, Quantity.RATE, ReturnState.RETURNED),
        ("untyped", events, Quantity.VALUE, ReturnState.MAY_BE_COUNTER),
        ("thread_count", lambda time: 50 + time % 20 + events(time), Quantity.VALUE, ReturnState.NOT_RETURNED),
        ("workers_total", events, Quantity.VALUE, ReturnState.NOT_RETURNED),
    ],
)
def test_counters_are_told_from_leaks(name: str, function: Function, quantity: Quantity, state: ReturnState) -> None:
    functions = {name: function, "other": lambda _: 1}
    (metric,) = compared(now=300, others=(), **functions).moved
    assert (metric.quantity, metric.state) == (quantity, state)


def test_a_histogram_is_compared_by_its_mean() -> None:
    (metric,) = compared(wait_count=lambda time: 9000 + time, wait_sum=lambda time: 9000 + time + events(time)).moved
    assert (metric.name, metric.quantity, metric.before, metric.during) == ("wait", Quantity.MEAN, 1, 6)


def test_an_earlier_fault_and_its_slow_recovery_do_not_hide_a_move() -> None:
    def sockets(time: float) -> float:
        return 400 if -900 < time < -500 or 0 < time <= END else 9

    assert not compared(sockets=sockets).moved
    assert compared(sockets=sockets, others=[(-900, -840)]).moved


@pytest.mark.parametrize("seconds_earlier", [70, 600])
def test_an_earlier_leak_is_listed_only_if_it_grows_again(seconds_earlier: int) -> None:
    def leaked(time: float) -> float:
        return 9 + events(time + seconds_earlier)

    comparison = compared(
        others=[(-seconds_earlier, END - seconds_earlier)],
        stays=leaked,
        is_repaired=lambda time: leaked(time) if time <= 0 else 9,
        sockets=lambda time: leaked(time) + events(time),
    )
    assert [(metric.name, metric.before, metric.during) for metric in comparison.moved] == [("sockets", 309, 609)]


def test_many_series_of_one_metric_do_not_displace_the_others() -> None:
    comparison = compared(queue=phases(9, 20, 9), sockets=phases(9, 15, 15))
    for _ in range(MAX_LISTED):
        comparison.extend(compared(latency=phases(9, 900, 9)))
    names = [metric.name for metric in comparison.most_notable()]
    assert names == ["sockets", *["latency"] * (MAX_LISTED - 2), "queue"]


@pytest.mark.parametrize(("scrape_seconds", "fault_seconds", "step"), [(60, 10, 60), (15, 1000, 30), (1, 0, 2)])
def test_the_step_is_a_multiple_of_the_scrape_interval(scrape_seconds: int, fault_seconds: int, step: int) -> None:
    assert choose_step(scrape_seconds, (0, fault_seconds)) == step
