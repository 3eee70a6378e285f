"""Tests of the sentences of an insight, and of the names and numbers in them."""

from typing import Any

import pytest
from msgspec.structs import replace

from raftchaos.analytics.insights.wording import with_wording
from raftchaos.analytics.results.recorded_metrics import format_quantity, metric_label
from raftchaos.analytics.results.views import InsightStatus, Limit
from raftchaos.analytics.spec.objective import ObjectiveKind
from tests.support.analytics.insights import WARNING


@pytest.mark.parametrize(
    ("changes", "summary"),
    [
        ({}, "Act soon: the error rate is 3 %, and will probably exceed its objective of 5 % in 5 to 16 min."),
        (
            {"status": InsightStatus.BREACHED, "current": 0.06123, "crossing": None},
            "Act now: the error rate is 6.1 %, above its objective of 5 %.",
        ),
        (
            {"status": InsightStatus.OK, "crossing": None, "limit": None, "objective": "failures", "label": "failures"},
            "No action needed: failures is 3 %, and has no limit.",
        ),
        ({"status": InsightStatus.UNCERTAIN}, "Watch: the error rate is 3 %, and may exceed its objective of 5 %."),
        (
            {"status": InsightStatus.UNCERTAIN, "current": 0.052},
            "Watch: the error rate is 5.2 %, and may already be above its objective of 5 %.",
        ),
        (
            {"status": InsightStatus.OK, "crossing": None},
            "No action needed: the error rate is 3 %, within its objective of 5 %.",
        ),
        (
            {
                "metric": 'requests{endpoint="GET /cart"}',
                "label": "request rate of GET /cart",
                "kind": ObjectiveKind.TRAFFIC,
                "unit": "per minute",
                "status": InsightStatus.BREACHED,
                "current": 2.0,
                "limit": Limit(60, "lower", "history"),
            },
            "Act now: the request rate of GET /cart is 2 per minute, below its history-based limit of 60 per minute.",
        ),
    ],
)
def test_an_insight_leads_with_one_short_line(changes: dict[str, Any], summary: str) -> None:
    assert with_wording(replace(WARNING, **changes)).summary == summary


def test_the_recommendation_of_a_warning_says_where_and_what_to_do() -> None:
    recommendation = with_wording(WARNING).recommendation
    for part in ("GET /cart", "Expect 10 % in 30 min", "Read the upstream's log"):
        assert part in recommendation


@pytest.mark.parametrize(
    ("value", "unit", "text"),
    [
        (1516.3, "per minute", "1,516 per minute"),
        (-9.202, "per minute", "-9.2 per minute"),
        (34.27, "%", "34.3 %"),
        (99.97, "ms", "100 ms"),
        (0.0172, "ratio", "1.7 %"),
        (0.2083, "ms", "0.21 ms"),
        (-1e-12, "ms", "0 ms"),
    ],
)
def test_a_quantity_has_few_digits(value: float, unit: str, text: str) -> None:
    assert format_quantity(value, unit) == text


@pytest.mark.parametrize(
    ("metric", "label"),
    [
        ("cpu_percent", "CPU usage"),
        ('latency_p95{endpoint="GET /cart"}', "p95 latency of GET /cart"),
        ('errors{service="web"}', "number of errors of service web"),
        ("events.leader_changed", "rate of leader changed events"),
        ("orders.csv", "orders.csv"),
    ],
)
def test_a_metric_has_a_readable_name(metric: str, label: str) -> None:
    assert metric_label(metric) == label
