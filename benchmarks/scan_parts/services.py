"""The scanned services and their workloads. Each public function starts new servers with new data."""

import shlex
import shutil
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from raftchaos.common.subprocesses.ports import free_port
from tests.applications.dependencies import POSTGRESQL, REDIS, STARTERS, database_url
from tests.applications.installation import install_from_pypi
from tests.applications.processes import ProcessGroup, SuiteError, is_listening
from tests.support.requirements import require_programs

_PROVIDER_PORT = 9731
"""The port is fixed, because the provider's name, and with it a fingerprint, contains it."""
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
