"""Measure the speed of scans, in turns with the baseline, commit 33800566.

    python benchmarks/scan.py [ROW]... [--rounds 3] [--sweep FOLDER]

    confirm     the time from pretix's readiness to the finding in `confirm`, against a whole run of sweep.py
    mark-paid   all trials of pretix's `mark_paid`, with the baseline's checks; the baseline runs only once
    wide        our own CPU time and the wall time for the wide API, with the baseline's checks
    shards      the slowest of four shards of that scan, each run alone, against the baseline's whole scan
    demo        the scan of each commit's demo, with all of its checks
    growth      the time for each endpoint of an API that is five times as wide, with all checks

sweep.py is a script that only fails each commit of one request. It is not a part of this repository.

Each run gets new servers and data. A wall time is that of the whole command, which starts a temporary peer and the
service. All rows together take hours, and need a quiet machine. The exit code is 1 if a target is missed, a run is
incomplete, or a finding is lost.
"""

from __future__ import annotations

import argparse
import math
import re
import statistics
import subprocess
import sys
import tempfile
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import NamedTuple

import msgspec

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from benchmarks.memory import REPOSITORY, check_out
from benchmarks.report import cell, machine, show, table
from benchmarks.scan_parts import services
from benchmarks.scan_parts.timing import Preparation, Timing, time_run
from raftchaos.experiments.results.scan_report import Severity
from raftchaos.scan.results.scan_result import severity_rank
from tests.applications.flows.pretix_payment import ORDERS
from tests.applications.processes import START_TIMEOUT_SECONDS, SuiteError

BASELINE = "33800566"
MERGED_CHECKS = {"lost_guard": "partial_write", "dropped_write": "swallowed_error"}
"""The checks of the baseline that have since become a part of another."""
WORKER_CHECKS = {"duplicate_jobs", "unfinished_jobs", "worker_exit", "worker_stall", "worker_subscription"}
"""The checks of the baseline that a scan of requests does not have."""
PLANTED_CHECKS = {"cache_fallback", "duplicate_write", "empty_result", "swallowed_error", "timeout", "wrong_status"}
"""The checks that must find the planted weaknesses of the wide API."""
FALSE_FINDINGS = {"duplicate_write:redis:PUBLISH"}
"""The findings of the baseline that `docs/explanations/applications.md` lists as false."""
RENAMED_CAUSES = {"redis:pay": f"redis:POST {ORDERS}*/mark_paid/"}
"""The baseline names a whole sequence where a scan now names its step."""
SHARDS = 4
GROWTH_FACTOR = 5
RAFTCHAOS = ("-m", "raftchaos.cli.main")
CONFIRM_FINDING = re.compile(r"A retry does not finish the work:\s+POST\s+\S*/confirm/\s+\(high\)")
"""The order that stays pending. A lost job has the same title, but a lower severity."""
SWEEP_FINDING = "again -> 400, PART"
"""What sweep.py prints if a part of the writes is stored, and the retry is refused."""
COMMAND_TIMEOUT_SECONDS = 300


class Finding(msgspec.Struct):
    """The part of a finding that both commits report."""

    fingerprint: str
    severity: Severity


class Result(msgspec.Struct, rename="camel"):
    """The part of a scan's result that both commits report."""

    findings: tuple[Finding, ...] = ()
    trials: int = 0
    stopped_by: str | None = None


class Report(msgspec.Struct):
    """The part of a JSON report that both commits write."""

    verdict: str
    result: Result

    @property
    def severity_ranks(self) -> dict[str, int]:
        """The rank of each finding's severity, by its fingerprint with today's names."""
        ranks = {}
        for finding in self.result.findings:
            check, _, cause = finding.fingerprint.partition(":")
            ranks[f"{MERGED_CHECKS.get(check, check)}:{RENAMED_CAUSES.get(cause, cause)}"] = severity_rank(
                finding.severity
            )
        return ranks

    def lost_since(self, earlier: Report) -> list[str]:
        """Return the fingerprints of the earlier true findings that are now absent or less severe."""
        true_ranks = {key: rank for key, rank in earlier.severity_ranks.items() if key not in FALSE_FINDINGS}
        return [key for key, rank in true_ranks.items() if self.severity_ranks.get(key, math.inf) > rank]


