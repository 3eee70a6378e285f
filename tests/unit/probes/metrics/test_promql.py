"""Tests of the search for the selectors of a PromQL query."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftchaos.probes.metrics.expressions import Metric, parse
from raftchaos.probes.metrics.promql import (
    PromQlError,
    Selector,
    find_matchers,
    find_selectors,
    format_labels,
    name_selector,
    parse_duration_ms,
)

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


@pytest.mark.parametrize(
    "selector", ['{"http.total", "k8s.pod"="a", job="b"}', """{"job"="b", # "no"\n 'http.total',"k8s.pod" = `a`}"""]
)
def test_quoted_names_are_read_like_plain_ones(selector: str) -> None:
    (found,) = find_selectors(f'sum by ("k8s.pod") (rate({selector}[5m]))')
    assert (found.name, found.text, found.range_ms) == ("http.total", selector, 300_000)
    assert find_matchers(found.target_matchers) == {("job", "=", "b")}
    assert parse(selector) == Metric("http.total", frozenset({("k8s.pod", "=", "a"), ("job", "=", "b")}))


def test_only_special_names_are_written_in_quotes() -> None:
    assert [name_selector("job:up:sum"), name_selector("http.total")] == ["job:up:sum", '{"http.total"}']
    assert format_labels({"job": "a", "k8s.pod": "b"}) == '{job="a", "k8s.pod"="b"}'
