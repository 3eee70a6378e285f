"""Replay real disks, and score the warnings of a peer beside those of Prometheus' `predict_linear`.

`--data` is a folder of files `*.csv.gz` with the columns timestamp (in seconds) and value. It is not part of raftchaos.
Values are percentages, except in files named `area-*`, which have no known capacity.

A *case* is a limit at the moment of a reading. The limits are 1 to 32 points above that reading, or as many percent of
it for an area, and 99.9 %. A method sees the 15 days up to that moment, interpolated to five minutes. A warning is
needed if the disk stays at the limit for 15 minutes within five days, and false if it does not within 14 days. Ranges
are scored where a crossing is expected within ten days. The cases of one disk overlap, and are not independent.

The method `peer` gives the readings to the code that judges an objective. `estimate` calls only the function behind its
warnings, which takes seconds instead of minutes. `predict_linear` is `predict_linear(x[7d], 7 * 86400) > limit`.

The start of a file's name, up to a dash, is its *source*. With --hold-out, the constants of the estimate are chosen
without each source in turn, and scored on that source alone.
"""

import argparse
import math
import time
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple
from unittest.mock import patch

import numpy as np

from benchmarks.report import machine, show, table
from raftchaos.analytics.forecasts.depletion import CALIBRATION, Calibration, TimeLeft, estimate_time_left
from raftchaos.analytics.forecasts.long_range import LongRangeFit, fit_long_range
from raftchaos.analytics.insights.time_to_limit import WARNING_SECONDS
from raftchaos.analytics.objectives.messages import HISTORY_SECONDS, HISTORY_STEP, ObjectiveReadings
from raftchaos.analytics.series import Floats, Series
from raftchaos.probes.metrics.queries import PackedSeries
from tests.support.analytics.objectives import NOW, SimulatedObjectives, fit, objective

DAY: Final = 86_400
DAYS_BETWEEN_MOMENTS: Final = {"server": 0.5, "area": 12}  # By the start of a file's name; others have two days.
HEADROOMS: Final = (1, 2, 4, 8, 16, 32)
FULL: Final = 99.9
MIN_HISTORY_SECONDS: Final = 4 * DAY
MIN_READINGS: Final = 4
DUE_SECONDS: Final = 5 * DAY
ANNOUNCED_SECONDS: Final = 10 * DAY
FOLLOWED_SECONDS: Final = 14 * DAY
CROSSING_STEPS: Final = 3
MIN_KNOWN_SHARE: Final = 0.8  # With more gaps, the future of a case counts as unknown.
TRIMMED_SHARES: Final = (1 / 28, 1 / 20, 1 / 14, 1 / 10, 1 / 7)
RANGE_MARGINS: Final = (1.25, 1.5, 1.75, 2.0, 2.5, 3.0)
RANGE_SHARE: Final = 0.8
COLUMNS: Final = ("warned", "needed", "false", "not needed", "ranges", "held", "latest / earliest")


class Moment(NamedTuple):
    """The past of a disk, and the seconds until each limit: infinite if it is not reached, and NaN if unknown."""

    disk: str
    history: Series
    seconds_by_limit: dict[float, float]


class Answer(NamedTuple):
    """What a method says about one case."""

    is_warning: bool
    time_left: TimeLeft | None = None


Method = Callable[[Moment], Iterator[Answer]]
Cases = list[tuple[float, Answer]]
"""The true seconds until each limit, with a method's answer."""


def peer(moment: Moment) -> Iterator[Answer]:
    """Answer with the insights of an objective. To save time, all limits share one fit, and incidents are skipped."""
    fits: list[LongRangeFit] = []

    def fit_once(series: Series) -> LongRangeFit:
        if not fits:
            fits.append(fit_long_range(series))
        return fits[0]

    values = moment.history.values
    readings = ObjectiveReadings(
        objective="disk",
        start=NOW - HISTORY_STEP * (len(values) - 1),
        step=HISTORY_STEP,
        series=(PackedSeries(labels={}, values=values.tobytes()),),
        completes_history=True,
    )
    for limit in moment.seconds_by_limit:
        objectives = SimulatedObjectives()
        objectives.set_objectives([objective("disk", below=limit)])
        objectives.add_readings(readings)
        with (
            patch("raftchaos.analytics.insights.metric_model.fit_long_range", fit_once),
            patch("raftchaos.analytics.anomalies.monitor.SeriesMonitor.update"),
        ):
            fit(objectives)
        (analysis,) = objectives.get("disk").analysis().series
        insight = analysis.insight
        if insight is None or insight.crossing is None or insight.crossing.expected is None:
            yield Answer(insight is not None and insight.is_alerting)
        else:
            times = (insight.crossing.earliest, insight.crossing.expected, insight.crossing.latest or math.inf)
            yield Answer(insight.is_alerting, TimeLeft(*(at - NOW for at in times)))


