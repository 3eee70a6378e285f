"""Measure the CPU time and the memory of raftchaos in complete scans, side by side with another version.

    python benchmarks/scan_cpu.py [CASE]... [--against PYTHON] [--rounds N]

    tutorial      the first scan of docs/tutorials/scan.md
    kinto         a flow through Kinto
    django-wiki   a flow through django-wiki

PYTHON is the interpreter of an environment in which the other version is installed. The versions take turns, so that
both meet the same conditions. Each scan has all checks, and new servers and data. The figures are medians over the
rounds. They cover all processes of raftchaos, but not the application, its servers and its flow. Memory is the peak
of the sum over those processes.
"""

from __future__ import annotations

import argparse
import json
import statistics
import sys
from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from benchmarks.report import table
from benchmarks.scan_parts.measurement import ROLES, ScanRun, run_scan
from benchmarks.scan_parts.services import flows_through_application, tutorial_shop
from tests.applications.catalog import django_wiki, kinto
from tests.applications.processes import SuiteError, scratch_processes
from tests.support.paths import REPOSITORY_ROOT

CASES = {
    "tutorial": tutorial_shop,
    "kinto": partial(flows_through_application, application=kinto.REPETITIONS),
    "django-wiki": partial(flows_through_application, application=django_wiki.APPLICATION),
}
TOTALS = ("CPU, s", "PSS, MiB", "RSS, MiB", "wall, s")
COLUMNS = ("trials", "findings", *ROLES, *TOTALS)
OUTPUT_FOLDER = REPOSITORY_ROOT / "build" / "scan-cpu-benchmark"


def figures_of(run: ScanRun) -> dict[str, float]:
    """Return the figure of one scan for each of `COLUMNS`. Raise `SuiteError` if the scan is incomplete."""
    if not run.report_file.exists():
        raise SuiteError(f"A scan has left no report. See its log in {run.report_file.parent}.")
    # The report of another version need not fit the classes of this one.
    result = json.loads(run.report_file.read_bytes())["result"]
    if reason := result.get("stoppedBy"):
        raise SuiteError(f"A scan is incomplete: {reason}. See its log in {run.report_file.parent}.")
    return {
        "trials": result["trials"],
        "findings": len(result["findings"]),
        **run.usage.cpu_seconds,
        "CPU, s": sum(run.usage.cpu_seconds.values()),
        "PSS, MiB": run.usage.peak_pss_mib,
        "RSS, MiB": run.usage.peak_rss_mib,
        "wall, s": run.wall_seconds,
    }


def measure_case(name: str, interpreters: Mapping[str, Path], rounds: int) -> dict[str, dict[str, float]]:
    """Scan a case with each version in each round, and return the median figures of each version."""
    figures: dict[str, list[dict[str, float]]] = {version: [] for version in interpreters}
    versions = list(interpreters)
    for number in range(1, rounds + 1):
        for version in versions:
            with scratch_processes("benchmark") as processes:
                output_folder = OUTPUT_FOLDER / f"{name}-{version}-{number}"
                run = run_scan(processes, CASES[name](processes), output_folder, interpreters[version])
            figures[version].append(figures_of(run))
        versions.reverse()  # Neither version always comes first.
    return {version: _medians(scans) for version, scans in figures.items()}


def _medians(scans: Sequence[Mapping[str, float]]) -> dict[str, float]:
    return {column: statistics.median(scan[column] for scan in scans) for column in COLUMNS}


def format_rows(name: str, medians: Mapping[str, Mapping[str, float]]) -> list[list[str]]:
    """Return a row of the table for each version, and one with the ratios if there are two."""
    rows = []
    for version, figures in medians.items():
        rows.append([f"{name}, {version} version", *(f"{round(figures[column], 1):g}" for column in COLUMNS)])
    if "other" in medians:
        ratios = {column: f"{medians['this'][column] / medians['other'][column]:.2f}" for column in TOTALS}
        rows.append([f"{name}, ratio", *(ratios.get(column, "") for column in COLUMNS)])
    return rows


def parse_options() -> argparse.Namespace:
    """Return the options, or exit if they are wrong."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("cases", nargs="*", metavar="CASE", help="default: all")
    parser.add_argument("--against", type=Path, metavar="PYTHON", help="also measure the raftchaos of this interpreter")
    parser.add_argument("--rounds", type=int, default=1, metavar="N", help="the scans with each version; default: 1")
    options = parser.parse_args()
    if unknown := set(options.cases) - CASES.keys():
        parser.error(f"found {', '.join(sorted(unknown))}, expected some of {', '.join(CASES)}")
    if options.rounds < 1:
        parser.error(f"found {options.rounds} rounds, expected at least 1")
    return options


def main() -> None:
    """Scan each case with each version, and print a table."""
    options = parse_options()
    interpreters = {"this": Path(sys.executable)}
    if options.against is not None:
        interpreters["other"] = options.against.absolute()
    rows = []
    for name in options.cases or CASES:
        rows += format_rows(name, measure_case(name, interpreters, options.rounds))
    print(table(("", *COLUMNS), rows))
    print(f"The reports and logs are in {OUTPUT_FOLDER}.")


if __name__ == "__main__":
    main()
