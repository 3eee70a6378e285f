"""Tests of the units that follow from queries, and of the values that are shown in them."""

import pytest
from msgspec.structs import replace

from raftchaos.analytics.objectives.units import unit_of_objective
from raftchaos.analytics.results.recorded_metrics import format_quantity
from tests.support.analytics.objectives import SimulatedObjectives, history, line, objective, refresh


@pytest.mark.parametrize(
    ("query", "unit"),
    [
        ("checkout_p95_seconds", "s"),
        ('min by (host) (free_bytes{mount="/var"})', "bytes"),
        ("total_bytes - free_bytes", "bytes"),
        ("cache_hit_ratio", "ratio"),
        ("histogram_quantile(0.95, sum by (le) (rate(checkout_seconds_bucket[5m])))", "s"),
        ("rate(checkout_seconds_sum[5m]) / rate(checkout_seconds_count[5m])", "s"),
        ("sum(rate(errors_total[1m])) / sum(rate(requests_total[1m]))", "ratio"),
        ('sum(rate(requests_total{code="500"}[1m])) / sum(rate(requests_total[1m]))', "ratio"),
        ("100 * (1 - free_bytes / size_bytes)", "%"),
        ("sum(rate(requests_total[1m]))", "per second"),
        ("rate(sent_bytes_total[1m])", "bytes per second"),
        ("rate(cpu_seconds_total[1m])", ""),
        ("checkout_seconds * 1000", ""),
        ("free_bytes / 1024", ""),
        ("free_bytes / users", ""),
        ("count by (job) (free_bytes)", ""),
        ("free_bytes > bool 5", ""),
        ("deriv(free_bytes[1h])", ""),
        ("queue_length", ""),
        ("a_seconds *", ""),
    ],
)
def test_the_unit_follows_from_the_names_unless_the_query_may_change_it(query: str, unit: str) -> None:
    assert unit_of_objective(objective(query)) == unit


def test_the_field_overrides_the_names() -> None:
    assert unit_of_objective(replace(objective("wait_seconds"), unit="ms")) == "ms"


@pytest.mark.parametrize(
    ("value", "unit", "text"),
    [
        (0.9039, "s", "904 ms"),
        (2.5, "s", "2.5 s"),
        (0.2002, "ratio", "20 %"),
        (-500_824_535, "bytes", "-501 MB"),
        (0, "bytes", "0 B"),
        (1500, "bytes per second", "1.5 kB per second"),
    ],
)
def test_a_value_is_scaled_for_its_reader(value: float, unit: str, text: str) -> None:
    assert format_quantity(value, unit) == text


def test_a_warning_has_the_unit_of_its_objective() -> None:
    tracker = SimulatedObjectives()
    tracker.set_objectives([objective("wait_seconds", below=0.5)])
    for message in history("wait_seconds", {"a": line(0.9, noise=0)}):
        tracker.add_readings(message)
    refresh(tracker)
    analysis = tracker.get("wait_seconds").analysis()
    assert "900 ms, above its objective of 500 ms" in analysis.insights[0].summary
    assert (analysis.unit, analysis.series[0].anomaly_severity) == ("s", None)
