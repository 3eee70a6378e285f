"""Runs the main process of a peer: its event loop, its signal handling, and its graceful shutdown.

`raftchaos.peer.start` has already locked the data directory and started the reaper.
"""

import asyncio
import contextlib
import gc
import logging
import resource
import socket
from collections.abc import Callable, Collection, Coroutine
from typing import Any, Final

from raftchaos.cluster.autopilot.members import Departure
from raftchaos.cluster.state_machine.machine import ReplicatedState
from raftchaos.common import limits
from raftchaos.common.errors import RaftchaosError, Refused, RevertFailed
from raftchaos.common.identity.usage_lock import TaskOwners, UsageLock
from raftchaos.common.subprocesses.spawn import new_event_loop
from raftchaos.common.system.clock import SystemClock
from raftchaos.common.system.threads import shorten_gil_waits
from raftchaos.common.text import join_names
from raftchaos.experiments.validation import validator_pool
from raftchaos.faults.plugins import packages
from raftchaos.node.config import PeerSettings
from raftchaos.node.data_directory import DataDirectory
from raftchaos.node.joining.former_cluster import note_members
from raftchaos.node.joining.handover import Handover
from raftchaos.node.joining.join import open_replica
from raftchaos.node.log_clock import LogClock
from raftchaos.node.security.identity import PeerIdentity
from raftchaos.node.wakeups import wait_for_event
from raftchaos.peer.components.core import build_core
from raftchaos.peer.conversion.rollback_copy import keep_rollback_copy
from raftchaos.peer.conversion.upgrade_check import check_upgrade
from raftchaos.peer.lifecycle.reload import Invocation, Reloader
from raftchaos.peer.lifecycle.shutdown import await_unwrapped
from raftchaos.peer.lifecycle.stop_signals import StopSignals, set_shutdown_deadline
from raftchaos.peer.wiring import Peer
from raftchaos.proxy.control.inherited import shut_down_inherited

# Enough for the maximum number of connections on all three HTTP ports, plus the connections to all other peers.
_MIN_FILE_DESCRIPTORS: Final = 4_096

# Collect garbage less often than by default. A burst of requests creates thousands of objects, but reference counting
# frees most of them.
_GC_THRESHOLD: Final = 10_000

_USAGE_POLL_SECONDS: Final = 0.1  # The command that started a temporary peer waits for it to stop.
_SLOW_USAGE_POLL_SECONDS: Final = 1.0  # This suffices while no command can be waiting.

LOGGER = logging.getLogger(__name__)


def run(
    settings: PeerSettings,
    directory: DataDirectory,
    token_text: str,
    stop_signals: StopSignals,
    handover: Handover,
    *,
    invocation: Invocation | None = None,
    eager: bool = False,
    usage_lock: UsageLock | None = None,
) -> socket.socket | None:
    """Run a peer until a signal stops it or a reload begins. In the latter case, return the socket of the handover.

    Args:
        token_text: The token for joining a cluster, taken from the environment. It is empty if there is none.
        stop_signals: The handler of the signals, which the caller has installed.
        handover: What the check of a reload has left for this start.
        invocation: How the peer is started again after a reload, or None if it cannot be reloaded.
        eager: Whether to start the child processes for document validation and for probes immediately. By default, they
            start on demand.
        usage_lock: The lock of a temporary peer, which also stops when it has no user and no task.

    Raises:
        RaftchaosError: If an error stops the peer.
    """
    # Register the fault types of installed plugins.
    packages.load()
    check_upgrade(directory.path)
    keep_rollback_copy(directory.path)
    _raise_descriptor_limit()
    if settings.insecure:
        LOGGER.warning(
            "--insecure: anyone who can connect to %s or %s controls this peer", settings.listen, settings.raft_listen
        )
    try:
        with asyncio.Runner(loop_factory=new_event_loop) as runner:
            requests = _Requests(settings, invocation, stop_signals)
            loop = runner.get_loop()
            with stop_signals.reported_to(lambda: loop.call_soon_threadsafe(requests.on_signal)):
                runner.run(_run(settings, directory, token_text, usage_lock, requests, handover, eager=eager))
    finally:
        # The signal may have come before the peer had control of its proxies, or after it had left them running.
        is_stopped = stop_signals.received is not None
        if is_stopped:
            shut_down_inherited(settings.proxy_socket)
    return None if is_stopped else requests.reloader.handover


