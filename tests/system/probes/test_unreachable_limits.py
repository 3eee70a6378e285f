"""A limit is refused if its query cannot reach it, and only then. The queries run on a real Prometheus."""

import asyncio
import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftchaos.measurements.probe_failures import Comparison, LimitUnreachable, MetricOutOfRange, ProbeFailure
from raftchaos.probes.access.interface import ProbePolicy
from raftchaos.probes.runtime.runner import create_prober, run_probe_once
from raftchaos.probes.spec.resolved import ResolvedProbe
from tests.support.processes.cluster_driver import Shop, orchestration, outage, wait_until
from tests.support.services.prometheus_server import PrometheusServer, SeriesFunction
from tests.support.waiting import finish_closing_after

pytestmark = [pytest.mark.servers, pytest.mark.timeout(300)]

BOUNDS_BY_HISTOGRAM = {
    'fast_bucket{page="cart"': ("0.1", "0.5", "1.0"),
    'fast_bucket{page="search"': ("0.1", "1", "10"),
    'slow_bucket{page="cart"': ("0.1", "0.5", "1.1"),
    'idle_bucket{page="cart"': ("0.1", "1"),
    'signed_bucket{page="cart"': ("-10", "0", "10"),
}
"""The observations of `fast` are in the first bucket, and `idle` has none. All others are beyond the finite buckets."""


def quantile(selector: str, labels: str = "le") -> str:
    return f"histogram_quantile(0.95, sum by ({labels}) (rate({selector}[1m])))"


CART = quantile('fast_bucket{page="cart"}')
SLOW = quantile("slow_bucket")
PAGES = quantile("fast_bucket", "le, page")
CART_PAGE = quantile('fast_bucket{page="cart"}', "le, page")
SEARCH_PAGE = quantile('fast_bucket{page="search"}', "le, page")
SEARCH = quantile('fast_bucket{page="search"}')
NAMED_CART = f'label_replace({CART}, "name", "cart", "", "")'
NAMED_SEARCH = f'label_replace({SEARCH}, "name", "search", "job", ".*")'
ERROR_RATIO = 'sum(rate(requests_total{code="500"}[1m])) / sum(rate(requests_total[1m]))'
RULES = [{"record": "page:fast:p95", "expr": PAGES}, {"record": "page:fast:p95_ms", "expr": "1000 * page:fast:p95"}]


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[PrometheusServer]:
    series: dict[str, SeriesFunction] = {
        "depth": lambda _: 3,
        'page_info{page="cart",team="sales"}': lambda _: 1,
        'page_info{page="search",team="catalog"}': lambda _: 1,
        'requests_total{code="200"}': lambda at: 100 * at,
        'requests_total{code="500"}': lambda at: at,
    }
    for histogram, bounds in BOUNDS_BY_HISTOGRAM.items():
        for bound in (*bounds, "+Inf"):
            is_empty = histogram.startswith("idle") or (histogram.startswith(("slow", "signed")) and bound != "+Inf")
            series[f'{histogram},le="{bound}"}}'] = (lambda _: 0) if is_empty else (lambda at: at)
    folder = tmp_path_factory.mktemp("limits")
    rule_file = folder / "rules.yml"
    rule_file.write_text(json.dumps({"groups": [{"name": "all", "rules": RULES}]}))
    with PrometheusServer(folder, series, history_seconds=0, rule_files=[rule_file]) as prometheus:
        prometheus.wait_for_scrapes(5)
        wait_until(lambda: prometheus.query("page:fast:p95_ms"), 60, "the rules have run")
        yield prometheus


def failure_of(server: PrometheusServer, query: str, limits: dict[str, float]) -> ProbeFailure | None:
    probe = ResolvedProbe("query", "prometheus", {"url": server.url, "query": query}, limits, timeout_seconds=30)
    return asyncio.run(finish_closing_after(run_probe_once("", probe, create_prober(probe, ProbePolicy())))).failure


@pytest.mark.parametrize(
    "template",
    [
        "{}",
        "1000 * {}",
        "{} / 1e-3",
        "{} * 3 - 0.1",
        "2 - 3 * 4 + {}",
        "round({} * 10)",
        "abs(-{})",
        "sum({})",
        "avg without (page) ({})",
        "topk(3, {})",
        "max_over_time({}[10s:1s])",
        "{} or vector(0)",
        "0 < {}",
        "{} and on () depth",
        "clamp_min({}, 0.2) # a comment",
        'label_replace({}, "page", "all", "", "")',
        "scalar({})",
    ],
)
def test_the_highest_value_is_the_one_that_prometheus_returns_for_requests_beyond_the_buckets(
    server: PrometheusServer, template: str
) -> None:
    query = template.format(SLOW)
    breach = failure_of(server, query, {"below": -1000})
    assert isinstance(breach, MetricOutOfRange)
    highest = float(breach.actual)
    assert failure_of(server, query, {"below": highest}) == MetricOutOfRange(highest, "below", highest, breach.labels)
    refusal = LimitUnreachable("below", highest + 0.001, highest, is_due_to_buckets=True)
    assert failure_of(server, query, {"below": highest + 0.001}) == refusal


