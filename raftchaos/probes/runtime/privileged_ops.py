"""Probe operations that must run outside the sandbox, as the OS user that runs raftchaos.

A probe normally runs in a sandboxed process. The operations in this module read secrets, run commands, count processes,
and list pods with raftchaos's Kubernetes service account.

The sandboxed process sends only a probe's key. The operation and its arguments come from the probe's definition in the
experiment, so the sandboxed process cannot choose them. That process receives only the data that the probe needs. A
load obtains its secrets in the same way.
"""

import asyncio
import contextlib
import os
import signal
from typing import Any, Final

import psutil
from msgspec import convert

from raftchaos.common.errors import RaftchaosError
from raftchaos.common.network.kubernetes import Json, Kubernetes, in_cluster_url, list_pods
from raftchaos.common.schema.base import SpecModel
from raftchaos.common.schema.safe_regex import matches_shell_pattern
from raftchaos.common.subprocesses import spawn
from raftchaos.common.subprocesses.plugin_files import plugin_executable, run_as_owner_options
from raftchaos.common.system.threads import DedicatedThread
from raftchaos.measurements.probe_failures import HelperFailed
from raftchaos.probes.access.interface import ProbePolicy, ProbeUnavailableError
from raftchaos.probes.catalog import probe_type
from raftchaos.probes.catalog.base import WebParameters
from raftchaos.probes.catalog.command import CommandParameters
from raftchaos.probes.catalog.kubernetes import KubernetesParameters
from raftchaos.probes.catalog.process import ProcessParameters
from raftchaos.probes.runtime.secret_files import read_secrets
from raftchaos.probes.spec.load_parameters import LoadParameters
from raftchaos.probes.spec.resolved import ResolvedProbe

_MAX_OUTPUT_BYTES: Final = 64 * 1024

OperationOwner = ResolvedProbe | LoadParameters | WebParameters
"""A probe, a load, or the server of a query of metrics."""


class PrivilegedOperation:
    """The privileged operation of one probe or load. Only one call runs at a time."""

    def __init__(self, owner: OperationOwner, policy: ProbePolicy) -> None:
        self._policy = policy
        self._parameters: SpecModel
        if isinstance(owner, ResolvedProbe):
            self._parameters = convert(owner.parameters, probe_type(owner.type).parameters)
        else:
            self._parameters = owner
        self._thread = DedicatedThread("the probe's privileged operation")
        self._command_lock = asyncio.Lock()

    async def run(self, key: str) -> Any:
        """Perform the operation for the probe with this key. Raises ProbeUnavailableError or OSError.

        Returns:
            Depending on the probe type: an exit code and output, a number of processes, a list of pods, or secrets
            by name.
        """
        parameters = self._parameters
        try:
            if isinstance(parameters, CommandParameters):
                async with self._command_lock:
                    return await _run_command(parameters.command, key, self._policy)
            if isinstance(parameters, ProcessParameters):
                return await self._thread.run(count_processes, parameters.name, parameters.command_line)
            if isinstance(parameters, KubernetesParameters):
                return await self._thread.run(list_pod_statuses, parameters)
            if isinstance(parameters, WebParameters | LoadParameters):
                return await self._thread.run(read_secrets, self._policy.secret_dir, parameters)
        except RaftchaosError as error:
            raise ProbeUnavailableError(HelperFailed(str(error))) from None
        raise ProbeUnavailableError(HelperFailed("this probe has no privileged operation"))


async def _run_command(argv: list[str], key: str, policy: ProbePolicy) -> tuple[int | None, str]:
    """Run a command from the plug-in directory, and return its exit code and output.

    Any process that the command leaves behind in its process group is killed.
    """
    path = plugin_executable(policy.plugin_dir, argv[0], for_owner=True)
    process_options, owner_environment = run_as_owner_options(path)
    process = await spawn.start_async(
        [str(path), *argv[1:]],
        spawn.minimal_environment({**owner_environment, "RAFTCHAOS_ID": key}),
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
        cwd=path.parent,
        start_new_session=True,
        **process_options,
    )
    output = await spawn.wait_for_output(process, _MAX_OUTPUT_BYTES)
    with contextlib.suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    return process.returncode, output


def count_processes(name: str | None, command_line: str | None) -> int:
    """Return the number of running processes that match both patterns. A pattern of None matches every process.

    The patterns are shell-style globs. A stopped process, such as one that the fault `process_pause` has paused, does
    not count as running.
    """
    match_count = 0
    for pid in psutil.pids():
        with contextlib.suppress(psutil.Error):
            process = psutil.Process(pid)
            argv = process.cmdline()
            process_names = (process.name(), argv[0].rpartition("/")[2] if argv else "")
            if (
                (name is None or any(matches_shell_pattern(name, process_name) for process_name in process_names))
                and (command_line is None or matches_shell_pattern(command_line, " ".join(argv)))
                and process.status() not in (psutil.STATUS_ZOMBIE, psutil.STATUS_STOPPED)
            ):
                match_count += 1
    return match_count


def list_pod_statuses(parameters: KubernetesParameters) -> list[Json]:
    """Return the selected pods, reduced to their status and the metadata that the probe needs."""
    selected_pods = list_pods(Kubernetes(in_cluster_url()), parameters.namespace, parameters.selector or {})
    return [{"metadata": _minimal_metadata(pod["metadata"]), "status": pod["status"]} for pod in selected_pods]


def _minimal_metadata(metadata: Json) -> Json:
    return {name: metadata[name] for name in ("uid", "deletionTimestamp") if name in metadata}
