"""A machine of the cluster: a namespace, a small data disk, a wall clock, and the peer that runs on it."""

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

from raftchaos.common import limits
from raftchaos.common.records import checksummed
from raftchaos.common.records.formats import RAFT_LOG
from raftchaos.peer.start import JOIN_TOKEN_VARIABLE
from tests.system.torture.api_client import API_PORT, Answer, Login, ask
from tests.system.torture.network import Network, pids_in, run

RAFT_PORT = 7481
PROXIES = {"queue": 8001, "web": 8002}
"""The proxies of every node and their ports: sequential tasks touch `queue`, all others `web`."""
UPSTREAM_PORT = 9000
DISK_MEBIBYTES = 96
MEBI = 2**20
VICTIMS = 13
SPARE_PROXIES = 25
"""The numbers of idle processes to pause and of unused proxies, so that two runs never share a target."""
SPARE_PORT = 8100
STARTED = "---- started\n"


def build_wall_clock(folder: Path) -> Path:
    """Compile the preload library that offsets the wall clock of a process."""
    library = folder / "wallclock.so"
    run("cc", "-shared", "-fPIC", "-O1", "-o", str(library), str(Path(__file__).with_name("wallclock.c")), "-ldl")
    return library


def unmount(folder: Path) -> None:
    """Unmount a disk, lazily if it stays busy."""
    for _ in range(50):
        if subprocess.run(["umount", str(folder)], capture_output=True).returncode == 0:
            return
        time.sleep(0.1)  # The kernel releases a killed process's files a moment later.
    subprocess.run(["umount", "--lazy", str(folder)], capture_output=True)