class _Requests:
    """The requests to stop or reload the peer, within its event loop."""

    def __init__(self, settings: PeerSettings, invocation: Invocation | None, signals: StopSignals) -> None:
        self.stop_requested = asyncio.Event()
        self.reloader = Reloader(settings, invocation, self._begin_shutdown)
        self._signals = signals
        self._reload_signalled = asyncio.Event()

    @property
    def departure(self) -> Departure | None:
        """The kind of shutdown that was requested, if any."""
        if self.reloader.is_requested:
            return Departure.RELOAD
        return Departure.STOP if self.stop_requested.is_set() else None

    def on_signal(self) -> None:
        """Act on the signals that have arrived."""
        if self._signals.received is not None:
            LOGGER.info("%s: shutting down", self._signals.received.name)
            self.reloader.cancel()
            self.stop_requested.set()
        elif self._signals.wants_reload:
            self._reload_signalled.set()

    async def reload_on_signal(self, temporary_proxies: Callable[[], Collection[str]]) -> None:
        """Try a reload for each SIGHUP. A signal that comes once a reload has begun is left to the restarted peer."""
        while await self._reload_signalled.wait() and not self.stop_requested.is_set():
            self._reload_signalled.clear()
            self._signals.wants_reload = False
            try:
                await self.reloader.request(temporary_proxies)
            except asyncio.CancelledError:  # Another request has begun a reload, perhaps with an earlier file.
                self._signals.wants_reload = True
                raise
            except Refused as error:
                LOGGER.error("SIGHUP: %s; %s", error, error.hint)
            except OSError as error:  # The peer is unchanged, and must still hear the next signal.
                LOGGER.error("SIGHUP: the new settings could not be checked: %s; send the signal again", error)

    def _begin_shutdown(self) -> None:
        if not self.stop_requested.is_set():
            set_shutdown_deadline()
        self.stop_requested.set()


def _raise_descriptor_limit() -> None:
    """Raise the open-file limit, often 1024, so that HTTP clients cannot use up the descriptors that Raft and files
    need.
    """
    soft_limit, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft_limit < _MIN_FILE_DESCRIPTORS:
        resource.setrlimit(resource.RLIMIT_NOFILE, (min(hard_limit, _MIN_FILE_DESCRIPTORS), hard_limit))


class _StopRequestedError(Exception):
    """A shutdown was requested before the peer had finished starting."""


async def _run(
    settings: PeerSettings,
    directory: DataDirectory,
    token_text: str,
    usage_lock: UsageLock | None,
    requests: _Requests,
    handover: Handover,
    *,
    eager: bool,
) -> None:
    stop_requested = requests.stop_requested
    if eager:
        validator_pool.prepare()
    clock = SystemClock()
    usage_watch: asyncio.Task[None] | None = None
    try:
        # Record this start of the peer in the data directory.
        stored_identity = directory.begin_incarnation(settings.name, clock)
        tls_identity = None
        if not settings.insecure:
            tls_identity = PeerIdentity(settings, directory.path, stored_identity.directory_id, clock, token_text)
        state_machine = ReplicatedState()
        owners = TaskOwners(directory.path)
        if usage_lock is not None:
            if owners.is_enabled:
                _stop_without_owners(usage_lock, owners.open_lock(), stop_requested)
            else:
                usage_watch = asyncio.create_task(_stop_when_unused(usage_lock, state_machine, stop_requested))
        log_clock = LogClock(clock, state_machine)
        replica = await _run_unless_stopped(
            stop_requested, open_replica(settings, directory, state_machine, tls_identity, log_clock, handover=handover)
        )
        core = build_core(settings, directory, replica, state_machine, clock, log_clock, tls_identity)
        peer = Peer(core, requests.reloader)
        if usage_lock is None or not owners.is_enabled:  # The peer of a test run starts it on demand.
            peer.node.monitoring.analyst.start()
        if eager:
            peer.node.monitoring.probes.prestart()
        await _serve(settings, peer, requests, handover, is_temporary=usage_lock is not None)
    except _StopRequestedError:
        LOGGER.info("%s was stopped during startup", settings.name)
    finally:
        if usage_watch is not None:
            usage_watch.cancel()


async def _stop_when_unused(lock: UsageLock, machine: ReplicatedState, stop_requested: asyncio.Event) -> None:
    """Request a shutdown as soon as a temporary peer has no user and no task to wait for."""
    state_changed = asyncio.Event()
    machine.events.subscribe(lambda _: state_changed.set())
    while True:
        state_changed.clear()
        is_unused = not machine.state.tasks and lock.try_exclude()
        if lock.is_permanent:  # This is checked second, because the last user may have set it just before leaving.
            lock.try_share()
            return
        if is_unused:
            LOGGER.info("no command uses this temporary peer any more: shutting down")
            stop_requested.set()
            return
        await wait_for_event(state_changed, _SLOW_USAGE_POLL_SECONDS if machine.state.tasks else _USAGE_POLL_SECONDS)


