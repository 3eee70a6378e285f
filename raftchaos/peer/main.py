"""Runs a peer as this process, once its reaper was started."""

from __future__ import annotations

import asyncio
import contextlib
import gc
import logging
import resource
import signal
from collections.abc import Coroutine
from typing import Any, Final, TypeVar

from raftchaos import limits
from raftchaos.agent.data_directory import DataDirectory
from raftchaos.clock import SystemClock
from raftchaos.config import PeerSettings
from raftchaos.core.log_clock import LogClock
from raftchaos.core.machine import ReplicatedState
from raftchaos.errors import RaftchaosError
from raftchaos.faults.plugins import packages
from raftchaos.http_server import reading
from raftchaos.peer.assembly import Assembly
from raftchaos.peer.ending import first_error
from raftchaos.peer.identity import PeerIdentity
from raftchaos.peer.membership import open_replica
from raftchaos.subprocesses.starting import event_loop

_DESCRIPTORS: Final = 4_096  # of main: three full HTTP ports, handshakes, and a connection to every node

_YOUNG: Final = 10_000  # objects; a burst of requests makes thousands, which nearly all go without the collector

LOGGER = logging.getLogger(__name__)

T = TypeVar("T")


def run(settings: PeerSettings, directory: DataDirectory, offered: str, *, eager: bool = False) -> None:
    """Run a peer on its data directory until SIGTERM or SIGINT. `offered` is a join token from the environment, or
    empty; `eager` as for `run_peer`. Raises RaftchaosError with what ended it."""
    if eager:
        reading.prepare()
    packages.load()
    _take_descriptors()
    if settings.insecure:
        LOGGER.warning(
            "--insecure: anyone who can connect to %s or %s controls this peer", settings.listen, settings.raft_listen
        )
    with asyncio.Runner(loop_factory=event_loop) as runner:
        runner.run(_run(settings, directory, offered, eager=eager))


def _take_descriptors() -> None:
    """Raise the limit, often 1024 at first: busy ports must leave file descriptors for Raft and files."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft < _DESCRIPTORS:
        resource.setrlimit(resource.RLIMIT_NOFILE, (min(hard, _DESCRIPTORS), hard))


class _Asked(Exception):
    """The peer was told to end before it had started."""


async def _run(settings: PeerSettings, directory: DataDirectory, offered: str, *, eager: bool) -> None:
    asked = asyncio.Event()
    _listen_to_signals(asked)
    clock = SystemClock()
    try:
        identity = directory.begin(settings.name, clock)
        keys = None
        if not settings.insecure:
            keys = PeerIdentity(settings, directory.path, identity.directory, clock, offered)
        machine = ReplicatedState()
        log_clock = LogClock(clock, machine)
        replica = await _unless(asked, open_replica(settings, directory, machine, keys, log_clock))
        assembly = Assembly(settings, directory, replica, machine, clock, log_clock, keys)
        if eager:
            assembly.observation.probes.prepare()
        await _live(settings, assembly, asked)
    except _Asked:
        LOGGER.info("%s was ended before it had started", settings.name)


def _listen_to_signals(asked: asyncio.Event) -> None:
    def ask(number: signal.Signals) -> None:
        LOGGER.info("%s: ending", number.name)
        if not asked.is_set():
            _end_in_time()
        asked.set()

    for number in (signal.SIGTERM, signal.SIGINT):
        asyncio.get_running_loop().add_signal_handler(number, ask, number)


def _end_in_time() -> None:
    """After this time the kernel ends the process, whatever hangs, and the reaper reverts the remaining faults."""
    signal.alarm(limits.ENDING)


async def _unless(asked: asyncio.Event, work: Coroutine[Any, Any, T]) -> T:
    """What `work` returns. Cancels it and raises _Asked once the peer is told to end."""
    working, asking = asyncio.create_task(work), asyncio.create_task(asked.wait())
    try:
        await asyncio.wait((working, asking), return_when=asyncio.FIRST_COMPLETED)
        if not working.done():
            raise _Asked
        return working.result()
    finally:
        working.cancel()
        asking.cancel()
        await asyncio.wait((working, asking))


async def _live(settings: PeerSettings, assembly: Assembly, asked: asyncio.Event) -> None:
    try:
        await _unless(asked, assembly.start())
    except BaseException:
        await assembly.close(with_proxies=assembly.started_proxies)
        raise
    gc.collect()
    gc.freeze()  # the present objects stay: the collector need not check them again
    gc.set_threshold(_YOUNG)
    LOGGER.info("%s serves its API at %s and Raft at %s", settings.name, settings.listen, settings.raft_listen)
    running = asyncio.create_task(assembly.run())
    crashed = False
    try:
        await assembly.ending.wait(running, asked)
    except RaftchaosError:
        raise
    except BaseException:
        crashed = True  # as after a SIGKILL: the reaper reverts the faults, and the proxies continue relaying
        raise
    finally:
        try:
            await _end(assembly, running)
        finally:
            await assembly.close(with_proxies=not crashed)
    LOGGER.info("%s has ended", settings.name)


async def _end(assembly: Assembly, running: asyncio.Task[None]) -> None:
    _end_in_time()
    if not running.done():
        with contextlib.suppress(TimeoutError, RaftchaosError):
            await assembly.stop()
            for sentence in await assembly.proxies.missed(assembly.registration.called.names):
                LOGGER.warning("%s", sentence)
        running.cancel()
        with contextlib.suppress(
            asyncio.CancelledError, RaftchaosError
        ):  # it ends for another reason, which is reported
            await first_error(running)
