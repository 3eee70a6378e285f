"""The scanned services and their workloads. Each public function starts new servers with new data."""

from __future__ import annotations

import re
import shlex
import shutil
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from raftchaos.common.subprocesses.ports import free_port
from tests.applications.application import Deployment, FlowApplication
from tests.applications.dependencies import POSTGRESQL, REDIS, STARTERS, database_url
from tests.applications.installation import install_from_pypi
from tests.applications.processes import ProcessGroup, SuiteError, is_listening
from tests.applications.scan import prepare_flows
from tests.support.doc_pages import files_to_save, read_page, shell_commands
from tests.support.requirements import require_programs

_PROVIDER_PORT = 9731
"""The port is fixed, because the provider's name, and with it a fingerprint, contains it."""
_TUTORIAL_SHOP_PORT = "9000"
_TUTORIAL_PROVIDER_PORT = "9001"
_FOLDER = Path(__file__).parent


class Invocation(NamedTuple):
    """The arguments of `raftchaos scan`, and the variables that the service needs."""

    arguments: Sequence[str | Path]
    environment: Mapping[str, str]


class _Api(NamedTuple):
    origin: str
    requests: Sequence[str]
    command: Sequence[str | Path]
    environment: Mapping[str, str]


def requests_to_api(processes: ProcessGroup, *, resources: int) -> Invocation:
    """Prepare a scan of the five endpoints of each resource, and of `/ping`, which uses no dependency."""
    api = _prepare_api(processes, resources)
    urls = [f"--url={request}" for request in (f"{api.origin}/ping", *api.requests)]
    return Invocation([*urls, "--", *api.command], api.environment)


def flow_through_api(processes: ProcessGroup) -> Invocation:
    """Prepare a scan of a flow that lists, creates, reads and charges."""
    require_programs("curl")
    api = _prepare_api(processes, resources=1)
    url = f"{api.origin}/kindaa"
    steps = [[url], ["--json", '{"title": "tea"}', url], [f"{url}/1"], ["--json", "{}", f"{url}/1/charge"]]
    flow = " && ".join(shlex.join(["curl", "--fail", "--silent", *step]) for step in steps)
    return Invocation([f"--flow={flow}", "--", *api.command], api.environment)


def flows_through_application(processes: ProcessGroup, application: FlowApplication) -> Invocation:
    """Prepare a scan of the flows of a real application."""
    server_ports = {name: STARTERS[name](processes) for name in application.dependencies}
    server, options = prepare_flows(
        application, Deployment(processes, application.install(), free_port(), server_ports)
    )
    return Invocation([*options, "--", *server.command], server.environment)


def tutorial_shop(processes: ProcessGroup) -> Invocation:
    """Prepare the first scan of the tutorial, with its files and its arguments, but on free ports."""
    require_programs("curl")
    ports = {_TUTORIAL_SHOP_PORT: free_port(), _TUTORIAL_PROVIDER_PORT: free_port()}
    documented_port = re.compile(rf"\b(?:{'|'.join(ports)})\b")
    page = documented_port.sub(lambda match: str(ports[match[0]]), read_page("tutorials/scan"))
    for name, text in files_to_save(page).items():
        (processes.folder / name).write_text(text)
    processes.start("provider", [sys.executable, "payments.py"])
    processes.wait_until(lambda: is_listening(ports[_TUTORIAL_PROVIDER_PORT]), "the provider listens")
    scan = next(command for command in shell_commands(page) if command.startswith("raftchaos scan "))
    return Invocation(shlex.split(scan.removeprefix("raftchaos scan ")), {})


def _prepare_api(processes: ProcessGroup, resources: int) -> _Api:
    if is_listening(_PROVIDER_PORT):
        raise SuiteError(f"The port {_PROVIDER_PORT} must be free.")
    programs = install_from_pypi("wide-api")
    processes.start("provider", [sys.executable, _FOLDER / "wide_provider.py", str(_PROVIDER_PORT)])
    processes.wait_until(lambda: is_listening(_PROVIDER_PORT), "the provider listens")
    environment = {
        "RESOURCES": str(resources),
        "DATABASE_URL": database_url(STARTERS[POSTGRESQL](processes)),
        "REDIS_PORT": str(STARTERS[REDIS](processes)),
        "PROVIDER_URL": f"http://127.0.0.1:{_PROVIDER_PORT}",
    }
    shutil.copy(_FOLDER / "wide_api.py", processes.folder / "app.py")
    requests = processes.run([programs / "python", "app.py"], environment).splitlines()
    port = free_port()
    command = [programs / "uvicorn", "app:counted_app", f"--port={port}", "--no-access-log"]
    return _Api(f"http://127.0.0.1:{port}", requests, command, environment)
