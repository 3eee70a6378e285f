"""The operations of probes that need the rights of the peer's user.

These operations read secrets, run commands, count processes, and list pods with the peer's service account. The
sandboxed process cannot choose their arguments. It only names a probe, the experiment's definition of that probe
determines the operation, and only the data that the probe needs is returned.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
from typing import Any, Final

import psutil
from msgspec import convert

from raftchaos.errors import RaftchaosError
from raftchaos.kubernetes import Json, Kubernetes, pods_with, server_of_pod
from raftchaos.model.probe_failures import HelperFailed
from raftchaos.model.probes import declared
from raftchaos.model.probes.base import WebParameters
from raftchaos.model.probes.command import CommandParameters
from raftchaos.model.probes.kubernetes import KubernetesParameters
from raftchaos.model.probes.process import ProcessParameters
from raftchaos.model.resolved import ResolvedProbe
from raftchaos.patterns import is_like
from raftchaos.probes.asking import Allowed, CannotAsk
from raftchaos.probes.kept_secrets import with_secrets
from raftchaos.subprocesses import starting
from raftchaos.subprocesses.apart import Apart
from raftchaos.subprocesses.plugin_files import owner_of, program

_OUTPUT: Final = 64 * 1024


class Power:
    """The privileged operation of one probe. Only one call runs at a time."""

    def __init__(self, probe: ResolvedProbe, policy: Allowed) -> None:
        self._allowed = policy
        self._parameters = convert(probe.parameters, declared(probe.type).parameters)
        self._apart = Apart("what this probe needs of the peer")
        self._turn = asyncio.Lock()

    async def use(self, key: str) -> Any:
        """Perform the operation for the probe with this key. Raises ProbeUnavailableError or OSError.

        Returns:
            Depending on the probe type: an exit code and output, a number of processes, a list of pods, or secret
            headers.
        """
        parameters = self._parameters
        try:
            if isinstance(parameters, CommandParameters):
                async with self._turn:
                    return await _run(parameters.command, key, self._allowed)
            if isinstance(parameters, ProcessParameters):
                return await self._apart.run(count, parameters.name, parameters.command_line)
            if isinstance(parameters, KubernetesParameters):
                return await self._apart.run(pods, parameters)
            if isinstance(parameters, WebParameters):
                return await self._apart.run(with_secrets, self._allowed.secrets, parameters)
        except RaftchaosError as error:
            raise CannotAsk(HelperFailed(str(error))) from None
        raise CannotAsk(HelperFailed("it needs no rights of the peer"))


async def _run(argv: list[str], key: str, policy: Allowed) -> tuple[int | None, str]:
    """Run a command from the plug-in directory, and return its exit code and output.

    Any process that the command leaves behind in its process group is killed.
    """
    path = program(policy.plugins, argv[0], for_owner=True)
    options, variables = owner_of(path)
    process = await starting.start_async(
        [str(path), *argv[1:]],
        starting.small({**variables, "RAFTCHAOS_ID": key}),
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
        cwd=path.parent,
        start_new_session=True,
        **options,
    )
    output = await starting.until_ended(process, _OUTPUT)
    with contextlib.suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    return process.returncode, output


def count(name: str | None, command_line: str | None) -> int:
    """Return the number of running processes that match both patterns. A pattern of None matches every process.

    The patterns work as in process faults. A stopped process, such as one under `process_pause`, is not running.
    """
    match_count = 0
    for pid in psutil.pids():
        with contextlib.suppress(psutil.Error):
            process = psutil.Process(pid)
            argv = process.cmdline()
            process_names = (process.name(), argv[0].rpartition("/")[2] if argv else "")
            if (
                (name is None or any(is_like(name, process_name) for process_name in process_names))
                and (command_line is None or is_like(command_line, " ".join(argv)))
                and process.status() not in (psutil.STATUS_ZOMBIE, psutil.STATUS_STOPPED)
            ):
                match_count += 1
    return match_count


def pods(parameters: KubernetesParameters) -> list[Json]:
    """Return the selected pods, reduced to their status and the metadata that the probe needs."""
    selected_pods = pods_with(Kubernetes(server_of_pod()), parameters.namespace, parameters.selector or {})
    return [{"metadata": _known(pod["metadata"]), "status": pod["status"]} for pod in selected_pods]


def _known(metadata: Json) -> Json:
    return {name: metadata[name] for name in ("uid", "deletionTimestamp") if name in metadata}
