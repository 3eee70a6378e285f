"""Time each feature of raftchaos through each interface, beside the tools that do the same job.

Each case runs with a usual input and with ten times that, and reports wall time, CPU time and memory. The run has
network and process namespaces of its own, so it neither sees nor affects the rest of the machine. Run it as root, on an
otherwise idle machine. The exit code is 1 if a case failed, or if its cost grew more than twelvefold.
"""

import argparse
import contextlib
import datetime
import os
import re
import resource
import secrets
import shlex
import signal
import subprocess
import sys
from pathlib import Path

import msgspec
import psutil

from benchmarks.suite import presentation
from benchmarks.suite.registry import Case, select_cases
from benchmarks.suite.results import OTHER, THIS, Run
from benchmarks.suite.runner import run_cases
from benchmarks.suite.workbench import THIS_INSTALLATION, Installation, Workbench
from tests.support.paths import REPOSITORY_ROOT
from tests.support.requirements import MissingProgram, find_program

_ISOLATED_VARIABLE = "BENCHMARK_IS_ISOLATED"


def parse_options() -> tuple[argparse.Namespace, list[Case]]:
    """Return the options and the selected cases, or exit if they are wrong."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks", description=__doc__)
    parser.add_argument("cases", nargs="*", metavar="CASE", help="such as detect, tasks.api or '*.cli'; default: all")
    parser.add_argument("--list", action="store_true", help="only list the cases")
    parser.add_argument("--seed", type=int, default=secrets.randbelow(10**6), help="of the inputs; default: a new one")
    parser.add_argument("--against", type=Path, metavar="VENV", help="also measure the raftchaos in this environment")
    parser.add_argument("--json", type=Path, metavar="FILE", help="for the results; default: build/bench/SEED.json")
    parser.add_argument("--page", type=Path, metavar="FILE", help="write the main figures into this Markdown page")
    parser.add_argument("--load", type=Path, metavar="FILE", help="measure nothing, and use the results in this file")
    options = parser.parse_args()
    if options.against is not None and not Installation(options.against).raftchaos.exists():
        parser.error(f"{options.against} has no bin/raftchaos")
    try:
        if options.page is not None:
            presentation.check_page(options.page.read_text())
        return options, select_cases(options.cases)
    except (LookupError, ValueError, OSError) as error:
        parser.error(str(error))


def isolate(cases: list[Case]) -> None:
    """Start this program again in new namespaces, whose processes all end with it, unless that has happened."""
    if _ISOLATED_VARIABLE in os.environ:
        subprocess.run([find_program("ip"), "link", "set", "lo", "up"], check=True)
        return
    if os.geteuid() != 0:
        sys.exit("The benchmarks need root, to create their namespaces.")
    for install in filter(None, (case.install for case in cases)):
        with contextlib.suppress(MissingProgram):  # The case itself reports that.
            install()
    unshare = [find_program("unshare"), "--net", "--pid", "--mount-proc", "--kill-child"]
    init = ["sh", "-c", '"$@"; exit', "sh"]  # The first process of a namespace has to reap its orphans.
    command = [*unshare, *init, sys.executable, *sys.orig_argv[1:]]
    os.execve(command[0], command, os.environ | {_ISOLATED_VARIABLE: "1"})


def describe_hardware() -> str:
    """Return the number and the model of the cores, and the size of the memory."""
    model = re.search(r"^model name\s*: (.*)", Path("/proc/cpuinfo").read_text(), re.MULTILINE)
    processor = model[1] if model else os.uname().machine
    return f"{os.process_cpu_count()} cores ({processor}) and {psutil.virtual_memory().total / 2**30:.0f} GiB"


def version_of(installation: Installation) -> str:
    """Return the version that an installation reports."""
    with Workbench(installation, seed=0) as bench:
        return bench.raftchaos("--version").output.split()[-1]


def measure(options: argparse.Namespace, cases: list[Case]) -> Run:
    """Run the cases. Print and store each result at once, so that an interrupted run loses nothing."""
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # Both signals let the workbenches clean up.
    _, max_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max_files, max_files))
    installations = {THIS: THIS_INSTALLATION}
    if options.against is not None:
        installations[OTHER] = Installation(options.against.absolute())
    run = Run(
        command=shlex.join(["python", "-m", "benchmarks", *options.cases, f"--seed={options.seed}"]),
        seed=options.seed,
        date=datetime.datetime.now(datetime.UTC).date().isoformat(),
        hardware=describe_hardware(),
        load_before=os.getloadavg()[0],
        versions={name: version_of(installation) for name, installation in installations.items()},
    )
    file = options.json or REPOSITORY_ROOT / "build" / "bench" / f"{run.seed}.json"
    file.parent.mkdir(parents=True, exist_ok=True)
    print(presentation.format_conditions(run), f"The results go to {file}.", "", presentation.HEADER, sep="\n")
    for result in run_cases(cases, installations, run.seed):
        run.results.append(result)
        file.write_bytes(run.encode())
        print(presentation.format_case(result), flush=True)
    return run


def main() -> int:
    """Do what the options say, and return the exit code."""
    options, cases = parse_options()
    if options.list:
        print(*(case.name for case in cases), sep="\n")
        return 0
    if options.load is not None:
        run = msgspec.json.decode(options.load.read_bytes(), type=Run)
        print(presentation.format_conditions(run), "", presentation.HEADER, sep="\n")
        print(*map(presentation.format_case, run.results), sep="\n")
    else:
        isolate(cases)
        run = measure(options, cases)
    print("", presentation.format_summary(run), sep="\n")
    if options.page is not None:
        options.page.write_text(presentation.insert_figures(options.page.read_text(), run))
    return 0 if run.has_passed else 1


if __name__ == "__main__":
    try:
        sys.exit(main())
    except MissingProgram as error:
        sys.exit(str(error))
    except KeyboardInterrupt:
        sys.exit("Interrupted. The results so far are stored.")
