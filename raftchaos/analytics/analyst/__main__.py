"""The entry point of the analyst process, `python -m raftchaos.analytics.analyst`.

Only the peer's main process starts the analyst, and the two communicate over a socket. When the main process closes the
socket or dies, the analyst saves its recorded metrics and exits.
"""

import argparse
import contextlib
import logging
import os
import signal
from pathlib import Path

from raftchaos.analytics.analyst.niceness import lower_own_priority
from raftchaos.analytics.results.recorded_metrics import parse_objectives
from raftchaos.common.system import portability
lazy from raftchaos.analytics.analyst.loop import run


def main() -> int:
    """Run until the main process disconnects, and return the exit code."""
    parser = argparse.ArgumentParser(prog="raftchaos.analytics.analyst", description="the analyst of a raftchaos peer")
    parser.add_argument("--socket", required=True, type=int, help="file descriptor of an open, connected socket")
    parser.add_argument("--data-dir", required=True, type=Path)
    parser.add_argument("--node", required=True)
    parser.add_argument("--objective", action="append", default=[], metavar="METRIC=LIMIT")
    arguments = parser.parse_args()
    prepare()
    # Only now is numpy imported. That takes seconds of CPU time, which the main process may need for a Raft election.
    return run(arguments.socket, arguments.data_dir, arguments.node, parse_objectives(arguments.objective))


def prepare() -> None:
    """Lower this process's priority, and ignore termination signals so that only the main process stops it."""
    # The main process may have a real-time priority.
    with contextlib.suppress(PermissionError):
        portability.drop_realtime_priority()
    lower_own_priority()
    for signal_number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(signal_number, signal.SIG_IGN)


if __name__ == "__main__":
    # Exit without the interpreter's cleanup, which takes tens of milliseconds of CPU time. If this peer has died, other
    # peers on the same host need that time to elect a leader.
    code = main()
    logging.shutdown()
    os._exit(code)