@pytest.mark.parametrize(
    ("query", "comparison", "bound", "nearest_value", "labels"),
    [
        (quantile("idle_bucket"), "below", 1.5, 1, ""),
        (f"2 - {CART}", "above", 0.5, 1, ""),
        (f"1 / {CART}", "above", 0.5, 1, ""),
        (f"{CART} > bool 1", "equals", 0, 0, ""),
        (f"{CART} < bool 1.5", "equals", 1, 1, ""),
        (f"count({CART} > 1.5) or vector(0)", "below", 1, 0, ""),
        (PAGES, "below", 1.5, 1, '{page="cart"}'),
        (PAGES, "below", 11, 10, ""),
        (f"{PAGES} > bool 1.5", "below", 1, 0, '{page="cart"}'),
        ("histogram_quantile(0.5, rate(fast_bucket[1m]))", "below", 1.5, 1, '{page="cart"}'),
        (f"max by (page) ({PAGES})", "below", 1.5, 1, '{page="cart"}'),
        (f"{SEARCH_PAGE} or {CART_PAGE}", "below", 1.5, 1, '{page="cart"}'),
        (f"max({PAGES})", "below", 5, 1, '{page="cart"}'),
        (f"scalar(max({PAGES}))", "below", 5, 1, '{page="cart"}'),
        (f"{NAMED_CART} or {NAMED_SEARCH}", "below", 5, 1, '{name="cart"}'),
        (f"avg({PAGES}) or vector(0)", "below", 5, 1, '{page="cart"}'),
        (f"bottomk(1, -{PAGES})", "above", -5, -1, '{page="cart"}'),
        (f"count({PAGES} > 5) or vector(0)", "below", 1, 0, '{page="cart"}'),
        (f"max({SEARCH_PAGE} or {CART_PAGE})", "below", 5, 1, '{page="cart"}'),
        ('max(page:fast:p95{page=~"cart|search"})', "below", 5, 1, '{page="cart"}'),
        (f"max({CART} or {SEARCH})", "below", 5, 1, ""),
        (f"{CART} or {SEARCH}", "below", 5, 1, ""),
        (f"{PAGES} * on (page) group_left (team) page_info", "below", 5, 1, '{page="cart", team="sales"}'),
        (f"max by (team) ({PAGES} * on (page) group_left (team) page_info)", "below", 5, 1, '{page="cart"}'),
        ("page:fast:p95_ms", "below", 1500, 1000, '{page="cart"}'),
        ('max(page:fast:p95{page="cart"})', "below", 1.5, 1, ""),
    ],
)
def test_a_limit_beyond_the_buckets_is_refused(
    server: PrometheusServer, query: str, comparison: Comparison, bound: float, nearest_value: float, labels: str
) -> None:
    refusal = LimitUnreachable(comparison, bound, nearest_value, is_due_to_buckets=True, labels=labels)
    assert failure_of(server, query, {comparison: bound}) == refusal


@pytest.mark.parametrize(
    ("query", "comparison", "bound", "nearest_value"),
    [
        ("clamp_max(depth, 5)", "below", 6, 5),
        ("clamp(depth, 2, 5)", "above", 1, 2),
        (f"clamp_max({CART}, 0.5)", "below", 0.8, 0.5),
        ("depth > bool 5", "below", 2, 1),
        ("depth <= 5", "below", 6, 5),
        ("up == 1", "equals", 1, 1),
        ("count(up == 1)", "above", 0, 1),
        (ERROR_RATIO, "below", 5, 1),
    ],
)
def test_a_limit_that_the_query_itself_excludes_is_refused(
    server: PrometheusServer, query: str, comparison: Comparison, bound: float, nearest_value: float
) -> None:
    refusal = LimitUnreachable(comparison, bound, nearest_value, is_due_to_buckets=False)
    assert failure_of(server, query, {comparison: bound}) == refusal


