"""What questions need of the rights of the peer's user: secrets, commands, counts of processes, and the service account
of a pod.

The process that asks questions has no rights. It can only name a question; what is done for it is what the experiment
says there, and no more than that comes back.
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
    """What is done for one question, once at a time."""

    def __init__(self, probe: ResolvedProbe, allowed: Allowed) -> None:
        self._allowed = allowed
        self._parameters = convert(probe.parameters, declared(probe.type).parameters)
        self._apart = Apart("what this probe needs of the peer")
        self._turn = asyncio.Lock()

    async def use(self, key: str) -> Any:
        """Plain data, as the type of the probe needs it; `key` names the question. Raises CannotAsk and OSError."""
        wanted = self._parameters
        try:
            if isinstance(wanted, CommandParameters):
                async with self._turn:
                    return await _run(wanted.command, key, self._allowed)
            if isinstance(wanted, ProcessParameters):
                return await self._apart.run(count, wanted.name, wanted.command_line)
            if isinstance(wanted, KubernetesParameters):
                return await self._apart.run(pods, wanted)
            if isinstance(wanted, WebParameters):
                return await self._apart.run(with_secrets, self._allowed.secrets, wanted)
        except RaftchaosError as error:
            raise CannotAsk(HelperFailed(str(error))) from None
        raise CannotAsk(HelperFailed("it needs no rights of the peer"))


async def _run(words: list[str], key: str, allowed: Allowed) -> tuple[int | None, str]:
    """The exit code and the output of a command that the operator allows. Nothing of it is left running."""
    path = program(allowed.plugins, words[0], for_owner=True)
    options, variables = owner_of(path)
    process = await starting.start_async(
        [str(path), *words[1:]],
        starting.small({**variables, "RAFTCHAOS_ID": key}),
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
        cwd=path.parent,
        start_new_session=True,
        **options,
    )
    said = await starting.until_ended(process, _OUTPUT)
    with contextlib.suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    return process.returncode, said


def count(name: str | None, command_line: str | None) -> int:
    """How many processes run that match both patterns, each None matching all, as the faults of processes take them.
    One that is frozen, as by process_pause, does not run."""
    found = 0
    for pid in psutil.pids():
        with contextlib.suppress(psutil.Error):
            process = psutil.Process(pid)
            words = process.cmdline()
            names = (process.name(), words[0].rpartition("/")[2] if words else "")
            found += (
                (name is None or any(is_like(name, one) for one in names))
                and (command_line is None or is_like(command_line, " ".join(words)))
                and process.status() not in (psutil.STATUS_ZOMBIE, psutil.STATUS_STOPPED)
            )
    return found


def pods(wanted: KubernetesParameters) -> list[Json]:
    """The pods, without their specifications."""
    found = pods_with(Kubernetes(server_of_pod()), wanted.namespace, wanted.selector or {})
    return [{"metadata": _known(pod["metadata"]), "status": pod["status"]} for pod in found]


def _known(metadata: Json) -> Json:
    return {name: metadata[name] for name in ("uid", "deletionTimestamp") if name in metadata}