def estimate(moment: Moment, calibration: Calibration = CALIBRATION) -> Iterator[Answer]:
    """Answer with the estimate alone."""
    for limit in moment.seconds_by_limit:
        time_left = estimate_time_left(moment.history.times, moment.history.values, limit, calibration=calibration)
        if isinstance(time_left, TimeLeft):
            yield Answer(time_left.expected <= WARNING_SECONDS, time_left)
        else:
            yield Answer(is_warning=False)


def predict_linear(moment: Moment) -> Iterator[Answer]:
    """Answer with the least-squares line through the last week."""
    week = moment.history.between(moment.history.end - WARNING_SECONDS, math.inf)
    seconds = week.times[np.isfinite(week.values)] - week.times[-1]
    slope, level = np.polyfit(seconds, week.readings, 1) if week.reading_count > 1 else (0, week.readings[-1])
    for limit in moment.seconds_by_limit:
        yield Answer(bool(level + slope * WARNING_SECONDS > limit))


METHODS: Final[dict[str, Method]] = {method.__name__: method for method in (peer, estimate, predict_linear)}


def main(arguments: Sequence[str]) -> None:
    """Score each method, in total and for each disk."""
    parser = argparse.ArgumentParser(prog="benchmarks/analytics.py real_disks", description=__doc__)
    parser.add_argument("--data", type=Path, required=True, help="the folder of the disks")
    parser.add_argument("--method", action="append", choices=METHODS, help="may be repeated (default: all)")
    parser.add_argument("--hold-out", action="store_true", help="score constants that were chosen on other sources")
    options = parser.parse_args(arguments)
    moments = [moment for file in sorted(options.data.glob("*.csv.gz")) for moment in _moments(file)]
    if not moments:
        parser.error(f"found no *.csv.gz with five days of readings in {options.data}")
    if options.hold_out:
        scores = _held_out_scores(moments)
        show({"scores": scores}, _table(scores))
        return
    scores = {}
    cpu_seconds = {}
    for name in options.method or METHODS:
        started_at = time.process_time()
        by_disk = _cases_by_disk(moments, METHODS[name])
        cpu_seconds[name] = round((time.process_time() - started_at) / len(moments), 4)
        scores[f"{name}: all"] = _score(_of_sources(by_disk, set(map(_source, by_disk))))
        scores |= {f"{name}: {disk}": _score(cases) for disk, cases in by_disk.items()}
    show({"machine": machine(), "scores": scores, "cpuSecondsPerMoment": cpu_seconds}, _table(scores))


def _held_out_scores(moments: Sequence[Moment]) -> dict[str, dict[str, float | None]]:
    """Return the score of each source with constants from the others, their total, and the choice of all sources.

    The chosen trimming gives the fewest false warnings among those that warn as often as `predict_linear`, or else the
    most true ones. The chosen margin lets the range hold in closest to 80 % of the cases.
    """
    baseline = _cases_by_disk(moments, predict_linear)
    without_margin = {
        share: _cases_by_disk(moments, partial(estimate, calibration=Calibration(share, 1.0)))
        for share in TRIMMED_SHARES
    }

    def cases_of(sources: set[str], share: float, margin: float) -> Cases:
        cases = _of_sources(without_margin[share], sources)
        return [(seconds, _with_margin(answer, margin)) for seconds, answer in cases]

    def choose(sources: set[str]) -> Calibration:
        needed = _score(_of_sources(baseline, sources))["warned"] or 0

        def shortfall_and_false(share: float) -> tuple[float, float]:
            score = _score(cases_of(sources, share, 1.0))
            return max(0, needed - (score["warned"] or 0)), score["false"] or 0

        share = min(TRIMMED_SHARES, key=shortfall_and_false)
        held = {margin: _score(cases_of(sources, share, margin))["held"] or 0 for margin in RANGE_MARGINS}
        return Calibration(share, min(held, key=lambda margin: abs(held[margin] - RANGE_SHARE)))

    def label(calibration: Calibration) -> str:
        return f"1/{1 / calibration.trimmed_share:.0f}, margin {calibration.range_margin}"

    sources = set(map(_source, baseline))
    scores = {}
    all_held_out = []
    for source in sorted(sources):
        chosen = choose(sources - {source})
        held_out = cases_of({source}, *chosen)
        scores[f"{source}, left out: {label(chosen)}"] = _score(held_out)
        all_held_out += held_out
    scores["all, left out"] = _score(all_held_out)
    chosen = choose(sources)
    scores[f"none left out: {label(chosen)}"] = _score(cases_of(sources, *chosen))
    return scores


