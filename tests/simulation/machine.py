"""A simulated machine: its clocks, its folder, its three processes, and its active faults."""

import asyncio
import os
import shutil
from collections.abc import Callable
from pathlib import Path

from raftchaos._version import VERSION
from raftchaos.common.errors import HostEnvironmentError
from raftchaos.node.agent.agent import MAX_REVERT_RETRY_DELAY
from raftchaos.node.data_directory import DataDirectory, StoredIdentity
from tests.simulation.effects import Effect
from tests.simulation.peer import PeerProcess
from tests.simulation.proxy_process import ProxyProcess
from tests.simulation.reaper_process import ReaperProcess
from tests.simulation.world import World
lazy from tests.simulation.cluster import Cluster

WALL_CLOCK_START = 1_700_000_000.0


class Machine:
    """A machine, which implements `common.system.clock.Clock` for its processes. Instants are on its clock."""

    def __init__(self, cluster: Cluster, name: str, folder: Path, node_name: str | None = None) -> None:
        self.cluster = cluster
        self.name = name
        """The machine's name in the network."""
        self.node_name = node_name or name
        """The name of its peer, which differs if the machine was built to replace another."""
        self.zone: str | None = None
        self.is_founder = False
        """Whether the data directory was created as that of a member, so that the peer never had to join."""
        self.is_away = False
        """Whether the machine is shut down or shutting down, so that its peer is not restarted."""
        self.folder = folder
        self.world: World = cluster.world
        self.rng = self.world.rng(f"machine {name}")
        self.offset = self.rng.uniform(100.0, 1_000.0)
        self.rate = self.rng.choice((0.99, 0.995, 1.0, 1.005, 1.01)) if cluster.drift else 1.0
        self.wall_step = 0.0
        self.off = False
        """Whether the whole machine is frozen."""
        self.removed = False
        self.observer = False
        """Whether the machine joins as an observer. This is cleared when a promotion is acknowledged."""
        self.version = VERSION
        """The release that the machine runs and reports."""
        self.incarnation = 0
        self.installations = self.disks = 1
        self.original: Machine | None = None
        """The machine of which this one is a clone."""
        self.mount = self.former_mount = name
        """The identity of the mounted disk, which changes with each boot, and that of the previous boot."""
        self._copy = cluster.folder / f"copy of {name}"
        self.slowest_disk = 0.004
        self.slowest_computation = 0.0
        self.main: PeerProcess | None = None
        self.proxy: ProxyProcess | None = None
        self.reaper: ReaperProcess | None = None
        self.effects: dict[str, Effect] = {}
        self.trap: Callable[[], None] | None = None
        """A callback that runs right after the next injection."""
        self.reverting: set[str] = set()
        """The faults that the main process has begun to revert."""
        self.inject_fails = False
        self.hanging_injections = 0
        """The number of the next injections that take effect, but do not return."""
        self.undo_fails = False
        self.slowest_revert = 0.5
        self.slowest_undo = 0.0
        self.can_revert_since = 0.0
        """The time on this machine's clock since which a process has always been able to revert."""
        self._can_revert = True
        folder.mkdir(parents=True, exist_ok=True)

    # ---- clocks and time

    def boot(self) -> float:
        """Return CLOCK_BOOTTIME, in seconds."""
        return self.offset + self.rate * self.world.now

    def wall(self) -> float:
        """Return the wall clock, which may jump, in seconds since 1970."""
        return WALL_CLOCK_START + self.rate * self.world.now + self.wall_step

    async def wait(self, min_seconds: float, max_seconds: float) -> None:
        """Sleep for a random time."""
        await asyncio.sleep(self.rng.uniform(min_seconds, max_seconds))

    def send(self, deliver: Callable[[], object]) -> None:
        """Deliver a message between two processes of this machine after a short delay."""
        self.world.at(self.rng.uniform(0.0002, 0.003), deliver)

    # ---- processes

    def install(self, *, member_of: str = "") -> None:
        """Create the data directory of a member of the cluster `member_of`, or of a machine that will join.

        The directory's ID and the incarnations are deterministic, so that a simulation can be repeated.
        """
        directory = DataDirectory(self.folder)
        was_admitted = bool(member_of)
        self.is_founder = was_admitted
        directory._write(
            StoredIdentity(self.node_name, member_of, was_admitted, was_admitted, self.directory_id, self.incarnation)
        )
        directory.close()
        self.cluster.disk.sync_all(self.folder)

    @property
    def directory_id(self) -> str:
        """The ID of the current data directory."""
        if self.original is not None:
            return self.original.directory_id
        return f"directory-of-{self.name}-{self.installations}"

    @property
    def proxy_socket(self) -> str:
        """The path that identifies the data plane in undo plans."""
        return f"/simulated/{self.name}/proxy"

    def start_main(self) -> None:
        """Start a new incarnation of the peer."""
        if self.main is not None or self.removed or self.off or self.is_away:
            return
        # A real incarnation is the time of the start, so it also exceeds those of the clones.
        self.incarnation = 1 + max(machine.incarnation for machine in (self, *self.cluster.twins_of(self)))
        self.world.note(self.name, f"starts, incarnation {self.incarnation}")
        self.main = PeerProcess(self)
        self._update_can_revert()

    def kill_main(self, process: PeerProcess | None = None) -> None:
        """Simulate SIGKILL of the main process."""
        main = process or self.main
        if main is None or main.dead:
            return
        self.world.note(self.name, "main is killed")
        self._tear_writes(main)
        main.kill()
        self.main_gone(main)

    def main_gone(self, main: PeerProcess) -> None:
        """Handle the end of a main process, whatever its cause."""
        self.cluster.checks.peer_ended(main)
        if self.main is main:
            self.main = None
        self._update_can_revert()
        self.cluster.main_gone(self)

    def start_proxy(self) -> ProxyProcess:
        """Start the data plane, as the main process does if there is none."""
        self.proxy = ProxyProcess(self)
        self._update_can_revert()
        return self.proxy

    def kill_proxy(self) -> None:
        """Simulate SIGKILL of the data plane. Its faults end until the main process sets them again."""
        if self.proxy is not None:
            self.world.note(self.name, "the proxy process is killed, and its faults with it")
            self.proxy.dead = True
            self.proxy = None
            self._update_can_revert()

    def start_reaper(self, lease_end: float) -> ReaperProcess:
        """Start a reaper on behalf of the main process or the data plane."""
        self.reaper = ReaperProcess(self, self.main, lease_end)
        self._update_can_revert()
        return self.reaper

    def kill_reaper(self) -> None:
        """Simulate SIGKILL of the reaper."""
        if self.reaper is not None:
            self.world.note(self.name, "the reaper is killed")
            self.reaper.end()

    def reaper_gone(self, reaper: ReaperProcess) -> None:
        """Handle the end of a reaper."""
        if self.reaper is reaper:
            self.reaper = None
        self._update_can_revert()

    def freeze_main(self) -> None:
        """Simulate SIGSTOP of the main process."""
        if self.main is not None and not self.main.loop.frozen:
            self.world.note(self.name, "main is frozen")
            self.main.loop.freeze()
            self._update_can_revert()

    def thaw_main(self) -> None:
        """Simulate SIGCONT of the main process."""
        if self.main is not None and self.main.loop.frozen and not self.off:
            self.world.note(self.name, "main goes on")
            self.main.loop.thaw()
            self._update_can_revert()

    def freeze(self) -> None:
        """Suspend the whole machine. Its CLOCK_BOOTTIME keeps running."""
        self.world.note(self.name, "the machine is frozen")
        self.off = True
        if self.main is not None:
            self.main.loop.freeze()
        self._update_can_revert()

    def thaw(self) -> None:
        """Resume the suspended machine."""
        if self.off:
            self.world.note(self.name, "the machine goes on")
            self.off = False
            if self.main is not None:
                self.main.loop.thaw()
            if self.proxy is not None:
                self.proxy.thaw()
            self._update_can_revert()

    def shut_down(self) -> None:
        """Tell the peer to stop, and do not start it again until `come_back`."""
        self.world.note(self.name, "is shut down")
        self.is_away = True
        if self.main is not None and self.main.started:
            self.main.stop()
        else:
            self.kill_main()

    def vanish(self) -> None:
        """Cut the power until `come_back`. No other machine is told."""
        self.world.note(self.name, "vanishes")
        self.is_away = True
        self._power_off()
        self.cluster.disk.cut(self.folder, self.rng)
        self._power_on()

    def come_back(self) -> None:
        """Start the peer of a machine that was away, with its data directory."""
        self.world.note(self.name, "comes back")
        self.is_away = False
        self.start_main()

    def reinstall(self) -> None:
        """Replace a removed or absent machine by one with the same name and address and no data, which asks to join."""
        if not (self.removed or self.is_away) or self.main is not None:
            return
        self.world.note(self.name, "comes back without its data directory")
        self.kill_proxy()
        self.kill_reaper()
        for key in list(self.effects):
            self.ended(key, "the new installation")
        shutil.rmtree(self.folder)
        shutil.rmtree(self._copy, ignore_errors=True)
        self.folder.mkdir()
        self.incarnation = 0
        self.installations += 1
        self.install()
        self.removed = False
        self.is_away = False
        self.cluster.removed.discard(self.name)
        self.cluster.checks.log.forget(self.name)
        self.start_main()

    def freeze_reaper(self) -> None:
        """Simulate SIGSTOP of the reaper."""
        if self.reaper is not None:
            self.world.note(self.name, "the reaper is frozen")
            self.reaper.frozen = True
            self._update_can_revert()

    def thaw_reaper(self) -> None:
        """Simulate SIGCONT of the reaper."""
        if self.reaper is not None and self.reaper.frozen:
            self.world.note(self.name, "the reaper goes on")
            self.reaper.frozen = False
            self._update_can_revert()

    def freeze_proxy(self) -> None:
        """Simulate SIGSTOP of the data plane."""
        if self.proxy is not None:
            self.world.note(self.name, "the proxy process is frozen")
            self.proxy.frozen = True

    def thaw_proxy(self) -> None:
        """Simulate SIGCONT of the data plane."""
        if self.proxy is not None and self.proxy.frozen:
            self.world.note(self.name, "the proxy process goes on")
            self.proxy.thaw()

    def set_undo_fails(self, fails: bool) -> None:
        """Set whether reverts fail on this machine. Faults on proxies are not affected."""
        self.undo_fails = fails
        if not fails:  # A process that retries may be in its longest backoff.
            self.can_revert_since = self.boot() + MAX_REVERT_RETRY_DELAY

    def copy_disk(self) -> None:
        """Save a copy of the disk."""
        if self.main is not None and self.main.started and self.main.identity.was_admitted:
            self.world.note(self.name, "its disk is copied")
            shutil.rmtree(self._copy, ignore_errors=True)
            shutil.copytree(self.folder, self._copy)

    def restore_disk(self) -> None:
        """Power the machine off, and restart it from the copy of its disk."""
        if self._copy.exists():
            self.world.note(self.name, "the machine is set back to the copy of its disk")
            self._power_off()
            for old in self.folder.iterdir():
                shutil.rmtree(old) if old.is_dir() else old.unlink()
            shutil.copytree(self._copy, self.folder, dirs_exist_ok=True)
            self.disks += 1
            self.cluster.disk.sync_all(self.folder)
            self.cluster.checks.log.forget(self.name)
            self._power_on()

    def power_cut(self) -> None:
        """Simulate a power failure and a reboot. Unsynced data may be lost, and the boot clock restarts."""
        self.world.note(self.name, "the power fails")
        self._power_off()
        self.cluster.disk.cut(self.folder, self.rng)
        self._power_on()

    def _power_off(self) -> None:
        if self.proxy is not None:
            self.proxy.dead = True
            self.proxy = None
        if self.reaper is not None:
            self.reaper.end()
        if self.main is not None:
            self.main.kill(silently=True)
        for key in list(self.effects):
            self.ended(key, "the power cut")

    def _power_on(self) -> None:
        self.former_mount = self.mount
        self.mount += ", rebooted"
        self.offset = self.rng.uniform(5.0, 20.0) - self.rate * self.world.now
        self.can_revert_since = self.boot()
        self.off = False
        if self.main is not None:
            self.main_gone(self.main)
        self._update_can_revert()

    @property
    def main_runs(self) -> bool:
        """Whether the main process is alive and not frozen."""
        return self.main is not None and not self.main.dead and not self.main.loop.frozen

    def _update_can_revert(self) -> None:
        """Update whether any process can revert faults. G1 applies only while one can."""
        can_revert = not self.off and (self.main_runs or (self.reaper is not None and self.reaper.runs))
        if can_revert and not self._can_revert:
            self.can_revert_since = self.boot()
        self._can_revert = can_revert

    @property
    def can_revert(self) -> bool:
        """Whether the main process or the reaper can revert faults."""
        return self._can_revert

    def _tear_writes(self, main: PeerProcess) -> None:
        """Simulate torn writes: a process that is killed during a write leaves a part of it."""
        journal = self.folder / "undo" / "journal"
        old_size = journal.stat().st_size if journal.exists() else 0
        main.finish_threads()
        added_bytes = (journal.stat().st_size if journal.exists() else 0) - old_size
        if old_size and added_bytes > 0 and self.rng.random() < 0.5:
            os.truncate(journal, old_size + self.rng.randrange(added_bytes))
        data = main.unwritten()
        if data and self.rng.random() < 0.7:
            with open(self.folder / "raft" / "log", "ab") as file:
                file.write(data[: self.rng.randrange(len(data) + 1)])

    # ---- faults

    def prepared(self, key: str, target: str, kind: str) -> Effect:
        """Return the effect that the main process is about to inject under its current lease."""
        main = self.main
        assert main is not None
        run = key.partition("#")[0]
        lease = main.lease_renewer.lease
        return Effect(key, run, target, kind, main.incarnation, lease.epoch, main.leases, 0.0, 3)

    def inject(self, key: str, target: str, kind: str) -> None:
        """Inject a fault now, on behalf of the main process."""
        self.began(self.prepared(key, target, kind))

    def began(self, effect: Effect) -> None:
        """Record that a fault is active."""
        effect.began = self.boot()
        was_active = effect.key in self.effects
        self.effects[effect.key] = effect
        if not was_active:
            self.world.note(self.name, f"INJECT {effect.key}")
            self.cluster.checks.injected(self, effect)
            trap = self.trap
            self.trap = None
            if trap is not None:
                self.world.at(0.0, trap)

    def strike(self, key: str) -> None:
        """Apply a one-shot fault."""
        self.world.note(self.name, f"STRIKE {key}")
        self.cluster.checks.faults.one_shot_applied(self, key)
        trap = self.trap
        self.trap = None
        if trap is not None:
            self.world.at(0.0, trap)

    def revert(self, key: str, by: str = "main") -> dict[str, int]:
        """Revert a fault and return its counters. Raises HostEnvironmentError while reverts fail."""
        if self.undo_fails:
            raise HostEnvironmentError("the simulated machine cannot take it back")
        effect = self.effects.get(key)
        self.ended(key, by)
        return {"affected": effect.affected if effect is not None else 0}

    def ended(self, key: str, by: str) -> None:
        """Record that a fault is no longer active."""
        if self.effects.pop(key, None) is not None:
            self.world.note(self.name, f"REVERT {key} by {by}")
            self.cluster.checks.reverted(self, key)

    def active(self) -> list[Effect]:
        """Return the faults that are actually active now."""
        if self.off:
            return []
        proxy_faults = self.proxy.faults if self.proxy is not None else {}
        return [effect for effect in self.effects.values() if effect.kind == "process" or effect.key in proxy_faults]
