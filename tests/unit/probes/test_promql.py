"""Tests of the search for the selectors of a PromQL query."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftchaos.probes.metrics.promql import PromQlError, Selector, find_selectors, parse_duration_ms

MINUTE = 60_000


def rate_of(name: str, range_ms: int = MINUTE) -> Selector:
    return Selector(name, name, "rate", range_ms, range_ms)


@pytest.mark.parametrize(
    ("query", "selectors"),
    [
        ("vector(1) + time() * 1e-3 > bool Inf", []),
        ("up", [Selector("up", "up")]),
        ('up {job="a[5m]}", x=~`}`} == 1 # rate(b[1m])', [Selector("up", 'up{job="a[5m]}", x=~`}`}')]),
        ('{__name__="a:b:c"}', [Selector("a:b:c", '{__name__="a:b:c"}')]),
        (
            "sum by (job) (rate(a[1m])) / ON (job) group_left (x) sum(rate(b[1m])) without (y)",
            [rate_of("a"), rate_of("b")],
        ),
        ("rate(a[1m]) / rate(a[1m]) or vector(0)", [rate_of("a")]),
        ('label_replace(a, "b", "$1", "c", "(d[1h])")', [Selector("a", "a")]),
        ("quantile_over_time(0.9, a[90])", [Selector("a", "a", "quantile_over_time", 90_000, 90_000)]),
        ("a - a offset 1m30s", [Selector("a", "a"), Selector("a", "a", offset_ms=90_000)]),
        ("a offset -1m", [Selector("a", "a", offset_ms=-MINUTE)]),
        ("a @ 1700000000 / rate(b[1m] @ end())", [Selector("a", "a", has_fixed_time=True), rate_of("b")]),
        (
            "b + max_over_time(sum(rate(a[1m] offset 1m)) by (job)[5m:30s] offset 2m)",
            [Selector("b", "b"), Selector("a", "a", "rate", MINUTE, 6 * MINUTE, 3 * MINUTE, 30_000)],
        ),
        ("min_over_time(a[5m:])", [Selector("a", "a", window_ms=5 * MINUTE, step_ms=MINUTE)]),
    ],
)
def test_selectors_have_the_ranges_and_offsets_that_enclose_them(query: str, selectors: list[Selector]) -> None:
    assert find_selectors(query) == selectors


@pytest.mark.parametrize("query", ["rate(a[$__rate_interval])", "rate(a[5m * 2])", "a offset (1m)", "a)"])
def test_what_is_not_understood_is_an_error(query: str) -> None:
    with pytest.raises(PromQlError):
        find_selectors(query)


def test_durations() -> None:
    assert [parse_duration_ms(text) for text in ("500ms", "1h1m", "1.5", "1d")] == [500, 3_660_000, 1500, 86_400_000]


def test_only_the_matchers_of_the_target_are_kept() -> None:
    (selector,) = find_selectors('errors_total{code="500", job=~"shop|cart", cronjob="x"}')
    assert selector.target_matchers == '{job=~"shop|cart"}'


@given(st.lists(st.sampled_from(["a", " ", "offset", "by", "5m", *"()[]{}:@\"'`#-\\\n"])).map("".join))
def test_no_text_raises_another_error(query: str) -> None:
    try:
        find_selectors(query)
    except PromQlError:
        return
