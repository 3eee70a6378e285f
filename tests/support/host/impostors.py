"""Programs of an ordinary user that have the name of a service, and a cluster whose nodes have environments."""

import contextlib
import re
import secrets
import sys
from collections.abc import Iterator, Mapping
from enum import Enum, auto
from pathlib import Path
from typing import Final

from tests.support.host.simulated_hosts import Host, simulated_hosts
from tests.support.requirements import require_programs

IMPOSTOR_UID: Final = 3000
_PYTHON: Final = "/usr/bin/python3"
"""An interpreter that any user can run, even in a user namespace."""
_LISTENER: Final = """\
import socket, sys, time
IP_FREEBIND = 15
host, first_port, count = sys.argv[1], int(sys.argv[2]), int(sys.argv[3])
listeners = [socket.socket() for _ in range(count)]
for port, listener in enumerate(listeners, first_port):
    listener.setsockopt(socket.IPPROTO_IP, IP_FREEBIND, 1)
    listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    listener.bind((host, port))
    listener.listen()
print("listening", flush=True)
time.sleep(3600)
"""


class Claim(Enum):
    """How an impostor comes to listen at an address."""

    BIND = auto()
    """It binds to the address, whether or not its host has that."""
    OWN_NAMESPACE = auto()
    """It gives the address to a network namespace of its own."""


def start_impostor(host: Host, name: str, address: str, port: int, claim: Claim = Claim.BIND, ports: int = 1) -> None:
    """Start a program that listens on consecutive ports of an IPv4 address, and never answers. `STOP_PROGRAMS` ends it.

    For an impostor that answers, start a `Program` with `IMPOSTOR_UID`.
    """
    require_programs("python3", "prlimit", "setpriv", "unshare")
    folder = f"/run/impostor-{secrets.token_hex(4)}"
    (host.folder / "impostor.py").write_text(_LISTENER)
    host.run(f"install -Dm 644 {host.folder}/impostor.py {folder}/{name}.py")
    command = f"{_PYTHON} -I {folder}/{name}.py {address} {port} {ports}"
    if claim is Claim.OWN_NAMESPACE:
        command = f"unshare -rn sh -c 'ip link set lo up && ip address add {address}/32 dev lo && exec {command}'"
    as_user = f"prlimit --nofile={ports + 100} setpriv --reuid={IMPOSTOR_UID} --regid={IMPOSTOR_UID} --clear-groups"
    host.run(f'{as_user} {command} &> {folder}/log & PROGRAMS="$PROGRAMS $!"')
    host.repeat_until(f"cat {folder}/log", "listening")


@contextlib.contextmanager
def cluster_with_environments(folder: Path, environments: Mapping[str, str | None]) -> Iterator[list[Host]]:
    """Start a host with a peer for each node and its environment, at 10.78.0.N. Only the first peer votes."""
    require_programs("ip", "nft", "setpriv")
    with simulated_hosts(folder, list(environments)) as hosts:
        first_name = next(iter(environments))
        for host, (name, environment) in zip(hosts, environments.items(), strict=True):
            host.run(f"cd {host.folder}", f"export PATH={Path(sys.executable).parent}:$PATH OPENBLAS_NUM_THREADS=1")
            peer = f"raftchaos peer --name {name} --advertise {name}.example"
            peer += " --listen 0.0.0.0:7480 --raft-listen 0.0.0.0:7481"
            if environment is not None:
                peer += f" --environment {environment}"
            if name != first_name:
                (token,) = re.findall(r"RAFTCHAOS_JOIN_TOKEN=\S+", hosts[0].run("raftchaos token create --join"))
                peer = f"{token} {peer} --observer --join {first_name}.example:7480"
            host.run(f"{peer} &> peer.log &", "timeout 180 sh -c 'until raftchaos status --wait; do sleep 2; done'")
        yield hosts
