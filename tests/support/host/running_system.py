"""A system that is already running on three simulated hosts, with a peer on each. It needs root.

| host | address | programs, each with a user of its own |
|---|---|---|
| a | 10.78.0.1 | nginx (80), postgres (5432), redis-server (6379), rates (9100), on request prometheus (9090) |
| b, c | 10.78.0.2, 10.78.0.3 | shop (8000), which is `tests.support.services.cart_service` |

nginx is `shop.example`. It tries the other instance after an error, and so hides a broken one from its clients.
"""

import contextlib
import json
import re
import shlex
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Final, NamedTuple

from tests.support.host.simulated_hosts import Host, simulated_hosts
from tests.support.requirements import require, require_programs
from tests.support.services import cart_service

SHOP_URL: Final = "http://shop.example/cart"
PROMETHEUS_URL: Final = "http://a.example:9090"
_SERVERS: Final = "10.78.0.1"
_INSTANCES: Final = (f"10.78.0.2:{cart_service.PORT}", f"10.78.0.3:{cart_service.PORT}")
FILES: Final = "/run/system"
"""A folder that each host has for itself, and that all its users can write to."""
_PEER_COMMAND: Final = "raftchaos peer --advertise $(hostname).example --listen 0.0.0.0:7480 --raft-listen 0.0.0.0:7481"
_NGINX_CONFIG: Final = f"""
daemon off; pid {FILES}/nginx.pid; error_log stderr; user www-data;
events {{}}
http {{
    access_log off;
    upstream shop {{ server {_INSTANCES[0]}; server {_INSTANCES[1]}; }}
    server {{
        listen 80;
        location / {{
            proxy_pass http://shop; proxy_connect_timeout 300ms; proxy_next_upstream error timeout http_503;
        }}
    }}
}}
"""
_RATES_PROGRAM: Final = f"""
from http.server import HTTPServer, SimpleHTTPRequestHandler
HTTPServer(("0.0.0.0", {cart_service.RATES_PORT}), SimpleHTTPRequestHandler).serve_forever()
"""
_SUPERVISOR: Final = """
import os, signal, subprocess, sys, time
from pathlib import Path
name = Path(sys.argv[0]).name.removeprefix("restart-")
starts = Path("{folder}", name + ".starts")
if starts.exists():
    os.kill(int(starts.read_text().split()[-1]), signal.SIGKILL)
    time.sleep(1)
rights = ["--securebits=+no_setuid_fixup", "--inh-caps=+dac_override", "--ambient-caps=+dac_override"]
command = ["/usr/bin/setpriv", "--reuid=" + name, *rights, "/usr/local/bin/" + name]
with Path("{folder}", name + ".log").open("a") as log, starts.open("a") as pids:
    process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True)
    print(process.pid, file=pids)
"""
"""The command that starts a program as its own user, in place of the last one, and notes each process ID."""


class Request(NamedTuple):
    """A request of curl, which knows nothing of raftchaos."""

    started_at: float
    """In seconds since the epoch."""
    status: int
    """The status, or 0 if there was no response within three seconds."""
    seconds: float


class RunningSystem(NamedTuple):
    """Root's shell on each host. It is in the host's own folder, and has `raftchaos` in its path."""

    a: Host
    b: Host
    c: Host

    def start_shops(self, *, is_repaired: bool) -> None:
        """Start both instances of the shop, in place of any that are running."""
        for host in (self.b, self.c):
            stop_shop(host)
            start_shop(host, is_repaired=is_repaired)
        for instance in _INSTANCES:
            wait_for(self.a, f"curl -fsm 5 http://{instance}/cart")

    def start_prometheus(self) -> None:
        """Start a Prometheus that scrapes `shop_requests_total` every five seconds."""
        require_programs("prometheus")
        job = {"job_name": "shop", "scrape_interval": "5s", "static_configs": [{"targets": _INSTANCES}]}
        _write(self.a, f"{FILES}/prometheus.yml", json.dumps({"scrape_configs": [job]}))
        options = f"--config.file={FILES}/prometheus.yml --storage.tsdb.path={FILES}/metrics"
        start_as(self.a, "prometheus", f"prometheus {options}")
        wait_for(self.a, f"curl -fsm 5 {PROMETHEUS_URL}/api/v1/query?query=shop_requests_total | grep instance")

    def start_client(self, name: str, url: str = SHOP_URL) -> None:
        """Request a URL from the host a, about twice a second."""
        request = f'curl -so /dev/null -m 3 -w "$EPOCHREALTIME %{{http_code}} %{{time_total}}\\n" {url}'
        self.a.run(f"while sleep 0.5; do {request}; done > {self.a.folder}/{name}.requests &")

    def requests_of(self, name: str) -> list[Request]:
        """Return the requests that a client has completed so far."""
        rows = map(str.split, (self.a.folder / f"{name}.requests").read_text().splitlines())
        return [Request(float(started_at), int(status), float(seconds)) for started_at, status, seconds in rows]


