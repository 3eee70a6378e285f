"""The liveness and readiness checks of a peer, and the reasons why it may be degraded.

A *degraded* peer gets no new runs. The checks cover the event loop, the disk, the Raft replica and the child processes,
including the reaper.

`DiskHealth` makes test writes to detect a full, failing or slow disk before a Raft write is affected.
`ReadinessMonitor` suspends the replica while the disk is full, and resumes it when there is space.
"""

import asyncio
import contextlib
import errno
import os
import tempfile
import time
from collections import deque
from pathlib import Path
from typing import Final

from raftchaos.cluster.autopilot.wording import describe_rejoin_obstacle
from raftchaos.cluster.state.registry import PROXY_PROCESS_LOST
from raftchaos.common import limits
from raftchaos.common.errors import DiskFull, HostEnvironmentError, Refused
from raftchaos.common.system import portability
from raftchaos.common.system.files import DISK_FULL_ERRNOS
from raftchaos.faults.reaper.supervisor import ReaperSupervisor
from raftchaos.monitoring.peer_health import PeerHealth
from raftchaos.node.agent.agent import Agent
from raftchaos.node.agent.halts import reserve_space_for_halts
from raftchaos.node.agent.registration import Registration
from raftchaos.node.context import PeerContext
from raftchaos.node.data_directory import DataDirectory, disk_space_problems
from raftchaos.node.joining.peer_replica import PeerReplica
from raftchaos.node.joining.rejoin import Rejoiner
from raftchaos.node.proxies.proxy_manager import ProxyManager
from raftchaos.proxy.control.supervisor import ProxySupervisor
from raftchaos.raft.no_quorum import full_disk_remedy
from raftchaos.raft.quorum import Quorum

MAX_LOOP_LAG: Final = 1.0
"""A node is degraded if its event loop lags by more than this on average."""
MAX_DISK_SYNC_SECONDS: Final = 0.5
"""A node is degraded if its fsync takes longer than this.

A Raft vote needs two synced writes, and would risk missing the 1.2 s for which peers wait for each other.
"""
_LAG_PROBE_INTERVAL_SECONDS: Final = 0.25
_RESTING_LAG_PROBE_INTERVAL_SECONDS: Final = 5.0
_LAG_SMOOTHING: Final = 0.4  # The weight of the newest measurement in the moving average.
_DISK_CHECK_INTERVAL_SECONDS: Final = 2.0
_RESTING_TEST_WRITE_INTERVAL_SECONDS: Final = 60.0
"""A resting peer makes a test write this often. In between, it only checks the free space."""
_PROXY_LOSS_REPORT_SECONDS: Final = 3.0
"""A lost proxy process is reported for this long, so that the leader records even a quick restart for the verdicts."""
_DISK_TIMEOUT_SECONDS: Final = 5.0  # If a disk check takes longer than this, the peer is degraded.

_TEST_ALLOCATION_BYTES: Final = 256 * 1024
"""The disk space that each test write allocates. Allocating is the only way to detect an exhausted quota."""
_SLOW_SYNC_STREAK: Final = 3
"""The number of consecutive slow syncs after which a disk counts as slow. Every disk is slow occasionally."""


class DiskHealth:
    """Checks the data directory of a running peer. The Raft files must already exist."""

    def __init__(self, data_dir: Path) -> None:
        self._data_dir = data_dir
        self._raft_dir = data_dir / "raft"
        # While the directory is open, its inode number cannot be reused, so a replaced directory has another number.
        self._raft_dir_fd = os.open(self._raft_dir, os.O_RDONLY | os.O_DIRECTORY)
        # An unnamed file, or -1 if it is not open. Each check writes one byte to it and syncs it, to imitate the write
        # that stores a Raft vote.
        self._sync_fd = -1
        self._sync_seconds = deque([0.0], _SLOW_SYNC_STREAK)

    def problems(self) -> list[str]:
        """Return a message for each problem. This blocks for as long as the disk takes to respond."""
        try:
            is_same_directory = os.path.samestat(os.stat(self._raft_dir), os.fstat(self._raft_dir_fd))
        except FileNotFoundError:
            is_same_directory = False
        if not is_same_directory:
            return [
                f"{self._raft_dir} was deleted or replaced while the peer was running; "
                "new data will be lost when the peer exits"
            ]
        return disk_space_problems(self._data_dir) or self._test_write()

    def is_full(self) -> bool:
        """Return whether a small file finds no space, or exceeds a quota. This blocks."""
        try:
            with tempfile.TemporaryFile(dir=self._data_dir) as file:
                portability.allocate(file.fileno(), _TEST_ALLOCATION_BYTES)
        except OSError as error:
            return error.errno in DISK_FULL_ERRNOS  # `problems` reports the other errors.
        return False

    def has_space_to_resume(self) -> bool:
        """Return whether a disk that was full has enough space again. This blocks, and may raise `OSError`."""
        stats = os.statvfs(self._data_dir)
        return stats.f_bavail * stats.f_frsize >= limits.FREE_DISK_BYTES_TO_RESUME and not self.is_full()

    def _test_write(self) -> list[str]:
        """Write and sync a file, and return a message for each problem.

        Only a real write reveals an exhausted quota, missing permissions, or a failing or slow disk.
        """
        try:
            descriptor = portability.open_unnamed_file(self._data_dir)
            try:
                portability.allocate(descriptor, _TEST_ALLOCATION_BYTES)
            finally:
                os.close(descriptor)
            if self._sync_fd < 0:
                self._sync_fd = portability.open_unnamed_file(self._data_dir)
            started_at = time.monotonic()
            os.pwrite(self._sync_fd, b"\0", 0)
            portability.fdatasync(self._sync_fd)
            self._sync_seconds.append(time.monotonic() - started_at)
        except OSError as error:
            # These errors mean that the file system does not support the test.
            if error.errno in (errno.EOPNOTSUPP, errno.EINVAL, errno.EISDIR):
                return []
            return [f"cannot write to the data directory: {error.strerror}"]
        if len(self._sync_seconds) == _SLOW_SYNC_STREAK and min(self._sync_seconds) > MAX_DISK_SYNC_SECONDS:
            return [
                f"a synced write to disk takes more than {MAX_DISK_SYNC_SECONDS:g} s, "
                "so the peer's Raft votes may arrive too late"
            ]
        return []

    def close(self) -> None:
        """Close the files."""
        os.close(self._raft_dir_fd)
        # A check that hangs in its thread may resume after the descriptor number has been reused for another file.
        # Clear the attribute before closing, so that the check does not write to that file.
        sync_fd = self._sync_fd
        self._sync_fd = -1
        if sync_fd >= 0:
            os.close(sync_fd)


