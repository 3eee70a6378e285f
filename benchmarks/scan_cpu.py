"""Measure the CPU time of raftchaos in complete scans of real applications, side by side with another version.

    python benchmarks/scan_cpu.py [APPLICATION]... [--against PYTHON]

PYTHON is the interpreter of an environment in which the other version is installed. Each scan has all checks, and new
servers and data. The times leave out the application, its servers and its flow.
"""

from __future__ import annotations

import argparse
import json
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from benchmarks.report import table
from benchmarks.scan_parts.measurement import ROLES, ScanRun, run_scan
from benchmarks.scan_parts.services import flows_through_application
from tests.applications.catalog import django_wiki, kinto
from tests.applications.processes import SuiteError, scratch_processes
from tests.support.paths import REPOSITORY_ROOT

APPLICATIONS = {"kinto": kinto.REPETITIONS, "django-wiki": django_wiki.APPLICATION}
OUTPUT_FOLDER = REPOSITORY_ROOT / "build" / "scan-cpu-benchmark"


def format_row(label: str, run: ScanRun) -> list[object]:
    """Return the cells of the table for one scan. Raise `SuiteError` if the scan is incomplete."""
    if not run.report_file.exists():
        raise SuiteError(f"The scan of {label} has left no report. See its log in {run.report_file.parent}.")
    # The report of another version need not fit the classes of this one.
    result = json.loads(run.report_file.read_bytes())["result"]
    if reason := result.get("stoppedBy"):
        raise SuiteError(f"The scan of {label} is incomplete: {reason}. See its log in {run.report_file.parent}.")
    seconds = [*run.cpu_seconds.values(), sum(run.cpu_seconds.values()), run.wall_seconds]
    return [label, result["trials"], len(result["findings"]), *(f"{value:.1f}" for value in seconds)]


def parse_options() -> argparse.Namespace:
    """Return the options, or exit if they are wrong."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("applications", nargs="*", metavar="APPLICATION", help=f"default: {', '.join(APPLICATIONS)}")
    parser.add_argument("--against", type=Path, metavar="PYTHON", help="also measure the raftchaos of this interpreter")
    options = parser.parse_args()
    if unknown := set(options.applications) - APPLICATIONS.keys():
        parser.error(f"found {', '.join(sorted(unknown))}, expected some of {', '.join(APPLICATIONS)}")
    return options


def main() -> None:
    """Scan each application with each version, and print a table."""
    options = parse_options()
    interpreters = {"this": Path(sys.executable)}
    if options.against is not None:
        interpreters["other"] = options.against.absolute()
    rows = []
    for name in options.applications or APPLICATIONS:
        for version, python in interpreters.items():
            with scratch_processes("benchmark") as processes:
                invocation = flows_through_application(processes, APPLICATIONS[name])
                run = run_scan(processes, invocation, OUTPUT_FOLDER / f"{name}-{version}", python)
            rows.append(format_row(f"{name}, {version} version", run))
    print(table(("", "trials", "findings", *ROLES, "CPU, s", "wall, s"), rows))
    print(f"The reports and logs are in {OUTPUT_FOLDER}.")


if __name__ == "__main__":
    main()