class Run(NamedTuple):
    """A finished scan."""

    timing: Timing
    report: Report


class Pair(NamedTuple):
    """A figure of one round, and the figure with which it is compared."""

    label: str
    seconds: float
    reference_seconds: float
    max_ratio: float


class Benchmark:
    """The rows of the benchmark. Each public method measures one round of a row."""

    def __init__(self, options: argparse.Namespace, baseline_source: Path) -> None:
        self._options = options
        self._baseline_source = baseline_source
        self._baseline_runs: dict[str, Run] = {}
        modules = (baseline_source / "raftchaos/scan/checks").glob("[a-z]*.py")
        checks = {MERGED_CHECKS.get(file.stem, file.stem) for file in modules} - WORKER_CHECKS
        self._baseline_checks = [f"--check={name}" for name in sorted(checks)]
        self._wide_api = partial(services.wide_api, endpoints=options.endpoints)
        self.problems: list[str] = []

    def confirm(self, round_number: int) -> list[Pair]:
        """Compare the time until the scan prints its finding with the time of sweep.py."""
        name = f"sweep-{round_number}"
        log_file = self._file(name, "log")
        sweep = time_run(
            REPOSITORY, [], partial(services.pretix_sweep, script=self._options.sweep / "sweep.py"), log_file
        )
        print(f"{name}: {sweep.seconds_since_ready:.1f} s from readiness", flush=True)
        if sweep.exit_code != 0 or SWEEP_FINDING not in log_file.read_text():
            raise SuiteError(f"sweep.py has not shown the weakness. See {log_file}.")
        name = f"confirm-{round_number}"
        log_file = self._file(name, "log")
        scan = time_run(REPOSITORY, self._scan_arguments(name), services.pretix_confirm, log_file, CONFIRM_FINDING)
        print(f"{name}: {scan.seconds_since_ready:.1f} s from readiness", flush=True)
        if not CONFIRM_FINDING.search(log_file.read_text()):
            raise SuiteError(f"The scan has not printed the finding. See {log_file}.")
        return [Pair("confirm, to the finding", scan.seconds_since_ready, sweep.seconds_since_ready, max_ratio=4)]

    def mark_paid(self, round_number: int) -> list[Pair]:
        """Compare whole scans of pretix's sequence."""
        baseline = self._scan_baseline("mark-paid", services.pretix_mark_paid)
        run = self._scan(f"mark-paid-{round_number}", services.pretix_mark_paid, self._baseline_checks, baseline)
        return [Pair("mark_paid", run.timing.wall_seconds, baseline.timing.wall_seconds, max_ratio=0.4)]

    def wide(self, round_number: int) -> list[Pair]:
        """Compare whole scans of the wide API."""
        name = self._wide_name(round_number)
        baseline = self._scan_baseline(name, self._wide_api)
        run = self._scan(name, self._wide_api, self._baseline_checks, baseline)
        return [
            Pair("wide API, own CPU", run.timing.own_cpu_seconds, baseline.timing.own_cpu_seconds, max_ratio=0.65),
            Pair("wide API, wall", run.timing.wall_seconds, baseline.timing.wall_seconds, max_ratio=0.8),
        ]

    def shards(self, round_number: int) -> list[Pair]:
        """Compare the slowest shard with the baseline's whole scan, and check the merged report."""
        baseline = self._scan_baseline(self._wide_name(round_number), self._wide_api)
        names = [f"shard{number}-{round_number}" for number in range(1, SHARDS + 1)]
        runs = [
            self._scan(name, self._wide_api, [*self._baseline_checks, f"--shard={number}/{SHARDS}"])
            for number, name in enumerate(names, start=1)
        ]
        merged_name = f"merged-{round_number}"
        merge = [sys.executable, *RAFTCHAOS, "merge", *(self._file(name, "json") for name in names), "--output=json"]
        with self._file(merged_name, "json").open("w") as output, self._file(merged_name, "log").open("w") as log:
            subprocess.run(merge, cwd=REPOSITORY, stdout=output, stderr=log, timeout=COMMAND_TIMEOUT_SECONDS)
        self._check_report(merged_name, self._read_report(merged_name), baseline)
        slowest_seconds = max(run.timing.wall_seconds for run in runs)
        return [Pair("slowest shard", slowest_seconds, baseline.timing.wall_seconds, max_ratio=0.45)]

    def demo(self, round_number: int) -> list[Pair]:
        """Compare the scans that the demos of both commits make."""
        name = f"demo-{round_number}"
        earlier = partial(services.demo, source=self._baseline_source, module="raftchaos.demo.shop", path="/orders")
        current = partial(
            services.demo, source=REPOSITORY, module="raftchaos.cli.demo.shop", path="/orders?cart=${unique}"
        )
        baseline = self._scan_baseline(name, earlier)
        run = self._scan(name, current, baseline=baseline)
        return [Pair("demo", run.timing.wall_seconds, baseline.timing.wall_seconds, max_ratio=1.2)]

    def growth(self, round_number: int) -> list[Pair]:
        """Compare the working tree's time for each endpoint at two sizes of the wide API."""

        def seconds_per_endpoint(endpoints: int) -> float:
            run = self._scan(f"growth{endpoints}-{round_number}", partial(services.wide_api, endpoints=endpoints))
            if missed := PLANTED_CHECKS - {key.partition(":")[0] for key in run.report.severity_ranks}:
                note_problem(self.problems, f"{endpoints} endpoints have no finding of {', '.join(sorted(missed))}.")
            return run.timing.wall_seconds / endpoints

        reference_seconds = seconds_per_endpoint(self._options.endpoints)
        endpoints = GROWTH_FACTOR * self._options.endpoints
        return [
            Pair(f"each of {endpoints} endpoints", seconds_per_endpoint(endpoints), reference_seconds, max_ratio=1.2)
        ]

    def _scan(self, name: str, prepare: Preparation, options: Sequence[str] = (), baseline: Run | None = None) -> Run:
        self._file(name, "json").unlink(missing_ok=True)
        timing = time_run(REPOSITORY, [*self._scan_arguments(name), *options], prepare, self._file(name, "log"))
        return self._finish_run(name, timing, baseline)

    def _scan_baseline(self, name: str, prepare: Preparation) -> Run:
        """Scan with the baseline, unless it already has a run of this name."""
        name = f"{BASELINE}-{name}"
        if name not in self._baseline_runs:
            timing_file = self._file(name, "timing")
            if self._options.reuse_baseline and timing_file.exists():
                timing = msgspec.json.decode(timing_file.read_bytes(), type=Timing)
            else:
                timing_file.unlink(missing_ok=True)
                self._file(name, "json").unlink(missing_ok=True)
                timing = time_run(self._baseline_source, self._scan_arguments(name), prepare, self._file(name, "log"))
            self._baseline_runs[name] = self._finish_run(name, timing, None)
            timing_file.write_bytes(msgspec.json.encode(timing))
        return self._baseline_runs[name]

    def _scan_arguments(self, name: str) -> list[str]:
        limits = [f"--start-timeout={START_TIMEOUT_SECONDS:g}s", f"--max-duration={self._options.max_duration}"]
        return [*RAFTCHAOS, "scan", *limits, f"--report={self._file(name, 'json')}"]

    def _finish_run(self, name: str, timing: Timing, baseline: Run | None) -> Run:
        """Print the figures of a scan, and check its report."""
        report = self._read_report(name)
        print(
            f"{name}: {timing.wall_seconds:.1f} s, own CPU {timing.own_cpu_seconds:.1f} s, "
            f"{report.result.trials} trials, {len(report.result.findings)} findings, load {machine()['load']}",
            flush=True,
        )
        self._check_report(name, report, baseline)
        return Run(timing, report)

    def _read_report(self, name: str) -> Report:
        try:
            return msgspec.json.decode(self._file(name, "json").read_bytes(), type=Report)
        except (FileNotFoundError, msgspec.DecodeError) as error:
            raise SuiteError(f"{name} has no usable report ({error}). See {self._file(name, 'log')}.") from error

    def _check_report(self, name: str, report: Report, baseline: Run | None) -> None:
        if report.result.stopped_by or report.verdict == "inconclusive":
            note_problem(self.problems, f"{name} is incomplete: {report.result.stopped_by or report.verdict}.")
        if baseline and (lost := report.lost_since(baseline.report)):
            note_problem(self.problems, f"{name} has lost these findings: {', '.join(sorted(lost))}.")

    def _wide_name(self, round_number: int) -> str:
        return f"wide{self._options.endpoints}-{round_number}"

    def _file(self, name: str, extension: str) -> Path:
        return self._options.output.resolve() / f"{name}.{extension}"


