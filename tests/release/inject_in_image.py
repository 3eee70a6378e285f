"""A program that runs in the image, and injects and reverts each fault that needs a program, a library or a file.

It prints a JSON object with the outcome of each case. It can import only raftchaos and the tests' own modules.
"""

import asyncio
import contextlib
import json
import shutil
import socket
import subprocess
import sys
import tempfile
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

from raftchaos.common.errors import RaftchaosError
from raftchaos.faults.base import NodeContext
from raftchaos.faults.spec.safeguards import SELF_HARM
from tests.support.host import echo_program, name_server
from tests.support.host.fault_driver import FaultDriver

WORKS: Final = "works"
UNAVAILABLE: Final = "unavailable: "
_OWN_ADDRESS: Final = "10.77.0.1"
_CALLER_UID: Final = 2001
_REMOTE_HOST: Final = "10.77.0.2"
_TIMEOUT_SECONDS: Final = 60
_MEBIBYTE: Final = 1024 * 1024
_TARGET_PROCESS: Final = {"commandLine": "sleep 601"}

CASES: Final[list[tuple[str, dict[str, Any]]]] = [
    ("address_change", {"service": "caller", "dependency": f"{_OWN_ADDRESS}:8000", "name": "store.test"}),
    ("clock_offset", {"command": ["clock"]}),
    ("cpu_load", {"workers": 1, "percent": 10}),
    ("custom", {"plugin": "plugin"}),
    ("dead_connections", {"hosts": _REMOTE_HOST, "ports": 80}),
    ("frozen_server", {"hosts": _REMOTE_HOST, "ports": 80}),
    ("disk_fill", {"path": "/var/tmp", "bytes": 2 * _MEBIBYTE}),
    ("disk_io_load", {"path": "/var/tmp", "workers": 1}),
    ("dns_failure", {"servers": [_REMOTE_HOST]}),
    ("file_descriptors", {"count": 10}),
    ("file_descriptors", _TARGET_PROCESS),
    ("memory_pressure", {"bytes": 2 * _MEBIBYTE}),
    ("network_bandwidth", {"hosts": _REMOTE_HOST}),
    ("network_delay", {"hosts": _REMOTE_HOST, "delayMs": 100, "jitterMs": 10}),
    ("packet_loss", {"hosts": _REMOTE_HOST, "ports": 80}),
    ("packet_reject", {"hosts": _REMOTE_HOST}),
    *(("partition", {"hosts": _REMOTE_HOST, "protocol": protocol}) for protocol in ("tcp", "udp", "icmp")),
    ("process_pause", _TARGET_PROCESS),
    ("process_restart", {**_TARGET_PROCESS, "command": ["restart"]}),
    ("process_kill", _TARGET_PROCESS),  # This comes last, because the others need the process.
]
"""The fault types, each with parameters."""

_PLUGINS: Final = {
    "clock": "exec python3 -c 'import signal; signal.pause()'",
    "restart": "",
    "plugin/inject": "",
    "plugin/revert": "",
}


def case_name(fault_type: str, parameters: dict[str, Any]) -> str:
    """Return the key of a case in the program's output."""
    return f"{fault_type} {parameters}"


def _prepare_machine(plugins: Path) -> None:
    """Create the plug-ins, and a route to the remote host in the container's own network."""
    (plugins / "plugin").mkdir(parents=True, mode=0o755)
    for name, script in _PLUGINS.items():
        (plugins / name).write_text(f"#!/bin/sh\n{script}\n")
        (plugins / name).chmod(0o755)
    commands = [
        "link add wire type veth peer name other",
        f"address add {_OWN_ADDRESS}/24 dev wire",
        "link set wire up",
        "link set lo up",
    ]
    subprocess.run(["ip", "-batch", "-"], input="\n".join(commands), text=True, check=True)


@contextlib.contextmanager
def _calling_service() -> Iterator[None]:
    """Run the service `caller`, the server to which it is connected, and the name server at the default address."""
    with contextlib.ExitStack() as stack:
        names = stack.enter_context(socket.socket(socket.AF_INET, socket.SOCK_DGRAM))
        names.bind(("127.0.0.1", 53))
        threading.Thread(target=name_server.serve, args=(names, _OWN_ADDRESS, 30), daemon=True).start()
        server = stack.enter_context(socket.create_server((_OWN_ADDRESS, 8000)))
        server.settimeout(_TIMEOUT_SECONDS)
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        folder.chmod(0o755)
        script = shutil.copy(echo_program.__file__, folder / "caller.py")
        command = [sys.executable, str(script), "call", _OWN_ADDRESS, "8000"]
        caller = stack.enter_context(subprocess.Popen(command, user=_CALLER_UID, stdout=subprocess.DEVNULL))
        stack.callback(caller.kill)
        stack.enter_context(server.accept()[0])
        yield


async def _try_fault(fault_type: str, parameters: dict[str, Any], folder: Path) -> str:
    node = NodeContext("here", (), (SELF_HARM,))  # The container has only one file system.
    driver = FaultDriver(fault_type, parameters, folder, plugins=folder / "plugins", node=node)
    if reason := driver.fault.unsupported_reason():
        return UNAVAILABLE + reason
    try:
        await driver.inject()
        ended = await driver.fault.ended_early()
        effect = await driver.revert()
    except RaftchaosError as error:
        return str(error)
    if fault_type == "clock_offset" and not effect["affected"]:
        return "the command did not load libfaketime"
    return str(ended) if ended else WORKS


def main() -> None:
    """Try all cases, and print their outcomes."""
    with tempfile.TemporaryDirectory() as folder, subprocess.Popen(["sleep", "601"]) as target:
        _prepare_machine(Path(folder) / "plugins")
        with _calling_service():
            outcomes = {case_name(*case): asyncio.run(_try_fault(*case, Path(folder))) for case in CASES}
        target.kill()
    json.dump(outcomes, sys.stdout)


if __name__ == "__main__":
    main()
