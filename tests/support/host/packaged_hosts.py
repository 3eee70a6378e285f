"""Hosts with real systemd and its journal on one network, on which a test installs the .deb or the .rpm."""

import contextlib
import re
import shutil
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

from tests.support.host.simulated_hosts import addresses_of, connect, network_switch
from tests.support.host.systemd_host import SystemdHost, booted_host

_JOURNAL_SOCKET: Final = """[Unit]
DefaultDependencies=no
[Socket]
ListenStream=/run/systemd/journal/stdout
ListenDatagram=/run/systemd/journal/socket
PassCredentials=yes
"""
_JOURNAL_SERVICE: Final = """[Unit]
DefaultDependencies=no
Requires=systemd-journald.socket
After=systemd-journald.socket
[Service]
Type=notify
ExecStart=/lib/systemd/systemd-journald
StandardOutput=null
"""


@contextlib.contextmanager
def hosts_with_package(folder: Path, names: Sequence[str], package: Path) -> Iterator[list[SystemdHost]]:
    """Boot a host for each name. The package is in the folder of its shell, but is not installed."""
    with contextlib.ExitStack() as cleanup:
        switch = cleanup.enter_context(network_switch(folder))
        hosts = []
        for name, address in addresses_of(names).items():
            (folder / name).mkdir()
            copy = Path(shutil.copy(package, folder / name))
            cleanup.callback(copy.unlink)
            host = cleanup.enter_context(booted_host(folder / name, owns_processor=False))
            connect(switch, host, host.systemd.pid, address)
            host.write("/etc/systemd/system/systemd-journald.socket", _JOURNAL_SOCKET)
            host.write("/etc/systemd/system/systemd-journald.service", _JOURNAL_SERVICE)
            host.write("/etc/systemd/system/multi-user.target", "[Unit]\n")
            host.write("/etc/hosts", f"127.0.0.1 localhost\n127.0.1.1 {name}\n")
            host.run(f"hostname {name}", "systemctl daemon-reload", "systemctl start systemd-journald")
            hosts.append(host)
        yield hosts


def printed_join_command(output: str) -> str:
    """Return the command in the output of `raftchaos token create --join`."""
    (command,) = re.findall(r"^RAFTCHAOS_JOIN_TOKEN=.*", output, re.MULTILINE)
    return str(command)
