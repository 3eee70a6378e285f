"""Patch the places where the product uses the real clock, sockets and disk.

The product has no switch for simulations, so module attributes are replaced and restored afterwards.
"""

import contextlib
import os
import types
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Any
from unittest import mock

from raftchaos.common.system.threads import ComputeThread
from raftchaos.faults.journal import plan
from raftchaos.faults.reaper import main as reaper_main
from raftchaos.leader.term_planner import TermPlanner
from raftchaos.node.joining import join, residence
from raftchaos.raft import pysyncobj_adapter
from raftchaos.raft.storage import hard_state
from raftchaos.raft.transport import handshake
from tests.simulation.joining import request_join_once
from tests.simulation.process_loop import ProcessLoop

ProxyAnswer = Callable[[str, dict[str, Any]], dict[str, Any] | None]
"""Returns the response of the data plane at a socket path, or None if there is no data plane.

It raises OSError if the data plane does not respond.
"""


class _Now:
    """The holder of the machine clock that is read outside of an event loop."""

    boot: Callable[[], float] = staticmethod(lambda: 0.0)


def _boot_now() -> float:
    return _Now.boot()


def use_clock(boot: Callable[[], float]) -> None:
    """Set the clock for the reaper that is about to run."""
    _Now.boot = staticmethod(boot)


class _Undo:
    """The holder of the current simulation's undo function."""

    of_world: Callable[[Mapping[str, Any]], dict[str, int]]


def undo_simulated(step: Mapping[str, Any]) -> dict[str, int]:
    """Run the undo step of a simulated fault outside the proxies."""
    return _Undo.of_world(step)


def _loop_time() -> float:
    return ProcessLoop.running.time()


async def _compute(thread: ComputeThread, function: Callable[..., Any], *arguments: Any) -> Any:
    return await ProcessLoop.running.compute(function, *arguments)


def _raise_error(planner: TermPlanner, subject: str, error: Exception) -> None:
    """Fail the simulation with a bug in the evaluation, which a real leader survives."""
    raise error


@contextlib.contextmanager
def installed(
    proxy_answer: ProxyAnswer,
    undo: Callable[[Mapping[str, Any]], dict[str, int]],
    sync: Callable[[int], None],
    file_identity: Callable[[int], str],
    mount_identity: Callable[[Path], str],
) -> Iterator[None]:
    """Install the patches for the duration of the context.

    Args:
        proxy_answer: Responds to the reaper's requests to the data plane.
        undo: Runs the undo step of a simulated fault outside the proxies.
        sync: Replaces fsync and fdatasync.
        file_identity: Names the disk that holds an open file.
        mount_identity: Names the boot of the machine that holds a data directory.
    """

    def ask_proxy(one_pass: plan.UndoPass, path: str, request: dict[str, Any]) -> dict[str, Any] | None:
        return proxy_answer(path, request)

    _Undo.of_world = staticmethod(undo)
    pysyncobj_adapter.use_clock(_loop_time)
    try:
        with (
            mock.patch.object(reaper_main, "boot_clock", _boot_now),
            mock.patch.object(plan.UndoPass, "_request", ask_proxy),
            mock.patch.dict(plan._STEP_HANDLERS, {"processes.simulated": f"{__name__}:undo_simulated"}),
            mock.patch.object(ComputeThread, "run", _compute),
            mock.patch.object(TermPlanner, "_log_error", _raise_error),
            mock.patch.object(os, "fsync", sync),
            mock.patch.object(os, "fdatasync", sync),
            mock.patch.object(hard_state, "file_identity", file_identity),
            mock.patch.object(residence, "mount_identity", mount_identity),
            mock.patch.object(join, "request_join", request_join_once),
            mock.patch.object(handshake, "time", types.SimpleNamespace(monotonic=lambda: 0.0)),
        ):
            yield
    finally:
        pysyncobj_adapter.use_clock()