class EventLoopLag:
    """An exponentially weighted moving average of the event loop's lag, in seconds.

    Each measurement is capped, so that a single stall cannot degrade the peer and cause experiments to be refused.
    """

    def __init__(self) -> None:
        self.average = 0.0

    def add(self, lag: float) -> None:
        """Add a measurement, in seconds."""
        self.average += _LAG_SMOOTHING * (min(lag, 2 * MAX_LOOP_LAG) - self.average)


class ReadinessMonitor:
    """Monitors the event loop, the disk and the other components of the peer."""

    def __init__(
        self,
        directory: DataDirectory,
        peer: PeerContext,
        *,
        replica: PeerReplica,
        agent: Agent,
        registration: Registration,
        rejoiner: Rejoiner,
        reaper: ReaperSupervisor,
        proxy: ProxySupervisor,
        proxies: ProxyManager,
    ) -> None:
        """Create the monitor.

        Args:
            proxy: The supervisor of the child process that runs all proxies.
            proxies: The manager of the individual proxies.
        """
        self._directory = directory
        self._disk = DiskHealth(directory.path)
        self._peer = peer
        self._replica = replica
        self._agent = agent
        self._registration = registration
        self._rejoiner = rejoiner
        self._reaper = reaper
        self._proxy = proxy
        self._proxies = proxies
        self._loop_lag = EventLoopLag()
        self._disk_problems: list[str] = []
        self._disk_check_started_at = float("inf")  # Infinite while no check is in progress.

    def degraded_reasons(self) -> list[str]:
        """Return the reasons why this peer should get no new runs. They are sent to the leader with every ping."""
        reasons = list(self._agent.problems())
        lost_at = self._proxy.lost_at
        was_just_lost = lost_at is not None and self._peer.clock.boot() - lost_at < _PROXY_LOSS_REPORT_SECONDS
        if was_just_lost or not self._proxy.ready:
            reasons.append(PROXY_PROCESS_LOST)
        if not self._reaper.running:
            reasons.append("the watchdog process is restarting")
        if self._loop_lag.average > MAX_LOOP_LAG:
            reasons.append(f"the event loop lags by more than {MAX_LOOP_LAG:g} s")
        if self._peer.clock.boot() - self._disk_check_started_at > _DISK_TIMEOUT_SECONDS:
            reasons.append(f"the data directory's disk has not responded for more than {_DISK_TIMEOUT_SECONDS:g} s")
        if self._replica.node.recovery.is_move_unconfirmed:
            reasons.append("the peer has a new address, and cannot vote until a majority or a user has confirmed that")
        elif self._replica.recovering:
            reasons.append("the peer was restored from a backup, and cannot vote until it has caught up with a leader")
        return [*reasons, *self._disk_problems]

    def health(self) -> PeerHealth:
        """Return the result for `/healthz` and `/readyz`.

        A peer registers with the cluster each time it starts, and is not ready until it has done so. Before that, the
        cluster's records still describe the peer's previous process, so the cluster may be about to mark the peer and
        all its runs as failed.
        """
        is_live = not self._replica.stopped.is_set() and not self._peer.machine.incompatibility_reason
        status = self._replica.status()
        reasons = [*self.degraded_reasons(), *self._proxies.problems()]
        if self._peer.machine.incompatibility_reason:
            reasons.insert(0, self._peer.machine.incompatibility_reason)
        elif not is_live:
            reasons.insert(0, f"the Raft replica has stopped: {self._replica.failure}")
        elif status.disk_full:
            reasons.insert(
                0,
                "the disk is full: this peer keeps its proxies relaying, but reverts its faults, accepts no new ones, "
                f"and does not vote; {full_disk_remedy(status.name)}",
            )
        elif self._rejoiner.obstacle is not None:
            reasons.insert(0, describe_rejoin_obstacle(self._rejoiner.obstacle))
        elif status.leader is None:
            reasons.insert(0, "the peer knows no leader")
            refusals = self._replica.network.refused_by
            reasons += [
                f"the last handshake with {name} failed: {refusal.reason}" for name, refusal in refusals.items()
            ]
            reasons += self._address_problems(status.quorum)
        elif not status.ready:
            reasons.insert(0, "the peer has not caught up with the log yet")
        elif not self._registration.registered:
            reasons.insert(0, "the peer is still starting: it registers once it has checked that no fault is left over")
        if self._replica.has_recurring_elections:
            factor = self._replica.timeout_factor
            reasons.append(
                f"elections have been recurring, so this peer waits {factor} times as long for a silent leader; "
                "check whether the peers are short of CPU time, or their disks or the network are slow"
            )
        is_ready = is_live and status.ready and self._registration.registered
        is_expected_elsewhere = self._replica.network.other_cluster.is_connecting
        if is_expected_elsewhere:
            reasons.append(self._replica.network.other_cluster.warning)
        return PeerHealth(
            live=is_live,
            ready=is_ready,
            reasons=tuple(reasons),
            is_expected_by_other_cluster=is_expected_elsewhere,
            incompatible_voters=self._replica.incompatible_voters,
        )

    def _address_problems(self, quorum: Quorum) -> list[str]:
        """Return how a change of addresses may keep this peer from the other voters, with the remedy."""
        replica = self._replica
        address = replica.config.advertise
        if replica.has_lost_address:
            return [
                f"this peer advertises {address}, but its host has a new address; start it with that as --advertise, "
                "and with --join and the API addresses of the other voters if they have changed too"
            ]
        silent_voters = [name for name in quorum.voters if name not in quorum.reachable]
        if replica.former_address is None or quorum.has_quorum or not silent_voters:
            return []
        places = ", ".join(f"{name} at {replica.network.addresses.get(name)}" for name in silent_voters)
        return [
            f"this peer's address has changed from {replica.former_address} to {address}, and it does not find "
            f"{places}; if they have new addresses too, start it with --join and their API addresses"
        ]

    async def run(self) -> None:
        """Measure the event loop's lag and check the disk, until cancelled."""
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(self._watch_loop())
                group.create_task(self._watch_disk())
        finally:
            self._disk.close()

    async def _watch_disk(self) -> None:
        written_at = float("-inf")
        while True:
            now = self._peer.clock.boot()
            self._disk_check_started_at = now
            try:
                if self._peer.activity.is_resting and now - written_at < _RESTING_TEST_WRITE_INTERVAL_SECONDS:
                    self._disk_problems = await asyncio.to_thread(disk_space_problems, self._directory.path)
                else:
                    written_at = now
                    self._disk_problems = await asyncio.to_thread(self._check_disk)
                await self._suspend_or_resume()
            except OSError as error:
                self._disk_problems = [f"the data directory's disk is failing: {error.strerror}"]
            self._disk_check_started_at = float("inf")
            self._peer.activity.report_health(is_healthy=not self.degraded_reasons())
            await asyncio.sleep(_DISK_CHECK_INTERVAL_SECONDS)

    async def _suspend_or_resume(self) -> None:
        """Suspend the replica on a full disk, even if Raft has nothing to write. Resume it when there is space."""
        if self._replica.disk_full or not self._directory.is_identity_stored:
            if await asyncio.to_thread(self._disk.has_space_to_resume):
                with contextlib.suppress(DiskFull):  # The next check tries again.
                    await asyncio.to_thread(self._directory.store_identity)
                    self._replica.retry_storage()
        elif self._disk_problems:
            is_full = await asyncio.to_thread(self._disk.is_full)
            if is_full:
                self._replica.report_full_disk()

    def _check_disk(self) -> list[str]:
        """Return the disk's problems, after replacing any reserve that a halt has used up. This blocks."""
        with contextlib.suppress(HostEnvironmentError):  # `problems` reports a disk that cannot be written.
            reserve_space_for_halts(self._directory.path)
        return self._disk.problems()

    async def _watch_loop(self) -> None:
        while True:
            await self._peer.activity.wait_until_awake(_RESTING_LAG_PROBE_INTERVAL_SECONDS)
            expected_at = self._peer.clock.boot() + _LAG_PROBE_INTERVAL_SECONDS
            await asyncio.sleep(_LAG_PROBE_INTERVAL_SECONDS)
            now = self._peer.clock.boot()
            lag = max(0.0, now - expected_at)
            self._peer.meter.loop_late(lag)
            self._loop_lag.add(lag)


def raise_if_disk_full(name: str, replica: PeerReplica) -> None:
    """Raise `Refused` if the node `name` accepts no faults, because its disk is full."""
    if replica.disk_full:
        raise Refused(f"the disk of {name} is full, so it accepts no faults", hint=full_disk_remedy(name))
