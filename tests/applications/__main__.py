"""Run experiments on real applications, and compare each verdict with what an independent client saw.

The exit code is 0 if the targets are met, 1 if they are missed, and 2 if an application could not be run.
"""

from __future__ import annotations

import argparse
import dataclasses
import json
import os
import signal
import sys
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tests.applications.application import Application
from tests.applications.catalog import APPLICATIONS
from tests.applications.client import UnexpectedResponse
from tests.applications.experiments import Experiment
from tests.applications.processes import Interrupted, ProcessGroup, SuiteError, interrupted
from tests.applications.runner import Result, running
from tests.applications.summary import describe_result, describe_summary, summarize

_BUSY_LOOP = "import os, sys\nwhile os.getppid() == int(sys.argv[1]): sum(range(100_000))"
"""A program that keeps one processor busy. It ends with the suite, even if the suite is killed."""


def _parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m tests.applications", description=__doc__)
    parser.add_argument("words", nargs="*", help="run only experiments whose APPLICATION/NAME contains one of these")
    parser.add_argument(
        "--jobs", type=int, default=len(APPLICATIONS), help="number of applications that run at the same time"
    )
    parser.add_argument("--busy", type=int, default=0, help="number of busy processes that compete for the processors")
    parser.add_argument("--output", type=Path, default=Path("build/applications"), help="folder for results and logs")
    parser.add_argument("--list", action="store_true", help="only list the experiments")
    return parser.parse_args()


def _select(application: Application, words: Sequence[str]) -> list[Experiment]:
    return [
        experiment
        for experiment in application.experiments
        if not words or any(word in f"{application.name}/{experiment.name}" for word in words)
    ]


def _run_application(application: Application, arguments: argparse.Namespace) -> tuple[list[Result], str | None]:
    """Run the selected experiments. Return their results, and the error that ended them early, if any."""
    results = []
    try:
        with running(application, arguments.output / application.name) as runner:
            for experiment in _select(application, arguments.words):
                results.append(runner.run(experiment))
                print(describe_result(results[-1]), flush=True)
    except Interrupted:
        return results, f"{application.name} was interrupted."
    except (SuiteError, UnexpectedResponse, OSError) as error:
        message = f"{application.name} could not be run to the end: {error}"
        print(message, file=sys.stderr, flush=True)
        return results, message
    return results, None


def main() -> int:
    """Run the suite, and return its exit code."""
    arguments = _parse_arguments()
    applications = [application for application in APPLICATIONS if _select(application, arguments.words)]
    if not applications:
        print("No experiment matches. Use --list to see their names.", file=sys.stderr)
        return 2
    if arguments.list:
        for application in applications:
            for experiment in _select(application, arguments.words):
                print(f"{application.name}/{experiment.name}")
        return 0
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda *_: interrupted.set())
    arguments.output.mkdir(parents=True, exist_ok=True)
    with ProcessGroup(arguments.output) as busy_processes, ThreadPoolExecutor(arguments.jobs) as pool:
        for _ in range(arguments.busy):
            busy_processes.start("busy", [sys.executable, "-c", _BUSY_LOOP, str(os.getpid())])
        outcomes = list(pool.map(lambda application: _run_application(application, arguments), applications))

    results = [result for application_results, _ in outcomes for result in application_results]
    errors = [error for _, error in outcomes if error]
    summary = summarize(results)
    report = {
        "busy": arguments.busy,
        "summary": dataclasses.asdict(summary),
        "errors": errors,
        "results": [dataclasses.asdict(result) for result in results],
    }
    report_file = arguments.output / "results.json"
    report_file.write_text(json.dumps(report, indent=2))
    print(f"\n{describe_summary(summary)}\nThe results are in {report_file}, next to the logs and documents.")
    if errors:
        print("\n".join(error.splitlines()[0] for error in errors), file=sys.stderr)
        return 2
    return 0 if summary.meets_targets(busy=arguments.busy > 0) else 1


if __name__ == "__main__":
    sys.exit(main())
