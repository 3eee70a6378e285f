"""Tests of the incidents of one series, of the monitor of an objective's series, and of cascades among objectives."""

import numpy as np
import pytest
from msgspec.structs import replace

from raftchaos.analytics.anomalies.monitor import SeriesMonitor
from raftchaos.analytics.anomalies.retrospective import find_anomalies
from raftchaos.analytics.recording.faults import KnownFault
from raftchaos.analytics.results.objective_cascades import find_cascades
from raftchaos.analytics.results.views import Anomaly, AnomalyType
from raftchaos.analytics.series import Floats, Series
from raftchaos.analytics.spec.objective import ObjectiveKind

STEP = 300
DAY_STEPS = 288


def daily_values(days: int = 14) -> Floats:
    steps = np.arange(days * DAY_STEPS)
    return 100 + 30 * np.sin(2 * np.pi * steps / DAY_STEPS) + np.random.default_rng(1).normal(0, 2, len(steps))


def series_of(values: Floats) -> Series:
    return Series.regular(0, STEP, values)


def incident_steps(values: Floats) -> list[tuple[float, float | None]]:
    return [(found.start / STEP, found.end and found.end / STEP) for found in find_anomalies(series_of(values))]


def monitored(values: Floats, kind: ObjectiveKind, name: str = "shop", above: float | None = None) -> list[Anomaly]:
    monitor = SeriesMonitor(name, kind, objective=name, above=above)
    monitor.update(series_of(values))
    return monitor.since(0)


@pytest.mark.parametrize("steps", [1, 5, 40, 200])
@pytest.mark.parametrize("days", [3, 14])
def test_an_outage_is_one_incident_without_its_recovery(steps: int, days: int) -> None:
    values = daily_values(days)
    values[500 : 500 + steps] = 0
    assert incident_steps(values) == [(500, 500 + steps)]


def test_a_gradual_rise_and_a_partial_recovery_are_one_incident() -> None:
    values = daily_values()
    values[2000:2100] += np.linspace(0, 100, 100)
    values[2100:2130] += 60
    ((start, end),) = incident_steps(values)
    assert (start, end) == (pytest.approx(2010, abs=10), 2130)


def test_nearby_readings_are_merged_and_incidents_are_ranked() -> None:
    values = daily_values()
    values[[1000, 1003, 1007]] += 40
    values[2000] += 90
    assert incident_steps(values) == [(2000, 2001), (1000, 1008)]
    with_minor = find_anomalies(series_of(values), with_minor=True)
    assert [anomaly.important for anomaly in with_minor[:3]] == [True, True, False]


def test_a_level_shift_is_reported_once_and_hides_no_later_incident() -> None:
    values = daily_values()
    values[2000:] += 60
    values[2400] += 100
    assert sorted(incident_steps(values)) == [(2000, None), (2400, 2401)]


def test_a_nightly_job_is_usual_only_at_night() -> None:
    values = daily_values()
    values[DAY_STEPS * np.arange(14) + np.random.default_rng(1).integers(20, 25, 14)] += 200
    values[1000] += 200
    assert incident_steps(values) == [(1000, 1001)]


