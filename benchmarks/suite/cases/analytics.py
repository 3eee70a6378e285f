"""Analytics without a peer: of a file on the command line, and of recorded events in Python."""

from functools import partial

from benchmarks.suite.checks import expect, expect_at_least
from benchmarks.suite.inputs import DAY_SECONDS, STEP_SECONDS, series_file
from benchmarks.suite.meter import Measurement
from benchmarks.suite.registry import Rival, case, tenfold
from benchmarks.suite.workbench import PROGRAMS, Finished, Workbench
from tests.support.paths import REPOSITORY_ROOT
from tests.support.requirements import MissingProgram

ROWS = tenfold(4000)
STEPS_PER_DAY = DAY_SECONDS // STEP_SECONDS
STATSFORECAST_ENVIRONMENT = REPOSITORY_ROOT / "build" / "statsforecast"
"""statsforecast needs an older pandas than raftchaos has, and so an environment of its own."""


def analyze_file(bench: Workbench, analysis: str, rows: int, *options: str) -> Finished:
    return bench.raftchaos("analytics", analysis, bench.shared(series_file, rows), *options)


@case("detect.cli", sizes=ROWS, unit="rows", rounds=3, title="`analytics detect`, CPU time")
def detect(bench: Workbench, rows: int) -> Measurement:
    finished = analyze_file(bench, "detect", rows)
    expect(len(finished.output.splitlines()) - 1, rows, "the number of scores")
    return finished.cost


@case("trend.cli", sizes=ROWS, unit="rows", rounds=3, title="`analytics trend`, CPU time")
def trend(bench: Workbench, rows: int) -> Measurement:
    finished = analyze_file(bench, "trend", rows, "--output=json")
    expect_at_least(finished.json()["trend"]["readings"], 1, "the number of readings")
    return finished.cost


@case("decompose.cli", sizes=ROWS, unit="rows")
def decompose(bench: Workbench, rows: int) -> Measurement:
    finished = analyze_file(bench, "decompose", rows, "--output=json")
    expect_at_least(len(finished.json()["decomposition"]["seasons"]), 1, "the number of seasons")
    return finished.cost


@case("anomalies.cli", sizes=ROWS, unit="rows")
def anomalies(bench: Workbench, rows: int) -> Measurement:
    finished = analyze_file(bench, "anomalies", rows, "--all", "--output=json")
    expect_at_least(len(finished.json()["anomalies"]), 1, "the number of anomalies")
    return finished.cost


def statsforecast(bench: Workbench, rows: int) -> Measurement:
    python = STATSFORECAST_ENVIRONMENT / "bin" / "python"
    if not python.exists():
        raise MissingProgram(
            f"statsforecast is missing. Install it with: python3.14 -m venv {STATSFORECAST_ENVIRONMENT} && "
            f"{python} -m pip install --constraint benchmarks/requirements.lock statsforecast"
        )
    finished = bench.run(python, PROGRAMS / "mstl_forecast.py", bench.shared(series_file, rows), STEPS_PER_DAY)
    expect(finished.json(), STEPS_PER_DAY, "the number of forecast points")
    return finished.cost


@case(
    "forecast.cli",
    sizes=tenfold(7 * STEPS_PER_DAY),
    unit="rows",
    rival=Rival("statsforecast", statsforecast),
    title="`analytics forecast`, CPU time",
)
def forecast(bench: Workbench, rows: int) -> Measurement:
    finished = analyze_file(bench, "forecast", rows, "--horizon=1d", "--output=json")
    expect(len(finished.json()["forecast"]["points"]), STEPS_PER_DAY, "the number of forecast points")
    return finished.cost


@case("record.python", sizes=tenfold(1000), unit="events")
def record_events(bench: Workbench, events: int) -> Measurement:
    finished = bench.python("record", events, bench.seed)
    expect_at_least(finished.json(), 1, "the number of factors of the health")
    return finished.cost


def analyze_events(analysis: str, bench: Workbench, events: int) -> Measurement:
    """Record the events in one call, and analyze them."""
    finished = bench.python("analyze", analysis, events, bench.seed)
    expect_at_least(finished.json(), 1, "the number of results")
    return finished.cost


for analysis in ("anomalies", "trend", "decompose", "insights", "health"):
    case(f"{analysis}.python", sizes=tenfold(3600), unit="events")(partial(analyze_events, analysis))