def _stop_without_owners(usage_lock: UsageLock, owners_lock: UsageLock, stop_requested: asyncio.Event) -> None:
    """Request a shutdown as soon as all processes of a test run have ended, even if clients or tasks remain."""
    if owners_lock.try_exclude():
        usage_lock.try_exclude()  # If no client remains, this tells new ones that the peer is stopping.
        LOGGER.info("the test run has ended: shutting down")
        stop_requested.set()
    else:
        asyncio.get_running_loop().call_later(
            _USAGE_POLL_SECONDS, _stop_without_owners, usage_lock, owners_lock, stop_requested
        )


async def _run_unless_stopped[T](stop_requested: asyncio.Event, coroutine: Coroutine[Any, Any, T]) -> T:
    """Return the result of a coroutine, or cancel it and raise `_StopRequestedError` on a shutdown request."""
    task = asyncio.create_task(coroutine)
    stop_waiter = asyncio.create_task(stop_requested.wait())
    try:
        await asyncio.wait((task, stop_waiter), return_when=asyncio.FIRST_COMPLETED)
        if not task.done():
            raise _StopRequestedError
        return task.result()
    finally:
        task.cancel()
        stop_waiter.cancel()
        await asyncio.wait((task, stop_waiter))


async def _serve(
    settings: PeerSettings, peer: Peer, requests: _Requests, handover: Handover, *, is_temporary: bool
) -> None:
    stop_requested = requests.stop_requested
    reloader = requests.reloader
    try:
        await _run_unless_stopped(stop_requested, peer.start(handover))
    except BaseException:
        # A service may depend on the proxies that were already running.
        await peer.close(with_proxies=not peer.node.data_plane.proxy.has_inherited_process)
        raise
    gc.collect()
    gc.freeze()  # The objects that exist now are long-lived, so the collector can skip them.
    gc.set_threshold(_GC_THRESHOLD)
    shorten_gil_waits()
    LOGGER.info("%s serves its API at %s and Raft at %s", settings.name, settings.listen, settings.raft_listen)
    peer_task = asyncio.create_task(peer.run())
    reload_task = asyncio.create_task(requests.reload_on_signal(peer.node.data_plane.proxies.temporary.names))
    try:
        await peer.core.shutdown_monitor.wait(peer_task, stop_requested)
    finally:
        reload_task.cancel()
        try:
            await _shut_down(peer, peer_task, requests.departure)
        finally:
            # After an error, the proxies keep relaying as they do after SIGKILL, because the peer is expected back.
            is_stopped = stop_requested.is_set() and not reloader.is_requested
            is_final = is_stopped or is_temporary or peer.core.shutdown_monitor.removed
            if peer.core.shutdown_monitor.removed:
                note_members(settings.data_dir, ())
            await _close(peer, with_proxies=is_final, is_reload=reloader.is_requested)
    if reloader.is_requested:
        return
    LOGGER.info("%s has ended", settings.name)
    if runs := sorted({fault.run for fault in peer.node.runs.agent.unreverted_faults()}):
        raise RevertFailed(
            f"the faults of {join_names(runs)} may still be active; the watchdog keeps trying to revert them"
        )


async def _shut_down(peer: Peer, peer_task: asyncio.Task[None], departure: Departure | None) -> None:
    set_shutdown_deadline()
    if not peer_task.done():
        with contextlib.suppress(TimeoutError, RaftchaosError):
            await peer.stop(departure)
        peer_task.cancel()
        # Ignore errors here, so that the original reason for the shutdown is reported.
        with contextlib.suppress(asyncio.CancelledError, RaftchaosError):
            await await_unwrapped(peer_task)


async def _close(peer: Peer, *, with_proxies: bool, is_reload: bool) -> None:
    """Close the peer, and say what becomes of the traffic through its proxies."""
    proxies = peer.node.data_plane.proxies
    try:
        if with_proxies:
            for warning in await proxies.shutdown_warnings(peer.node.member.registration.proxy_usage.names):
                LOGGER.warning("%s", warning)
        elif not is_reload and (names := proxies.names()):
            LOGGER.warning(
                "the proxies keep relaying for %g minutes, and then close unless the peer is started again: %s",
                limits.PROXY_ORPHAN_TIMEOUT / 60,
                join_names(list(names)),
            )
    finally:
        await peer.close(with_proxies=with_proxies or not proxies.names())