def test_two_quiet_weekends_explain_each_other() -> None:
    values = daily_values()
    values[np.isin(np.arange(len(values)) // DAY_STEPS % 7, (3, 4))] *= 0.5
    assert incident_steps(values) == []


def test_rare_errors_are_compared_with_each_other() -> None:
    values = np.zeros(14 * DAY_STEPS)
    assert incident_steps(values) == []
    values[100::530] = 0.001
    values[3000] = 0.2
    assert incident_steps(values) == [(3000, 3001)]


def test_gaps_and_growth_are_no_incidents() -> None:
    values = daily_values() + np.linspace(0, 200, 14 * DAY_STEPS)
    values[:300] = np.nan
    values[2000:2700] = np.nan
    values[::17] = np.inf
    assert incident_steps(values) == []
    values[1000:1040] += 500
    assert [np.isfinite(anomaly.value) for anomaly in find_anomalies(series_of(values))] == [True]


@pytest.mark.parametrize(
    ("kind", "above", "expected"),
    [
        (ObjectiveKind.TRAFFIC, None, {1000: AnomalyType.EVENT_SPIKE, 2000: AnomalyType.UNEXPECTED_QUIET}),
        (ObjectiveKind.ERRORS, None, {1000: AnomalyType.HIGH_ERROR_RATE}),
        (ObjectiveKind.ERRORS, 50, {2000: AnomalyType.HIGH_ERROR_RATE}),
        (ObjectiveKind.LATENCY, None, {1000: AnomalyType.LATENCY}),
        (ObjectiveKind.SATURATION, None, {1000: AnomalyType.RESOURCE_EXHAUSTION}),
    ],
)
def test_the_kind_selects_the_types(kind: ObjectiveKind, above: float | None, expected: dict[int, AnomalyType]) -> None:
    values = daily_values()
    values[1000:1005] *= 3
    values[2000:2005] = 0
    assert {found.opened_at // STEP: found.type for found in monitored(values, kind, above=above)} == expected


@pytest.mark.simulation
@pytest.mark.parametrize("afterwards", [1.0, np.nan])
def test_an_incident_keeps_its_id_until_the_series_recovers_or_ends(afterwards: float) -> None:
    values = daily_values(6)
    values[1500:1530] *= 3
    values[1530:] *= afterwards
    monitor = SeriesMonitor("shop", ObjectiveKind.LATENCY, objective="shop")
    assert not monitor.update(series_of(values[:1500]))
    states = set()
    for end in range(1501, 1531):
        assert monitor.update(series_of(values[:end]))
        states |= {(incident.id, incident.closed_at) for incident in monitor.since(0)}
    monitor.update(series_of(values[:1532]))
    (incident,) = monitor.since(0)
    assert states == {(incident.id, None)}
    assert incident.closed_at == 1530 * STEP
    assert not monitor.update(series_of(values))


def test_faults_are_not_learned_and_explain_only_what_ends_with_them() -> None:
    values = daily_values()
    starts = range(100, len(values), DAY_STEPS)
    for start in starts:
        values[start : start + 4] *= 3
    values[starts[-2] + 4 : starts[-2] + 20] *= 3
    faults = [KnownFault(f"fault-{start}", start * STEP, (start + 4) * STEP) for start in starts[:-1]]
    monitor = SeriesMonitor("shop", ObjectiveKind.LATENCY, objective="shop")
    monitor.update(series_of(values), faults)
    assert [incident.explained_by for incident in monitor.since(0)] == [*((fault.id,) for fault in faults[:-1]), (), ()]


@pytest.mark.parametrize("is_free_space", [False, True])
def test_saturation_is_extrapolated_to_its_limit(is_free_space: bool) -> None:
    used = np.random.default_rng(1).normal(50, 0.1, 1000)
    used[-30:] += np.arange(1, 31)
    below, above = (None, 10) if is_free_space else (90, None)
    monitor = SeriesMonitor("disk", ObjectiveKind.SATURATION, objective="disk", below=below, above=above)
    monitor.update(series_of(100 - used if is_free_space else used))
    (incident,) = monitor.since(0)
    assert incident.evidence["secondsLeft"] == pytest.approx(10 * STEP, rel=0.1)


def failures(*onsets: tuple[str, int]) -> list[Anomaly]:
    """Return the incidents of objectives that fail from the given steps until step 1512."""
    incidents = []
    for name, onset in onsets:
        values = daily_values(6)
        values[onset:1512] *= 4
        incidents += monitored(values, ObjectiveKind.ERRORS, name)
    return incidents


def test_a_cascade_needs_three_objectives_in_order() -> None:
    (cascade,) = find_cascades(failures(("web", 1503), ("database", 1500), ("orders", 1501)))
    assert (cascade.affected, cascade.expected) == (("database", "orders", "web"), False)
    assert not find_cascades(failures(("web", 1501), ("database", 1500), ("orders", 1501)))
    assert not find_cascades(failures(("orders", 1503), ("database", 1500), ("orders", 1501)))


def test_a_cascade_must_stand_out_from_chance() -> None:
    chain = failures(("database", 1500), ("orders", 1501), ("web", 1503))
    starts = STEP * np.random.default_rng(1).integers(1230, 1518, 250)
    unrelated = [
        replace(chain[0], service=f"other-{number}", metric="other", opened_at=start, updated_at=start + 2 * STEP)
        for number, start in enumerate(starts.tolist())
    ]
    assert not find_cascades(unrelated)
    assert [cascade.affected for cascade in find_cascades([*unrelated, *chain])] == [("database", "orders", "web")]