def _with_margin(answer: Answer, margin: float) -> Answer:
    if answer.time_left is None:
        return answer
    earliest, expected, latest = answer.time_left
    return Answer(answer.is_warning, TimeLeft(earliest / margin, expected, latest * margin))


def _cases_by_disk(moments: Sequence[Moment], method: Method) -> dict[str, Cases]:
    by_disk: dict[str, Cases] = {}
    for moment in moments:
        by_disk.setdefault(moment.disk, []).extend(zip(moment.seconds_by_limit.values(), method(moment), strict=True))
    return by_disk


def _source(disk: str) -> str:
    return disk.partition("-")[0]


def _of_sources(by_disk: dict[str, Cases], sources: set[str]) -> Cases:
    return [case for disk, cases in by_disk.items() if _source(disk) in sources for case in cases]


def _table(scores: dict[str, dict[str, float | None]]) -> str:
    return table(("", *COLUMNS), [(label, *score.values()) for label, score in scores.items()])


def _score(cases: Sequence[tuple[float, Answer]]) -> dict[str, float | None]:
    needed = [answer.is_warning for seconds, answer in cases if seconds <= DUE_SECONDS]
    not_needed = [answer.is_warning for seconds, answer in cases if seconds == math.inf]
    held = []
    widths = []
    for seconds, (_, time_left) in cases:
        if time_left is None or time_left.expected > ANNOUNCED_SECONDS or math.isnan(seconds):
            continue
        is_sooner = seconds < time_left.earliest - HISTORY_STEP
        is_later = min(seconds, FOLLOWED_SECONDS) > time_left.latest + HISTORY_STEP
        held.append(not (is_sooner or is_later))
        widths.append(time_left.latest / max(1.0, time_left.earliest))
    held_share = round(float(np.mean(held)), 3) if held else None
    width = round(float(np.median(widths)), 1) if widths else None
    figures = (sum(needed), len(needed), sum(not_needed), len(not_needed), len(held), held_share, width)
    return dict(zip(COLUMNS, figures, strict=True))


def _moments(file: Path) -> Iterator[Moment]:
    disk = file.name.removesuffix(".csv.gz")
    kind = _source(disk)
    times, values = np.loadtxt(file, delimiter=",", skiprows=1, unpack=True)
    whole = _interpolated(times, values)
    wanted_times = np.arange(times[0] + MIN_HISTORY_SECONDS, times[-1] - DAY, DAY * DAYS_BETWEEN_MOMENTS.get(kind, 2))
    for index in np.unique(np.searchsorted(times, wanted_times)):
        now = times[index]
        is_past = (times > now - HISTORY_SECONDS) & (times <= now)
        future = np.full(FOLLOWED_SECONDS // HISTORY_STEP, np.nan)
        recorded = whole.values[whole.times > now][: len(future)]
        future[: len(recorded)] = recorded
        limits = _limits(float(values[index]), is_percentage=kind != "area")
        is_next_day_known = np.isfinite(future[: DAY // HISTORY_STEP]).mean() >= MIN_KNOWN_SHARE
        if limits and is_past.sum() >= MIN_READINGS and is_next_day_known:
            # A part of `whole` would already lean toward the next reading.
            history = _interpolated(times[is_past], values[is_past])
            yield Moment(disk, history, {limit: _seconds_until(future, limit) for limit in limits})


def _limits(value: float, *, is_percentage: bool) -> list[float]:
    if not is_percentage:
        return [value * (1 + headroom / 100) for headroom in HEADROOMS]
    limits = [value + headroom for headroom in HEADROOMS if value + headroom < FULL]
    return [*limits, FULL] if HEADROOMS[0] < FULL - value < 2 * HEADROOMS[-1] else limits


def _seconds_until(future: Floats, limit: float) -> float:
    is_crossing = np.lib.stride_tricks.sliding_window_view(future >= limit, CROSSING_STEPS).all(axis=1)
    step_count = int(is_crossing.argmax()) + 1 if is_crossing.any() else len(future)
    if np.isfinite(future[:step_count]).mean() < MIN_KNOWN_SHARE:
        return math.nan
    return HISTORY_STEP * (step_count - 0.5) if is_crossing.any() else math.inf


def _interpolated(times: Floats, values: Floats) -> Series:
    """Return steps that end with the last reading. Readings more than an hour and four spacings apart leave a gap."""
    grid = np.arange(times[-1], times[0] - 1, -HISTORY_STEP)[::-1]
    spacings = np.diff(times)
    following = np.searchsorted(times, grid).clip(1, len(times) - 1)
    is_gap = (spacings[following - 1] > max(3600, 4 * np.median(spacings))) & (grid != times[following])
    return Series(grid, np.where(is_gap, np.nan, np.interp(grid, times, values)), HISTORY_STEP)
