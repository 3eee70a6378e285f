"""A machine of the cluster: a namespace, a small data disk, a wall clock, and the peer that runs on it."""

from __future__ import annotations

import contextlib
import json
import os
import shutil
import signal
import struct
import subprocess
import sys
import time
from pathlib import Path

import psutil

from raftchaos import limits
from raftchaos.peer.start import JOIN_TOKEN_VARIABLE
from raftchaos.records import checksummed
from raftchaos.records.formats import RAFT_LOG
from tests.system.torture.asking import API_PORT, Answer, Login, ask
from tests.system.torture.network import Network, pids_in, run

RAFT_PORT = 7481
PROXIES = {"queue": 8001, "web": 8002}
"""The proxies of every node and their ports: sequential tasks touch `queue`, all others `web`."""
UPSTREAM_PORT = 9000
DISK_MEBIBYTES = 96
MEBI = 2**20
VICTIMS, SPARE_PROXIES = 13, 25
"""Processes that do nothing and can be paused, and proxies that nobody uses: two runs never do the same to one."""
SPARE_PORT = 8100
STARTED = "---- started\n"


def build_wall_clock(folder: Path) -> Path:
    """The library that sets the wall clock of a process off."""
    library = folder / "wallclock.so"
    run("cc", "-shared", "-fPIC", "-O1", "-o", str(library), str(Path(__file__).with_name("wallclock.c")), "-ldl")
    return library


def unmount(folder: Path) -> None:
    """Let go of a disk, at the latest when nobody has it any more."""
    for _ in range(50):
        if subprocess.run(["umount", str(folder)], capture_output=True).returncode == 0:
            return
        time.sleep(0.1)  # the kernel lets go of a killed process's files a moment later
    subprocess.run(["umount", "--lazy", str(folder)], capture_output=True)