@pytest.mark.parametrize(
    ("query", "limits"),
    [
        (CART, {"above": 0, "below": 1}),
        (f"{CART} * 1000", {"below": 500}),
        (f"{CART} * depth", {"below": 50}),
        (f"{CART} + {CART}", {"below": 1.5}),
        (f"{CART} ^ 2 + exp({CART})", {"below": 3}),
        (f"{CART} / ({CART} - 0.5)", {"below": 50}),
        (f"{CART} >= bool 1", {"equals": 0}),
        (f"{CART} or depth", {"below": 5}),
        (f"sum_over_time({CART}[3s:1s])", {"below": 2}),
        (quantile("signed_bucket"), {"above": -5}),
        (quantile("fast_bucket"), {"below": 5}),
        (f"max({PAGES})", {"below": 1}),
        (f"{CART} + {SEARCH}", {"below": 10.5}),
        (f"absent({CART}) or {SEARCH}", {"below": 5}),
        (f"{PAGES} * on (page) group_left (team) page_info", {"below": 1}),
        (f"{PAGES} * on () group_left depth", {"below": 25}),
        (f"{NAMED_CART} or {NAMED_SEARCH}", {"below": 1}),
        (f'label_replace({PAGES}, "name", "$1", "page", "(.*)") or vector(0)', {"below": 1}),
        ('max(page:fast:p95{page="search"})', {"below": 5}),
        ('max(page:fast:p95{page!="cart"}) or vector(0)', {"below": 5}),
        (r'max(page:fast:p95{page=~"se\\w+"})', {"below": 5}),
        ('max(page:fast:p95{page!~"c.*"})', {"below": 5}),
        (f"sum({PAGES})", {"below": 10.5}),
        (f'{PAGES} unless on (page) fast_bucket{{page="cart"}}', {"below": 5}),
        (f'label_replace({PAGES} and on (page) fast_bucket{{page="search"}}, "page", "cart", "", "")', {"below": 5}),
        (f'{SEARCH_PAGE} or label_replace(0 * {CART}, "page", "new", "", "")', {"below": 5}),
        (f"{quantile('unused_bucket')} or vector(0)", {"below": 50}),
        ('page:fast:p95{page="search"}', {"below": 5}),
        ("clamp_max(depth, 5)", {"below": 5}),
        ("clamp_min(depth, 0)", {"below": 50}),
        ("sum(depth > bool 5)", {"below": 2}),
        ("count(up == 1) or vector(0)", {"above": 0}),
        (f"100 * {ERROR_RATIO}", {"below": 5}),
        ('sum(rate(requests_total[1m])) / sum(rate(requests_total{code="200"}[1m]))', {"below": 5}),
        ("sum(rate(requests_total[10s])) / sum(rate(requests_total[1m]))", {"below": 50}),
        ("vector(1)", {"equals": 1}),
        ("depth" + "+1" * 490, {"below": 5000}),
        ("(" * 400 + "depth" + ")" * 400, {"below": 5000}),
    ],
    ids=lambda value: str(value)[:80],
)
def test_a_limit_that_the_query_may_reach_is_not_refused(
    server: PrometheusServer, query: str, limits: dict[str, float]
) -> None:
    assert failure_of(server, query, limits) is None


def test_the_command_line_refuses_an_experiment_and_an_objective(
    server: PrometheusServer, shop: Shop, tmp_path: Path
) -> None:
    peer = shop.start(1).cluster.leader()
    file = tmp_path / "file.yaml"

    def assert_refused(*arguments: str) -> None:
        result = peer.cli(*arguments)
        assert result.returncode != 0
        assert "cannot break the limit `below: 1.5`" in " ".join((result.stdout + result.stderr).split())

    probe = {
        "name": "p95",
        "type": "prometheus",
        "parameters": {"url": server.url, "query": CART},
        "timeoutSeconds": 30,
    }
    document = orchestration("parallel", [outage("outage", 15)], steadyState=[{**probe, "expect": {"below": 1.5}}])
    file.write_text(json.dumps(document))
    assert_refused("run", str(file), "--dry-run")
    assert_refused("run", str(file))

    options = ["--prometheus", server.url, "--kind", "latency", "--query", CART]
    assert_refused("objective", "add", "p95", *options, "--below", "1.5")
    assert peer.cli("objective", "add", "p95", *options, "--below", "1").returncode == 0
    objective = {"name": "p95", "kind": "latency", "prometheus": server.url, "query": CART, "below": 1.5}
    file.write_text(json.dumps({"objectives": [objective]}))
    assert_refused("objective", "apply", str(file))

    assert peer.cli("objective", "apply", str(file), "--no-check").returncode == 0
    wait_until(lambda: "cannot break" in peer.cli("objective", "list").stdout, 60, "the objective is unknown")


def test_a_series_that_appears_under_the_faults_with_too_few_buckets_prevents_a_pass(
    shop: Shop, tmp_path: Path
) -> None:
    peer = shop.start(1).cluster.leader()

    def histogram(page: str, bound: str) -> dict[str, SeriesFunction]:
        return {f'time_bucket{{page="{page}",le="{le}"}}': lambda at: at for le in ("0.1", bound, "+Inf")}

    with PrometheusServer(tmp_path, histogram("search", "10"), history_seconds=0) as prometheus:
        prometheus.wait_for_scrapes(5)
        query = "max(histogram_quantile(0.95, sum by (le, page) (rate(time_bucket[5s]))))"
        parameters = {"url": prometheus.url, "query": query}
        probe = {"name": "p95", "type": "prometheus", "parameters": parameters, "expect": {"below": 5}}
        task = shop.cluster.submit(orchestration("parallel", [outage("outage", 30)], steadyState=[probe]))
        wait_until(peer.injected_faults, 60, "the fault is active")
        prometheus.series = prometheus.series | histogram("cart", "1")
        result = shop.cluster.wait_task(task, 150)
    assert result["verdict"] == "inconclusive"
    assert "cannot break the limit `below: 5`" in result["reason"]
