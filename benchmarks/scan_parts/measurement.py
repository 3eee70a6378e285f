"""Measure one scan from outside: the service counts its requests and starts, and the kernel its resources."""

from __future__ import annotations

import contextlib
import os
import re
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
_MIB = 2**20
_MAX_SCAN_SECONDS = 3600
_STOP_TIMEOUT_SECONDS = 120.0
"""Enough for an interrupted scan to finish its trial and to stop its service."""
_OWN_COMMAND = re.compile(r" -m raftchaos\.(.*)")
_ROLE_BY_COMMAND = {
    "cli.main scan": "scan",
    "capture.supervisor": "supervisors",
    "scan.proxies.process": "proxy",
}
_OTHER_ROLE = "other"
ROLES = (*dict.fromkeys(_ROLE_BY_COMMAND.values()), _OTHER_ROLE)
_HOME_VARIABLES = ("HOME", "XDG_CONFIG_HOME", "XDG_STATE_HOME", "XDG_RUNTIME_DIR", "TMPDIR")


class Usage(NamedTuple):
    """The resources that the processes of raftchaos have used in a scan."""

    cpu_seconds: dict[str, float]
    """The CPU time for each of `ROLES`."""
    peak_pss_mib: float
    """The peak of the sum of their proportional set sizes, in which a shared page counts only once."""
    peak_rss_mib: float
    """The peak of the sum of their resident set sizes, which does not depend on the machine's other processes."""


class _Sample(NamedTuple):
    role: str
    cpu_seconds: float
    pss_bytes: int
    rss_bytes: int


class ScanRun(NamedTuple):
    """The output and the cost of a scan that has ended."""

    report_file: Path
    usage: Usage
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
        run = run_scan(processes, prepare(processes), output_folder)
        result = _complete_result(run.report_file)
        events = Counter((processes.folder / "events.log").read_text().split())
    conditions = machine()
    figures = Figures(
        trials=result.trials,
        requests=events["http"],
        restarts=events["lifespan"] - 1,
        findings=tuple(sorted(finding.fingerprint for finding in result.findings)),
        cpu_seconds=round(sum(run.usage.cpu_seconds.values()), 1),
        load_per_core=round(conditions["load"] / conditions["cores"], 1),
    )
    return figures, run.wall_seconds


def run_scan(
    processes: ProcessGroup, invocation: Invocation, output_folder: Path, python: str | Path = sys.executable
) -> ScanRun:
    """Scan a prepared service with the raftchaos of an interpreter, and write the report and the log to a folder."""
    output_folder.mkdir(parents=True, exist_ok=True)
    report_file = output_folder / "report.json"
    report_file.unlink(missing_ok=True)
    command = [python, "-m", "raftchaos.cli.main", "scan", f"--report={report_file}"]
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
        usage = _wait_and_sample(process)
    finally:
        process.terminate()
        process.wait(_STOP_TIMEOUT_SECONDS)
    return ScanRun(report_file, usage, time.monotonic() - started_at)


def _complete_result(report_file: Path) -> ScanResult:
    try:
        report = msgspec.json.decode(report_file.read_bytes(), type=ReportWithResult)
    except (FileNotFoundError, msgspec.DecodeError) as error:
        raise SuiteError(f"The scan has left no usable report ({error}). See its log.") from error
    if report.result.stopped_by or report.verdict is Verdict.INCONCLUSIVE:
        raise SuiteError(f"The scan is incomplete: {report.result.stopped_by or report.verdict}. See its log.")
    return report.result


def _wait_and_sample(process: subprocess.Popen[bytes]) -> Usage:
    """Wait until the scan ends, and return what it and the processes of raftchaos below it have used."""
    deadline = time.monotonic() + _MAX_SCAN_SECONDS + _STOP_TIMEOUT_SECONDS
    root = psutil.Process(process.pid)
    last_samples: dict[psutil.Process, _Sample] = {}
    peak_pss_bytes = 0
    peak_rss_bytes = 0
    while process.returncode is None:
        if time.monotonic() > deadline:
            raise SuiteError(f"The scan has outlasted its limit of {_MAX_SCAN_SECONDS} s. See its log.")
        samples = _sample_own_processes(root)
        last_samples |= samples
        peak_pss_bytes = max(peak_pss_bytes, sum(sample.pss_bytes for sample in samples.values()))
        peak_rss_bytes = max(peak_rss_bytes, sum(sample.rss_bytes for sample in samples.values()))
        with contextlib.suppress(subprocess.TimeoutExpired):
            process.wait(_SAMPLE_SECONDS)
    cpu_seconds = dict.fromkeys(ROLES, 0.0)
    for sample in last_samples.values():
        cpu_seconds[sample.role] += sample.cpu_seconds
    return Usage(cpu_seconds, peak_pss_bytes / _MIB, peak_rss_bytes / _MIB)


def _sample_own_processes(root: psutil.Process) -> dict[psutil.Process, _Sample]:
    """Return a sample of each process of raftchaos. The times of its children would include the service."""
    samples = {}
    for process in (root, *root.children(recursive=True)):
        with contextlib.suppress(psutil.NoSuchProcess):
            if own_command := _OWN_COMMAND.search(" ".join(process.cmdline())):
                times = process.cpu_times()
                memory = process.memory_full_info()
                samples[process] = _Sample(_role_of(own_command[1]), times.user + times.system, memory.pss, memory.rss)
    return samples


def _role_of(command: str) -> str:
    for beginning, role in _ROLE_BY_COMMAND.items():
        if command.startswith(beginning):
            return role
    return _OTHER_ROLE
