"""Measure the duration of scans.

    python benchmarks/scan.py [--rounds 3] [--only WORDS]...
    python benchmarks/scan.py --prefect 503952c2 [--rounds 3]
    python benchmarks/scan.py --locations [--rounds 3]

The services are the sample shops of the tests, and all settings are the defaults. A duration is that of a whole
command, including the start of the service, with a peer that is already running.

`--prefect` instead scans 30 operations of Prefect with an earlier commit, then with the working tree and the checks
that both have, then with all checks. It also replays the first finding. A round takes about seven minutes.

`--locations` instead scans the weak shops with and without source locations, in turns.
"""

from __future__ import annotations

import argparse
import sys
import tempfile
import time
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from benchmarks.memory import REPOSITORY, check_out
from benchmarks.prefect_scan import choose_operations, scan_prefect
from benchmarks.report import cell, machine, show, spread, table
from raftchaos.common.subprocesses.ports import free_port
from tests.support.services.sample_shops.catalog import SHOPS
from tests.support.services.sample_shops.deployment import running_dependencies, shop_command
from tests.support.services.sample_shops.scans import run_scan, running_peer

EARLIEST_CHECKS = (
    "timeout",
    "recovery",
    "duplicate_write",
    "swallowed_error",
    "wrong_status",
    "retry_storm",
    "isolation",
    "latency_amplification",
)


@dataclass(frozen=True)
class Case:
    """Requests of one sample shop."""

    language: str
    repaired: bool
    requests: tuple[str, ...]


FIVE_REQUESTS = ("GET /health", "GET /cart", "GET /account", "GET /catalog", "POST /checkout")
CASES = {
    # The scan has to wait for its whole timeout here.
    "1 request, 1 dependency, no timeout": Case("python", False, ("GET /cart",)),
    "1 request, 2 dependencies, repaired": Case("node", True, ("GET /product",)),
    "5 requests, 3 dependencies, weak": Case("python", False, FIVE_REQUESTS),
    "5 requests, 3 dependencies, repaired": Case("python", True, FIVE_REQUESTS),
}


def measure_scan(case: Case, folder: Path, ports: Mapping[str, int]) -> dict[str, float]:
    """Scan the requests of a case, and return the figures."""
    shop = shop_command(case.language, ports, repaired=case.repaired)
    options = ["--allow-writes", *shop.url_options(case.requests)]
    with running_peer(folder) as peer:
        started_at = time.monotonic()
        result = run_scan(peer, *options, "--", *shop.arguments, timeout_seconds=None)
        seconds = time.monotonic() - started_at
    return {"scan_s": round(seconds, 1), "trials": result.trials, "findings": len(result.findings)}


def measure(case: Case) -> dict[str, float]:
    """Measure one round of a case, with new dependencies."""
    with tempfile.TemporaryDirectory() as folder, running_dependencies(Path(folder)) as ports:
        return measure_scan(case, Path(folder), ports)


def measure_prefect(earlier_source: Path, port: int, operations: list[str]) -> dict[str, float]:
    """Measure one round. The durations do not include the first start of the service."""
    earlier = scan_prefect(earlier_source, port, operations)
    current = scan_prefect(REPOSITORY, port, [*operations, *(f"--check={name}" for name in EARLIEST_CHECKS)])
    full = scan_prefect(REPOSITORY, port, operations)
    replays = {finding["fingerprint"]: finding["replay"] for finding in current["findings"]}
    expected = [finding["fingerprint"] for finding in earlier["findings"]]
    if not expected or not replays.keys() >= set(expected) or earlier["stoppedBy"] or current["stoppedBy"]:
        raise SystemExit(f"Expected two complete scans with the same findings, found {expected} and {list(replays)}.")
    replay = scan_prefect(REPOSITORY, port, [*operations, f"--replay={replays[expected[0]]}"])
    if not replay["findings"]:
        raise SystemExit(f"The replay did not reproduce {expected[0]}.")
    return {
        "earlier_s": round(earlier["durationSeconds"], 1),
        "earlier_trials": earlier["trials"],
        "scan_s": round(current["durationSeconds"], 1),
        "trials": current["trials"],
        "all_checks_s": round(full["durationSeconds"], 1),
        "replay_s": round(replay["durationSeconds"], 1),
        "scan_to_earlier": round(current["durationSeconds"] / earlier["durationSeconds"], 2),
        "replay_to_all_checks": round(replay["durationSeconds"] / full["durationSeconds"], 2),
    }


def compare_on_prefect(commit: str, rounds: int) -> None:
    """Compare the working tree with a commit, and print a table."""
    port = free_port()
    operations = choose_operations(port)
    with tempfile.TemporaryDirectory() as folder:
        Path(folder).chmod(0o755)  # Sandboxed processes must be able to read the source.
        source = check_out(commit, Path(folder, "source"))
        figures = spread([measure_prefect(source, port, operations) for _ in range(rounds)])
    rows = [(name, cell(figure)) for name, figure in figures.items()]
    show({"machine": machine(), "prefect": figures}, table(("", f"beside {commit}"), rows))


def measure_locating(language: str) -> dict[str, float]:
    """Measure one round, and exit unless both scans have the same findings."""
    seconds = []
    fingerprints = []
    with (
        tempfile.TemporaryDirectory() as folder,
        running_dependencies(Path(folder)) as ports,
        running_peer(Path(folder)) as peer,
    ):
        for options in (["--no-locations"], []):
            shop = shop_command(language, ports, repaired=False)
            started_at = time.monotonic()
            result = run_scan(peer, *options, *shop.url_options(SHOPS[language].requests), "--", *shop.arguments)
            seconds.append(time.monotonic() - started_at)
            fingerprints.append({finding.fingerprint for finding in result.findings})
    if difference := fingerprints[0] ^ fingerprints[1]:
        raise SystemExit(f"Expected the same findings in both scans, but only one has {sorted(difference)}.")
    return {
        "without_s": round(seconds[0], 1),
        "with_s": round(seconds[1], 1),
        "ratio": round(seconds[1] / seconds[0], 2),
    }


def compare_locating(rounds: int) -> None:
    """Measure the cost of source locations in each runtime, and print a table."""
    results = {name: spread([measure_locating(name) for _ in range(rounds)]) for name in ("python", "node", "java")}
    rows = [(name, *map(cell, figures.values())) for name, figures in results.items()]
    show({"machine": machine(), "locations": results}, table(("", *results["python"]), rows))


def main() -> None:
    """Measure the cases, and print a table."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--only", action="append", default=[], help="measure only what has these words in its name")
    parser.add_argument("--prefect", metavar="COMMIT", help="compare with this commit on Prefect")
    parser.add_argument("--locations", action="store_true", help="measure the cost of source locations")
    options = parser.parse_args()
    if options.locations:
        compare_locating(options.rounds)
        return
    if options.prefect:
        compare_on_prefect(options.prefect, options.rounds)
        return
    results = {
        name: spread([measure(case) for _ in range(options.rounds)])
        for name, case in CASES.items()
        if not options.only or any(words in name for words in options.only)
    }
    columns = ("scan_s", "trials", "findings")
    rows = [(name, *(cell(figures[column]) for column in columns)) for name, figures in results.items()]
    show({"machine": machine(), "cases": results}, table(("", *columns), rows))


if __name__ == "__main__":
    main()
