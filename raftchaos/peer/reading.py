"""`python -m raftchaos.peer.reading`: forks the processes that read documents.

Started by `raftchaos.http_server.reading`. Anyone who may read the state may write such documents, so these processes
have no rights: they compute, and answer."""

from __future__ import annotations

import argparse
import gc
import importlib
import os
import pkgutil
import resource
import signal
import socket
import sys
import traceback
from collections.abc import Callable, Sequence
from typing import Any, Final
from zoneinfo import ZoneInfo, available_timezones

import msgspec

from raftchaos import limits, model, scenarios
from raftchaos.errors import RaftchaosError, TooLarge
from raftchaos.faults.plugins import packages
from raftchaos.http_server.reading import BAD, DEFECT, GOOD, SIZE
from raftchaos.json_paths import problem_of_path
from raftchaos.patterns import problem_of
from raftchaos.subprocesses import sandbox

_MODULES: Final = (
    "raftchaos.core.planning.preview", "raftchaos.operator.examining", "cronsim", "difflib", "jinja2.debug",
    "encodings.unicode_escape", "encodings.utf_8_sig", "encodings.idna", "encodings.punycode",
)  # fmt: skip
"""What is done here, beside all that is in `model`, and what that imports late."""


def main() -> None:
    """Fork a process for each connection that comes, until main is gone."""
    parser = argparse.ArgumentParser(prog="raftchaos.peer.reading", description="reads documents for a raftchaos peer")
    parser.add_argument("--socket", required=True, type=int, help="number of an open, connected socket")
    line = socket.socket(fileno=parser.parse_args().socket)
    if os.sched_getscheduler(0) != os.SCHED_OTHER:  # main may have a real-time priority
        os.sched_setscheduler(0, os.SCHED_OTHER, os.sched_param(0))
    zones = _load_all()
    sandbox.lower()
    gc.freeze()
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # nobody waits for them
    while True:
        said, (*connections,), _, _ = socket.recv_fds(line, 1, 1)
        if not said:
            del zones
            return
        if os.fork() == 0:
            line.close()
            _serve(socket.socket(fileno=connections[0]))
        os.close(connections[0])


def _load_all() -> list[ZoneInfo]:
    """Whatever a document may need: the processes that read one can open no file. Returns the time zones, which Python
    knows while somebody has them."""
    packages.load()
    for name in (*_MODULES, *(one.name for one in pkgutil.walk_packages(model.__path__, f"{model.__name__}."))):
        importlib.import_module(name)
    scenarios.questions()
    problem_of_path("$")
    problem_of("")
    return [ZoneInfo(name) for name in available_timezones()]


def _serve(connection: socket.socket) -> None:
    """Answer until main needs no more, and end."""
    try:
        resource.setrlimit(resource.RLIMIT_DATA, (limits.READING_MEMORY, limits.READING_MEMORY))
        sandbox.seal()
        with connection, connection.makefile("rb") as stream:
            while size := stream.read(SIZE):
                function, data = msgspec.json.decode(stream.read(int.from_bytes(size)))
                signal.setitimer(signal.ITIMER_PROF, limits.READING_TIME)  # the signal ends this process
                said = _said(pkgutil.resolve_name(function), data)
                signal.setitimer(signal.ITIMER_PROF, 0)
                connection.sendall(len(said).to_bytes(SIZE) + said)
    except ConnectionError:  # nobody waits for it any more
        pass
    except BaseException:  # noqa: BLE001 - whatever it is, nothing of the parent's code may run here
        sys.excepthook(*sys.exc_info())
    finally:
        os._exit(0)


def _said(function: Callable[..., Any], data: Sequence[Any]) -> bytes:
    try:
        said = GOOD + msgspec.json.encode(function(*data))  # not `pack`: parameters keep their order
    except RaftchaosError as error:
        said = BAD + msgspec.json.encode(error.problem())
    except Exception:  # noqa: BLE001 - a defect, which only main may write down
        return DEFECT + traceback.format_exc()[-limits.LINE_KEPT :].encode(errors="replace")
    if len(said) <= limits.COMMAND:
        return said
    more = TooLarge(f"found a document that says {len(said)} bytes in full, expected at most {limits.COMMAND}")
    return BAD + msgspec.json.encode(more.problem())


if __name__ == "__main__":
    main()