@contextlib.contextmanager
def running_system(folder: Path, *, is_repaired: bool = True) -> Iterator[RunningSystem]:
    """Start the system and then its peers. Each program's output is in `folder/HOST/NAME.log`."""
    require_programs("nginx", "redis-server", "curl", "ip", "nft")
    with simulated_hosts(folder, "abc") as hosts:
        system = RunningSystem(*hosts)
        for host in hosts:
            host.run(
                f"cd {host.folder} && mkdir -m 1777 {FILES} && echo {_SERVERS} shop.example >> /etc/hosts",
                f"export PATH={Path(sys.executable).parent}:$PATH OPENBLAS_NUM_THREADS=1",
            )
            install_script(host, "shop", Path(cart_service.__file__).read_text())
        _start_servers(system.a)
        system.start_shops(is_repaired=is_repaired)
        _start_peers(system)
        yield system


def start_shop(host: Host, *, is_repaired: bool = True) -> None:
    """Start an instance of the shop, without waiting for it."""
    start_as(host, "shop", f"shop {_SERVERS} {'repaired' if is_repaired else 'weak'}")
    host.run("SHOP=$!")


def stop_shop(host: Host) -> None:
    """Stop a host's instance of the shop, if it has one."""
    host.run('if [ -n "$SHOP" ]; then kill $SHOP; wait $SHOP || true; SHOP=; fi')


def kill_peer(host: Host) -> None:
    """Kill the main process of a host's peer."""
    host.run("kill -KILL $PEER; wait $PEER || true")


def restart_peer(host: Host) -> None:
    """Start a killed peer again, and wait until it is ready."""
    host.run(f"{_PEER_COMMAND} &>> peer.log &", "PEER=$!")
    wait_for(host, "raftchaos status --wait")


def start_postgres(host: Host, *settings: str) -> None:
    """Start a PostgreSQL that trusts the user `shop`, with further options, and wait until it is ready."""
    installations = sorted(Path("/usr/lib/postgresql").glob("*/bin"))
    require(bool(installations), "PostgreSQL: apt-get install postgresql")
    programs = installations[-1]
    data = f"{FILES}/postgres"
    start_as(host, "postgres", f"{programs}/initdb -D {data} --auth=trust --username=shop --no-sync")
    host.run("wait $!", f"echo host all all samenet trust >> {data}/pg_hba.conf")
    # Unlike the default, this kind of shared memory leaves no files in the machine's /dev/shm.
    options = f"-h 0.0.0.0 -k {FILES} --fsync=off --dynamic_shared_memory_type=mmap"
    start_as(host, "postgres", f"{programs}/postgres -D {data} {options} {' '.join(settings)}")
    wait_for(host, f"{programs}/pg_isready --host={_SERVERS}")


def _start_servers(host: Host) -> None:
    start_postgres(host)
    start_as(host, "redis", "redis-server --protected-mode no --save ''")
    install_script(host, "rates", _RATES_PROGRAM)
    start_as(host, "rates", "rates")
    _write(host, f"{FILES}/nginx.conf", _NGINX_CONFIG)
    host.run(f"nginx -e stderr -c {FILES}/nginx.conf &> nginx.log &")


def _start_peers(system: RunningSystem) -> None:
    system.a.run(f"{_PEER_COMMAND} &> peer.log &", "PEER=$!")
    wait_for(system.a, "raftchaos status --wait")
    (token,) = re.findall(r"RAFTCHAOS_JOIN_TOKEN=\S+", system.a.run("raftchaos token create --join"))
    for host in (system.b, system.c):
        host.run(f"{token} {_PEER_COMMAND} --join a.example:7480 &> peer.log &", "PEER=$!")
    for host in (system.b, system.c):
        wait_for(host, "raftchaos status --wait")


def start_as(host: Host, user: str, command: str) -> None:
    """Start a command in the background as a user, who may read the interpreter even in root's home."""
    rights = "--securebits=+no_setuid_fixup --inh-caps=+dac_override --ambient-caps=+dac_override"
    as_user = f"setpriv --reuid={user} --regid={user} --clear-groups {rights}"
    host.run(
        f"id {user} || useradd --system --no-log-init --user-group {user}",
        f"env --chdir={FILES} {as_user} {command} &>> {host.folder}/{user}.log &",
    )


def start_restartable(host: Host, name: str, source: str) -> None:
    """Start a Python program as a user of that name. The command `restart-NAME` in `FILES` replaces its process."""
    install_script(host, name, source)
    install_script(host, f"restart-{name}", _SUPERVISOR.format(folder=host.folder))
    host.run(
        f"useradd --system --no-log-init {name}", f"mv /usr/local/bin/restart-{name} {FILES}", f"{FILES}/restart-{name}"
    )


def install_script(host: Host, name: str, source: str) -> None:
    """Make a Python program a command of the host, so that discovery gives it that name."""
    _write(host, f"/usr/local/bin/{name}", f"#!{sys.executable}\n{source}")
    host.run(f"chmod 755 /usr/local/bin/{name}")


def _write(host: Host, path: str, text: str) -> None:
    draft = host.folder / ".draft"
    draft.write_text(text)
    host.run(f"install -m 644 {draft} {path}")


def wait_for(host: Host, command: str) -> None:
    """Repeat a command until it succeeds."""
    host.run(f"timeout 180 bash -c {shlex.quote(f'until {command}; do sleep 1; done')}")
