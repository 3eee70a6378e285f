"""The entry point of the analyst process, `python -m raftchaos.analytics.analyst`.

The *analyst* is the child process that records and analyzes metrics. Only the main process of a *peer* (a running
`raftchaos peer`) starts it. When the main process closes the socket or dies, the analyst saves its recorded metrics and
exits.
"""

from __future__ import annotations

import argparse
import contextlib
import logging
import os
import signal
from pathlib import Path

from raftchaos.analytics.analyst.niceness import lower_own_priority


def main() -> int:
    """Run until the main process disconnects, and return the exit code."""
    parser = argparse.ArgumentParser(prog="raftchaos.analytics.analyst", description="the analyst of a raftchaos peer")
    parser.add_argument("--socket", required=True, type=int, help="file descriptor of an open, connected socket")
    parser.add_argument("--data-dir", required=True, type=Path)
    parser.add_argument("--node", required=True)
    arguments = parser.parse_args()
    prepare()
    # Import the loop, and with it numpy, only after lowering the priority. The import takes seconds of CPU time, which
    # the main process may need for a Raft election.
    from raftchaos.analytics.analyst.loop import run

    return run(arguments.socket, arguments.data_dir, arguments.node)


def prepare() -> None:
    """Lower this process's priority, and ignore termination signals so that only the main process stops it."""
    if os.sched_getscheduler(0) != os.SCHED_OTHER:
        with contextlib.suppress(PermissionError):
            os.sched_setscheduler(0, os.SCHED_OTHER, os.sched_param(0))
    lower_own_priority()
    for signal_number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(signal_number, signal.SIG_IGN)


if __name__ == "__main__":
    # Skip Python's cleanup. When a peer dies, that cleanup would take tens of milliseconds of CPU time from other peers
    # on the same host while they elect a leader.
    code = main()
    logging.shutdown()
    os._exit(code)