class Machine:
    """One of the machines; it is numbered from 1 and its peer is called `node-NUMBER`."""

    login: Login
    """How its peer is asked; there is none before the first peer stands."""

    def __init__(self, number: int, network: Network, root: Path, wall_clock: Path) -> None:
        self.number, self.network = number, network
        self.name, self.address = f"node-{number}", network.address(number)
        self.namespace = network.namespace(number)
        self.log = root / f"{self.name}.log"
        self.process: subprocess.Popen[bytes] | None = None
        self._home = root / self.name
        self._disk, self._memory = self._home / "disk", self._home / "memory"
        self._library = wall_clock
        self._offset = self._home / "offset"
        self._config = self._home / "config.yaml"
        self._disk.mkdir(parents=True)
        self.set_clock(0)
        spare = {f"spare-{place}": SPARE_PORT + place for place in range(SPARE_PROXIES)}
        proxies = [
            {"name": name, "listen": f"127.0.0.1:{port}", "upstream": f"127.0.0.1:{UPSTREAM_PORT}"}
            for name, port in (PROXIES | spare).items()
        ]
        self._config.write_text(json.dumps({"proxies": proxies}))
        self._memory.mkdir()
        run("mount", "-t", "tmpfs", "-o", f"size={DISK_MEBIBYTES + 1}m", "raftchaos-torture", str(self._memory))
        image = self._memory / "image"
        with image.open("wb") as file:
            file.truncate(DISK_MEBIBYTES * MEBI)
        run("mkfs.ext4", "-q", "-m", "0", str(image))
        run("mount", "-o", "loop", str(image), str(self._disk))  # unlike tmpfs it can hang
        self._frozen = False
        self.victims = [self._victim(place) for place in range(VICTIMS)]

    def _victim(self, place: int) -> subprocess.Popen[bytes]:
        """Its command line is like no other."""
        return subprocess.Popen(["sleep", f"{100_000 + VICTIMS * self.number + place}.{os.getpid()}"])

    @property
    def data(self) -> Path:
        """The data directory of its peer."""
        return self._disk / "data"

    # ---- its peer

    def start(self, join: str | None = None, token: str = "") -> None:
        """Start the peer, the first time with the address of another one and a token to join. Its output is added to
        `log`."""
        words = [
            "ip", "netns", "exec", self.namespace,
            sys.executable, "-m", "raftchaos.cli.main", "peer", "--name", self.name,
            "--listen", f"{self.address}:{API_PORT}", "--raft-listen", f"{self.address}:{RAFT_PORT}",
            "--data-dir", str(self.data), "--config", str(self._config),
            "--log-level", "debug",  # tells each injection, and they are counted
        ]  # fmt: skip
        if join is not None:
            words += ["--join", f"{join}:{API_PORT}"]
        more = {"LD_PRELOAD": str(self._library), "WALL_CLOCK_OFFSET": str(self._offset)}
        if token:
            more[JOIN_TOKEN_VARIABLE] = token
        with self.log.open("ab") as log:
            log.write(STARTED.encode())
            log.flush()
            self.process = subprocess.Popen(
                words,
                stdout=log,
                stderr=log,
                stdin=subprocess.DEVNULL,
                start_new_session=True,
                env={**os.environ, **more},
            )

    def ask(self, method: str, path: str, body: object = None, *, timeout: float = 4.0) -> Answer:
        """A request to its peer, from where the calling thread is."""
        return ask(self.login, self.address, method, path, body, timeout=timeout)

    def command(self, *words: str) -> str:
        """What a command of raftchaos says on this machine."""
        line = [sys.executable, "-m", "raftchaos.cli.main", *words, "--peer", f"{self.address}:{API_PORT}"]
        return run("ip", "netns", "exec", self.namespace, *line)

    @property
    def running(self) -> bool:
        """Whether the main process of its peer is there, frozen or not."""
        return self.process is not None and self.process.poll() is None

    @property
    def killed(self) -> bool:
        """Whether the main process of its peer has ended by SIGKILL."""
        return self.process is not None and self.process.poll() == -signal.SIGKILL

    @property
    def failing(self) -> bool:
        """Whether its peer has said that it cannot go on: then it reverts its faults and ends, in its own time."""
        return "the replica stops" in self.output().rpartition(STARTED)[2]

    def processes(self) -> list[psutil.Process]:
        """All processes of the machine that are no zombies."""
        found = []
        for pid in pids_in(self.namespace):
            with contextlib.suppress(psutil.NoSuchProcess):
                process = psutil.Process(pid)
                if process.status() != psutil.STATUS_ZOMBIE:
                    found.append(process)
        return found

    def kill(self) -> None:
        """SIGKILL of main; proxy and reaper live."""
        if self.process is not None:
            self.process.kill()
            self.process.wait(10)

    def kill_all(self) -> None:
        """SIGKILL of everything, as when the machine loses its power, but for the disk."""
        self.kill()
        for process in self.processes():
            with contextlib.suppress(psutil.NoSuchProcess):
                process.kill()
                process.wait(5)

    def stop(self) -> int:
        """A graceful end of the peer, which the kernel bounds; its exit code."""
        assert self.process is not None
        self.process.terminate()
        return self.process.wait(limits.SHUTDOWN_TIMEOUT + 5)

    def freeze(self) -> None:
        """SIGSTOP of main."""
        self._signal(signal.SIGSTOP)

    def thaw(self) -> None:
        """SIGCONT of main and all others."""
        self._signal(signal.SIGCONT)
        for process in self.processes():
            with contextlib.suppress(psutil.NoSuchProcess):
                process.resume()

    def freeze_all(self) -> None:
        """SIGSTOP of every process."""
        for process in self.processes():
            with contextlib.suppress(psutil.NoSuchProcess):
                process.suspend()

    def _signal(self, number: int) -> None:
        if self.running:
            assert self.process is not None
            self.process.send_signal(number)

    # ---- its disk and clock

    def fill_disk(self) -> None:
        """Until not one byte more fits."""
        with contextlib.suppress(OSError), (self._disk / "filling").open("wb", buffering=0) as file:
            while True:
                file.write(bytes(65_536))

    def free_disk(self) -> None:
        """Room again."""
        (self._disk / "filling").unlink(missing_ok=True)

    def hang_disk(self) -> None:
        """Who writes waits, as for a disk of the network whose server is gone."""
        run("fsfreeze", "-f", str(self._disk))
        self._frozen = True

    def thaw_disk(self) -> None:
        """It goes on."""
        if self._frozen:
            run("fsfreeze", "-u", str(self._disk))
            self._frozen = False

    def tear_log(self, part: float) -> str:
        """Leave a part (0 to 1) of a record at the end of the Raft log, as a write that was cut off does.

        Whole records stay: they may have been promised to others, and SIGKILL does not take them either. Returns what
        was done.
        """
        path = self.data / "raft" / "log"
        start = len(RAFT_LOG.header)
        at, body = list(checksummed.iter_records(path.read_bytes()[start:], start))[-1]
        record = checksummed.encode_record(body)
        torn = record[: max(1, min(len(record) - 1, int(len(record) * part)))]
        with path.open("r+b") as file:
            file.truncate(at)
            file.seek(at)
            file.write(torn)
        return f"{len(torn)} of {len(record)} bytes of a record"

    def set_clock(self, offset: int) -> None:
        """The wall clock is off by so many seconds from now on."""
        with open(self._offset, "r+b" if self._offset.exists() else "w+b") as file:
            file.write(struct.pack("<q", offset))

    # ---- looking

    def paused(self) -> list[int]:
        """Those of its victims that stand still."""
        return [one.pid for one in self.victims if psutil.Process(one.pid).status() == psutil.STATUS_STOPPED]

    def output(self) -> str:
        """Everything that all starts of its peer have said."""
        return self.log.read_text(errors="replace") if self.log.exists() else ""

    def close(self) -> None:
        """End everything on it and let go of its disk."""
        self.thaw_disk()
        self.thaw()
        self.kill_all()
        for victim in self.victims:
            victim.kill()
            victim.wait()
        for left in Path("/run/raftchaos").glob(f"{self.address}-{API_PORT}.*"):
            left.unlink(missing_ok=True)  # its namespace has another name for it than ours
        unmount(self._disk)
        unmount(self._memory)
        shutil.rmtree(self._home, ignore_errors=True)
