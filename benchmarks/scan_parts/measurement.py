"""Measure one scan from outside: the service counts its requests and starts, and the kernel its resources."""

import contextlib
import os
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

import msgspec
import psutil

from benchmarks.report import machine
from benchmarks.scan_parts.figures import Figures
from benchmarks.scan_parts.services import Invocation
from raftchaos.common.system.runtime_directory import RUNTIME_DIR_VARIABLE
from raftchaos.common.verdict import Verdict
from raftchaos.scan.results.scan_result import ReportWithResult, ScanResult
from tests.applications.installation import CACHE_BYTECODE
from tests.applications.processes import START_TIMEOUT_SECONDS, ProcessGroup, SuiteError, scratch_processes

_SAMPLE_SECONDS = 0.2
"""The resolution of the times. More samples would take noticeable CPU time from the scan."""
_MAX_SCAN_SECONDS = 3600
_STOP_TIMEOUT_SECONDS = 120.0
"""Enough for an interrupted scan to finish its trial and to stop its service."""
_OWN_COMMAND = " -m raftchaos."
_HOME_VARIABLES = ("HOME", "XDG_CONFIG_HOME", "XDG_STATE_HOME", "XDG_RUNTIME_DIR", "TMPDIR")


class _ScanRun(NamedTuple):
    """The output and the cost of a scan that has ended."""

    report_file: Path
    cpu_seconds: float
    """The CPU time of all processes of raftchaos."""
    wall_seconds: float


def measure_scan(prepare: Callable[[ProcessGroup], Invocation], output_folder: Path) -> tuple[Figures, float]:
    """Scan a service in a new folder, and return the figures and the wall time in seconds.

    Args:
        prepare: Starts the servers. Its time does not count, but the start of the service does.
        output_folder: Receives the scan's report and its output.

    Raises:
        SuiteError: The service could not be prepared, or the scan is incomplete.
    """
    with scratch_processes("benchmark") as processes:
        run = _run_scan(processes, prepare(processes), output_folder)
        result = _complete_result(run.report_file)
        events = Counter((processes.folder / "events.log").read_text().split())
    conditions = machine()
    figures = Figures(
        trials=result.trials,
        requests=events["http"],
        restarts=events["lifespan"] - 1,
        findings=tuple(sorted(finding.fingerprint for finding in result.findings)),
        cpu_seconds=round(run.cpu_seconds, 1),
        load_per_core=round(conditions["load"] / conditions["cores"], 1),
    )
    return figures, run.wall_seconds


def _run_scan(processes: ProcessGroup, invocation: Invocation, output_folder: Path) -> _ScanRun:
    """Scan a prepared service, and write the report and the log to a folder."""
    output_folder.mkdir(parents=True, exist_ok=True)
    report_file = output_folder / "report.json"
    report_file.unlink(missing_ok=True)
    command = [sys.executable, "-m", "raftchaos.cli.main", "scan", f"--report={report_file}"]
    command += [f"--start-timeout={START_TIMEOUT_SECONDS:g}s", f"--max-duration={_MAX_SCAN_SECONDS}s"]
    # The user's settings and home folder must not affect the scan.
    environment = {name: value for name, value in os.environ.items() if not name.startswith("RAFTCHAOS_")}
    environment |= dict.fromkeys(_HOME_VARIABLES, str(processes.folder))
    environment[RUNTIME_DIR_VARIABLE] = str(processes.folder / "run")
    environment |= {**invocation.environment, **CACHE_BYTECODE}
    started_at = time.monotonic()
    with (output_folder / "scan.log").open("w") as log:
        process = subprocess.Popen(
            [*command, *invocation.arguments],
            cwd=processes.folder,
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            start_new_session=True,
        )
    processes.callback(process.kill)
    try:
        cpu_seconds = _wait_and_sample(process)
    finally:
        process.terminate()
        process.wait(_STOP_TIMEOUT_SECONDS)
    return _ScanRun(report_file, cpu_seconds, time.monotonic() - started_at)


def _complete_result(report_file: Path) -> ScanResult:
    try:
        report = msgspec.json.decode(report_file.read_bytes(), type=ReportWithResult)
    except (FileNotFoundError, msgspec.DecodeError) as error:
        raise SuiteError(f"The scan has left no usable report ({error}). See its log.") from error
    if report.result.stopped_by or report.verdict is Verdict.INCONCLUSIVE:
        raise SuiteError(f"The scan is incomplete: {report.result.stopped_by or report.verdict}. See its log.")
    return report.result


def _wait_and_sample(process: subprocess.Popen[bytes]) -> float:
    """Wait until the scan ends, and return the CPU seconds of the processes of raftchaos."""
    deadline = time.monotonic() + _MAX_SCAN_SECONDS + _STOP_TIMEOUT_SECONDS
    root = psutil.Process(process.pid)
    cpu_seconds: dict[psutil.Process, float] = {}
    while process.returncode is None:
        if time.monotonic() > deadline:
            raise SuiteError(f"The scan has outlasted its limit of {_MAX_SCAN_SECONDS} s. See its log.")
        cpu_seconds |= _sample_own_processes(root)
        with contextlib.suppress(subprocess.TimeoutExpired):
            process.wait(_SAMPLE_SECONDS)
    return sum(cpu_seconds.values())


def _sample_own_processes(root: psutil.Process) -> dict[psutil.Process, float]:
    """Return the CPU seconds of each process of raftchaos. The times of its children would include the service."""
    samples = {}
    for process in (root, *root.children(recursive=True)):
        with contextlib.suppress(psutil.NoSuchProcess):
            if _OWN_COMMAND in " ".join(process.cmdline()):
                times = process.cpu_times()
                samples[process] = times.user + times.system
    return samples
