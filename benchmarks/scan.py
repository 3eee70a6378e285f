"""Compare the counts and the CPU time of scans with the figures in scan_parts/figures.json.

    python benchmarks/scan.py [ROW]... [--update]

    small   an API of 5 endpoints
    flow    a flow of four requests to that API
    wide    an API of 40 endpoints, with six planted weaknesses; store its figures with --update before you compare

Each row is one scan with all checks, and with new servers and data. The exit code is 1 if a scan is incomplete, if its
findings differ, or if a figure has grown by more than its tolerance. The wall time is only shown, because it depends
too much on the machine's load. CPU times are comparable only on similar machines, so on another one, run --update
before you make your change.
"""

import argparse
import sys
from functools import partial
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from benchmarks.report import table
from benchmarks.scan_parts import services
from benchmarks.scan_parts.figures import Figures, load_figures, regressions, store_figures
from benchmarks.scan_parts.measurement import measure_scan
from tests.applications.processes import SuiteError
from tests.support.paths import REPOSITORY_ROOT

ROWS = {
    "small": partial(services.requests_to_api, resources=1),
    "flow": services.flow_through_api,
    "wide": partial(services.requests_to_api, resources=8),
}
OUTPUT_FOLDER = REPOSITORY_ROOT / "build" / "scan-benchmark"


def format_row(label: str, figures: Figures, wall_seconds: str = "") -> list[object]:
    """Return the cells of the table for one scan."""
    counts = (figures.trials, figures.requests, figures.restarts, len(figures.findings))
    return [label, *counts, figures.cpu_seconds, wall_seconds, figures.load_per_core]


def parse_options() -> argparse.Namespace:
    """Return the options, or exit if they are wrong."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("rows", nargs="*", metavar="ROW", help="default: those with stored figures")
    parser.add_argument("--update", action="store_true", help="store the measured figures")
    options = parser.parse_args()
    if unknown := set(options.rows) - ROWS.keys():
        parser.error(f"found {', '.join(sorted(unknown))}, expected some of {', '.join(ROWS)}")
    return options


def main() -> int:
    """Measure the rows, print a table, and return the exit code."""
    options = parse_options()
    stored = load_figures()
    rows = []
    problems = []
    for name in options.rows or stored:
        try:
            figures, wall_seconds = measure_scan(ROWS[name], OUTPUT_FOLDER / name)
        except SuiteError as error:
            problems.append(f"{name}: {error}")
            continue
        rows.append(format_row(name, figures, f"{wall_seconds:.0f}"))
        if name in stored:
            rows.append(format_row("  stored", stored[name]))
        if options.update:
            store_figures(load_figures() | {name: figures})
        elif name in stored:
            problems += [f"{name}: {regression}" for regression in regressions(figures, stored[name])]
        else:
            problems.append(f"{name}: No figures are stored. Run it with --update.")
    head = ("", "trials", "requests", "restarts", "findings", "CPU, s", "wall, s", "load per core")
    print(table(head, rows), *problems, f"The reports and logs are in {OUTPUT_FOLDER}.", sep="\n")
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