ROWS: dict[str, Callable[[Benchmark, int], list[Pair]]] = {
    "confirm": Benchmark.confirm,
    "mark-paid": Benchmark.mark_paid,
    "wide": Benchmark.wide,
    "shards": Benchmark.shards,
    "demo": Benchmark.demo,
    "growth": Benchmark.growth,
}


def note_problem(problems: list[str], message: str) -> None:
    """Print a problem at once, and keep it for the summary."""
    print(f"  {message}", flush=True)
    problems.append(message)


def ratio_of_medians(pairs: Sequence[Pair]) -> float:
    """Return the median of a figure, divided by that of its reference."""
    reference_seconds = statistics.median(pair.reference_seconds for pair in pairs)
    return statistics.median(pair.seconds for pair in pairs) / reference_seconds


def format_row(pairs: Sequence[Pair]) -> list[str]:
    """Return the cells of the table for the rounds of one figure."""
    columns = ([pair.seconds for pair in pairs], [pair.reference_seconds for pair in pairs])
    cells = [cell([round(select(seconds), 2) for select in (min, statistics.median, max)]) for seconds in columns]
    return [pairs[0].label, *cells, f"{ratio_of_medians(pairs):.2f}", f"{pairs[0].max_ratio:g}"]


def parse_options() -> argparse.Namespace:
    """Return the options, or exit if they are wrong."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("rows", nargs="*", metavar="ROW", help="default: all, but `confirm` only with --sweep")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--sweep", type=Path, metavar="FOLDER", help="the folder that contains sweep.py")
    parser.add_argument("--endpoints", type=int, default=40, help="the size of the wide API; default: 40")
    parser.add_argument("--max-duration", default="3h", metavar="TIME", help="the limit of each scan; default: 3h")
    parser.add_argument("--output", type=Path, default="build/scan-benchmark", help="the folder for reports and logs")
    parser.add_argument("--reuse-baseline", action="store_true", help="keep the baseline's runs in that folder")
    options = parser.parse_args()
    options.rows = options.rows or [row for row in ROWS if options.sweep or row != "confirm"]
    if unknown := set(options.rows) - ROWS.keys():
        parser.error(f"found {', '.join(sorted(unknown))}, expected some of {', '.join(ROWS)}")
    if "confirm" in options.rows and not (options.sweep and (options.sweep / "sweep.py").exists()):
        parser.error("the row `confirm` needs --sweep with a folder that contains sweep.py")
    return options


def main() -> int:
    """Measure the rows, print a table, and return the exit code."""
    options = parse_options()
    options.output.mkdir(parents=True, exist_ok=True)
    figures: dict[str, list[Pair]] = {}
    with tempfile.TemporaryDirectory() as folder:
        Path(folder).chmod(0o755)  # Sandboxed processes must be able to read the source.
        baseline_source = check_out(BASELINE, Path(folder, "source"))
        for source in (baseline_source, REPOSITORY):
            compile_all = [sys.executable, "-m", "compileall", "-q", "raftchaos", "cli"]
            subprocess.run(compile_all, cwd=source, check=True, timeout=COMMAND_TIMEOUT_SECONDS)
        benchmark = Benchmark(options, baseline_source)
        for round_number in range(1, options.rounds + 1):
            for row in options.rows:
                try:
                    for pair in ROWS[row](benchmark, round_number):
                        figures.setdefault(pair.label, []).append(pair)
                except (SuiteError, subprocess.TimeoutExpired) as error:
                    note_problem(benchmark.problems, f"Round {round_number} of {row} has failed: {error}")
    text = table(("", "seconds", "reference", "ratio", "target"), map(format_row, figures.values()))
    result = {"machine": machine(), "figures": figures, "problems": benchmark.problems}
    show(result, "\n".join(["", text, *benchmark.problems]))
    meets_targets = all(ratio_of_medians(pairs) <= pairs[0].max_ratio for pairs in figures.values())
    return 0 if meets_targets and not benchmark.problems else 1


if __name__ == "__main__":
    sys.exit(main())
