"""The real peers of the large cluster: three voters and an observer, with TLS."""

import contextlib
import json
import os
import re
import subprocess
import time
from pathlib import Path

import psutil

from benchmarks.processes import set_niceness

VOTERS = ("a", "b", "c")
OBSERVER = "observer"
COMMAND_TIMEOUT_SECONDS = 120.0
JOIN_SECONDS_PER_STAND_IN = 5.0
STAND_IN_NICENESS = -5  # They share one process, and would all lose their connections if it had to wait.
STAND_INS = Path(__file__).with_name("stand_ins.py")


class RealPeers:
    """Three voters and an observer of one installation, on the loopback interface."""

    def __init__(self, environment: Path, folder: Path, first_port: int, stack: contextlib.ExitStack) -> None:
        """Start the peers of the virtual environment `environment`. `stack` stops them."""
        self._programs = environment.absolute() / "bin"
        self._folder = folder
        self._stack = stack
        self._ports = {name: first_port + 2 * index for index, name in enumerate((*VOTERS, OBSERVER))}
        self._token_file = folder / "token"
        self.peers: dict[str, psutil.Process] = {}
        folder.mkdir()
        founder, *others = VOTERS
        self._start_peer(founder)
        self._token_file.touch(0o600)
        token = re.search(r"rcj1\S+", self.ask(founder, "token", "create", "--join", "--ttl", "24h"))
        assert token is not None
        self._token_file.write_text(token.group())
        join = ("--join", self._address(founder), "--token-file", str(self._token_file))
        for name in others:
            self._start_peer(name, *join)
        self._start_peer(OBSERVER, *join, "--observer")

    def leader(self) -> psutil.Process:
        """Return the leader's main process."""
        status = json.loads(self.ask(VOTERS[0], "status", "--output", "json"))
        assert len(status["quorum"]["voters"]) == len(VOTERS), status["quorum"]
        return self.peers[status["leader"]]

    def add_stand_ins(self, count: int, *options: str, name: str) -> None:
        """Add further observers, and wait until they have registered. Their program writes to the file NAME.log."""
        folder = self._folder / name
        folder.mkdir()
        arguments = (STAND_INS, str(count), self._address(VOTERS[0]), self._token_file, folder, *options)
        process = self._start(name, self._programs / "python", *arguments)
        set_niceness(process.pid, STAND_IN_NICENESS)
        deadline = time.monotonic() + count * JOIN_SECONDS_PER_STAND_IN
        while "registered\n" not in (output := (self._folder / f"{name}.log").read_text()):
            if process.poll() is not None or time.monotonic() > deadline:
                raise RuntimeError(f"the stand-ins did not register:\n{output[-3000:]}")
            time.sleep(1.0)

    def _address(self, name: str) -> str:
        return f"127.0.0.1:{self._ports[name]}"

    def _start_peer(self, name: str, *options: str) -> None:
        addresses = ("--listen", self._address(name), "--raft-listen", f"127.0.0.1:{self._ports[name] + 1}")
        identity = ("--name", name, "--data-dir", self._folder / name)
        process = self._start(name, self._programs / "raftchaos", "peer", *identity, *addresses, *options)
        self.peers[name] = psutil.Process(process.pid)
        self.ask(name, "status", "--wait")

    def _start(self, name: str, *command: str | Path) -> subprocess.Popen[bytes]:
        with (self._folder / f"{name}.log").open("wb") as log:
            process = subprocess.Popen(command, cwd=self._folder, stdout=log, stderr=log, start_new_session=True)
        self._stack.callback(process.wait, COMMAND_TIMEOUT_SECONDS)
        self._stack.callback(process.terminate)
        return process

    def ask(self, peer: str, *arguments: str) -> str:
        """Run a command against a peer, and return its output."""
        return subprocess.run(
            [self._programs / "raftchaos", *arguments],
            env=os.environ | {"RAFTCHAOS_PEER": self._address(peer)},
            cwd=self._folder,
            stdout=subprocess.PIPE,
            text=True,
            check=True,
            timeout=COMMAND_TIMEOUT_SECONDS,
        ).stdout