class Machine:
    """A simulated machine. Machines are numbered from 1, and their peers are named `node-NUMBER`."""

    login: Login
    """The credentials for requests to the peer. They are set once the first peer runs."""

    def __init__(self, number: int, network: Network, root: Path, wall_clock: Path) -> None:
        self.number = number
        self.network = network
        self.name = f"node-{number}"
        self.address = network.address(number)
        self.namespace = network.namespace(number)
        self.log = root / f"{self.name}.log"
        self.process: subprocess.Popen[bytes] | None = None
        self._home = root / self.name
        self._disk = self._home / "disk"
        self._memory = self._home / "memory"
        self._library = wall_clock
        self._offset = self._home / "offset"
        self._config = self._home / "config.yaml"
        self._disk.mkdir(parents=True)
        self.set_clock(0)
        spare = {f"spare-{index}": SPARE_PORT + index for index in range(SPARE_PROXIES)}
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
        run("mount", "-o", "loop", str(image), str(self._disk))  # Unlike tmpfs, ext4 can be frozen.
        self._frozen = False
        self.victims = [self._victim(index) for index in range(VICTIMS)]

    def _victim(self, index: int) -> subprocess.Popen[bytes]:
        """Start an idle process with a unique command line."""
        return subprocess.Popen(["sleep", f"{100_000 + VICTIMS * self.number + index}.{os.getpid()}"])

    @property
    def data(self) -> Path:
        """The data directory of its peer."""
        return self._disk / "data"

    # ---- its peer

    def start(self, join: str | None = None, token: str = "") -> None:
        """Start the peer and append its output to `log`. The first start needs an address to join and a token."""
        arguments = [
            "ip",
            "netns",
            "exec",
            self.namespace,
            sys.executable,
            "-m",
            "raftchaos.cli.main",
            "peer",
            "--name",
            self.name,
            "--listen",
            f"{self.address}:{API_PORT}",
            "--raft-listen",
            f"{self.address}:{RAFT_PORT}",
            "--data-dir",
            str(self.data),
            "--config",
            str(self._config),
            "--log-level",
            "debug",  # This level logs each injection, which the test counts.
        ]
        if join is not None:
            arguments += ["--join", f"{join}:{API_PORT}"]
        environment = {"LD_PRELOAD": str(self._library), "WALL_CLOCK_OFFSET": str(self._offset)}
        if token:
            environment[JOIN_TOKEN_VARIABLE] = token
        with self.log.open("ab") as log:
            log.write(STARTED.encode())
            log.flush()
            self.process = subprocess.Popen(
                arguments,
                stdout=log,
                stderr=log,
                stdin=subprocess.DEVNULL,
                start_new_session=True,
                env={**os.environ, **environment},
            )

    def ask(self, method: str, path: str, body: object = None, *, timeout: float = 4.0) -> Answer:
        """Send a request to the peer from the calling thread's namespace."""
        return ask(self.login, self.address, method, path, body, timeout=timeout)

    def command(self, *arguments: str) -> str:
        """Run a raftchaos command on this machine and return its output."""
        line = [sys.executable, "-m", "raftchaos.cli.main", *arguments, "--peer", f"{self.address}:{API_PORT}"]
        return run("ip", "netns", "exec", self.namespace, *line)

    @property
    def running(self) -> bool:
        """Whether the peer's main process exists, frozen or not."""
        return self.process is not None and self.process.poll() is None

    @property
    def killed(self) -> bool:
        """Whether the main process of its peer has ended by SIGKILL."""
        return self.process is not None and self.process.poll() == -signal.SIGKILL

    def processes(self) -> list[psutil.Process]:
        """Return all processes of the machine except zombies."""
        alive = []
        for pid in pids_in(self.namespace):
            with contextlib.suppress(psutil.NoSuchProcess):
                process = psutil.Process(pid)
                if process.status() != psutil.STATUS_ZOMBIE:
                    alive.append(process)
        return alive

    def kill(self) -> None:
        """Send SIGKILL to the main process. The data plane and the reaper keep running."""
        if self.process is not None:
            self.process.kill()
            self.process.wait(10)

    def kill_all(self) -> None:
        """Send SIGKILL to every process, like a power cut that spares the disk."""
        self.kill()
        for process in self.processes():
            with contextlib.suppress(psutil.NoSuchProcess):
                process.kill()
                process.wait(5)

    def stop(self) -> int:
        """Stop the peer gracefully, which the kernel limits in time, and return its exit code."""
        assert self.process is not None
        self.process.terminate()
        return self.process.wait(limits.SHUTDOWN_TIMEOUT + 5)

    def freeze(self) -> None:
        """Send SIGSTOP to the main process."""
        self._signal(signal.SIGSTOP)

    def thaw(self) -> None:
        """Send SIGCONT to every process."""
        self._signal(signal.SIGCONT)
        for process in self.processes():
            with contextlib.suppress(psutil.NoSuchProcess):
                process.resume()

    def freeze_all(self) -> None:
        """Send SIGSTOP to every process."""
        for process in self.processes():
            with contextlib.suppress(psutil.NoSuchProcess):
                process.suspend()

    def _signal(self, number: int) -> None:
        if self.running:
            assert self.process is not None
            self.process.send_signal(number)

    # ---- its disk and clock

    def fill_disk(self) -> None:
        """Fill the disk to the last byte."""
        with contextlib.suppress(OSError), (self._disk / "filling").open("wb", buffering=0) as file:
            while True:
                file.write(bytes(65_536))

    def free_disk(self) -> None:
        """Free the space that `fill_disk` took."""
        (self._disk / "filling").unlink(missing_ok=True)

    def hang_disk(self) -> None:
        """Make writes block, as on a network disk whose server is gone."""
        run("fsfreeze", "-f", str(self._disk))
        self._frozen = True

    def thaw_disk(self) -> None:
        """Let writes proceed again."""
        if self._frozen:
            run("fsfreeze", "-u", str(self._disk))
            self._frozen = False

    def tear_log(self, part: float) -> str:
        """Cut the last record of the Raft log to a fraction (0 to 1) of its length, like an interrupted write.

        Earlier records stay, because they may have been acknowledged, and SIGKILL would not lose them either. Return a
        description of the damage.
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
        """Offset the wall clock by this many seconds from now on."""
        with open(self._offset, "r+b" if self._offset.exists() else "w+b") as file:
            file.write(struct.pack("<q", offset))

    # ---- inspection

    def paused(self) -> list[int]:
        """Return the PIDs of the victims that are paused."""
        return [victim.pid for victim in self.victims if psutil.Process(victim.pid).status() == psutil.STATUS_STOPPED]

    def output(self) -> str:
        """Return the peer's output from all of its starts."""
        return self.log.read_text(errors="replace") if self.log.exists() else ""

    def close(self) -> None:
        """End all processes of the machine and release its disk."""
        self.thaw_disk()
        self.thaw()
        self.kill_all()
        for victim in self.victims:
            victim.kill()
            victim.wait()
        unmount(self._disk)
        unmount(self._memory)
        shutil.rmtree(self._home, ignore_errors=True)
