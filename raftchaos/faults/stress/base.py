"""The base class of the faults that run a stressor in a worker process.

The main process starts and stops the worker. It also tells the worker about each renewal of the lease.

An injection's undo step contains the token of its worker. The counter `affected` is zero if the stressor consumed
nothing.
"""

import asyncio
import contextlib
import json
import os
import subprocess
from abc import abstractmethod
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from raftchaos.common.errors import InjectionFailed, NotFound, Refused
from raftchaos.common.schema.fault_type import FaultType, Parameters
from raftchaos.common.subprocesses import spawn
from raftchaos.common.system.threads import run_blocking
from raftchaos.faults.base import CatalogFault, EndedInjections, Host, NodeContext, TargetGone
from raftchaos.faults.journal.records import UndoStep
from raftchaos.faults.machine import cgroups, pods, process_tree, selector
from raftchaos.faults.machine.procfs import ProcessStatus, oldest_pid, read_process
from raftchaos.faults.spec.resolved import Pod
from raftchaos.faults.stress import progress_file, undo
from raftchaos.faults.stress.stressors import Stressor
from raftchaos.faults.target_cache import TargetCache

_GRACE_PERIOD_SECONDS: Final = 0.6  # A worker that takes longer to stop is killed.

_POLL_INTERVAL_SECONDS: Final = 0.02
_IDENTITY_FILE: Final = "what"
"""The file in an injection's folder that holds its fault type, key and target."""
_WORKER_MODULE: Final = "raftchaos.faults.stress.worker"


@dataclass(slots=True)
class _StressorInjection:
    """The state of one injection of a stressor."""

    step: UndoStep
    """The undo step that stops the stressor."""
    container_process: ProcessStatus | None = None
    """A process of the container in which the stressor runs, if the target is a pod."""
    process: spawn.Process | None = None
    effect: dict[str, int] | None = None
    """The final counters, once the stressor has been stopped."""

    @property
    def folder(self) -> Path:
        """The directory of the progress file, in which the worker reports its state and counters."""
        return Path(self.step["folder"])

    def stop(self) -> None:
        """Run the undo step and store its result in `effect`. Raises `RevertFailed`.

        This method runs in a thread. It stores the result itself, so the result survives if the task that awaits the
        thread is cancelled.
        """
        self.effect = {"affected": 0, **undo.stop_stressor(self.step)}


def resource_target(resource_name: str, pod: Pod | None) -> str:
    """Return the target name for a resource (such as the CPU) of a pod, or of the node if `pod` is None."""
    return resource_name if pod is None else selector.make_target_name(resource_name, f"pod={pod}")


class StressorFault[P: Parameters](CatalogFault[P]):
    """A fault that runs a stressor. Subclasses define the targets, and the stressor's parameters and files."""

    # The worker exits by itself when the lease expires, so it needs each renewal.
    holds_deadline = True

    def __init__(self, catalog: FaultType, parameters: type[P], host: Host) -> None:
        super().__init__(catalog, parameters, host)
        self._injections: dict[tuple[str, str], _StressorInjection] = {}
        self._state_dir = host.data_dir / "faults"
        self._container_processes: TargetCache[ProcessStatus | None] = TargetCache()

    @abstractmethod
    def stressor_parameters(self, parameters: P, target: str, files: list[str]) -> dict[str, Any]:
        """Return the parameters for the stressor. `files` is the result of `created_paths`."""

    @abstractmethod
    def stressor_class(self, parameters: P, target: str) -> type[Stressor]:
        """Return the class of the stressor that the worker runs."""

    def resolve_targets(self, node: NodeContext, check_target: Callable[[Pod | None], str]) -> tuple[str, ...]:
        """Return one target per selected pod, or a single target for the node if no pods are selected.

        Args:
            check_target: Checks that enough of the resource is available and returns the target's name, or raises
                `Refused`. It is called once for each pod, or once with None for the node. During a call for a pod,
                resources are measured in that pod's cgroups.
        """
        if not node.pods:
            return (check_target(None),)
        names = []
        for pod in node.pods:
            container_process = read_process(oldest_pid(pods.pod_pids(pod)))
            # Without a process from the pod, the cgroups of raftchaos itself would be measured.
            if container_process is None:
                raise NotFound(f"the pod {pod} has just ended", hint="submit the task again")
            with cgroups.use_cgroups_of(container_process.pid):
                if not cgroups.current_cgroup_dirs():
                    raise Refused(f"cannot find the control group of the pod {pod}", hint="start the peer with hostPID")
                names.append(check_target(pod))
            self._container_processes[names[-1]] = container_process
        return tuple(sorted(names))

    def limits_of(self, target: str) -> contextlib.AbstractContextManager[None]:
        """Return a context manager within which free resources and limits are measured in the target's cgroups."""
        container_process = self._container_processes.get(target)
        return cgroups.use_cgroups_of(0 if container_process is None else container_process.pid)

    def created_paths(self, target: str, token: str) -> list[str]:
        """Return the files and directories that the stressor creates and the undo step removes."""
        return []

    def undo_steps(self, key: str, target: str) -> list[UndoStep]:
        """Register a new injection, and return the undo step that kills its processes and removes its files.

        This is called before `inject`, so the processes and files do not exist yet.
        """
        token = process_tree.make_token(self._host.owner_id, key, target)
        container_process = self._container_processes.get(target)
        cgroup = cgroups.stressor_cgroup_path(token) if container_process is None else None
        step = {
            "do": "resources.end",
            "token": token,
            "cgroup": cgroup or "",
            "folder": str(self._state_dir / token),
            "files": self.created_paths(target, token),
        }
        self._injections[key, target] = _StressorInjection(step, container_process)
        return [step]

    async def inject(self, key: str, target: str, parameters: P, seed: int, lease_end: float) -> None:
        """Start the worker and wait until its stressor is running."""
        injection = self._injections[key, target]
        injection.effect = None
        try:
            with self.limits_of(target):
                stressor_parameters = self.stressor_parameters(parameters, target, list(injection.step["files"]))
                container_cgroups = cgroups.current_cgroup_dirs() if injection.container_process is not None else []
            # Create both directories explicitly, because `mkdir(parents=True)` does not apply `mode` to parents.
            for folder in (self._state_dir, injection.folder):
                folder.mkdir(mode=0o700, exist_ok=True)
            identity = {"type": self.type, "key": key, "target": target}
            undo.append_private(injection.folder / _IDENTITY_FILE, json.dumps(identity))
            cgroups.create_cgroup(injection.step["cgroup"])
            stressor_class = self.stressor_class(parameters, target)
            config = {
                "stressor": f"{stressor_class.__module__}:{stressor_class.__name__}",
                "parameters": stressor_parameters,
                "deadline": lease_end,
                "container_cgroups": container_cgroups,
            }
            injection.process = self._start_worker(injection, config)
            await self._wait_until_running(injection)
        except OSError as error:
            raise InjectionFailed(f"the stressor process cannot be started: {error}") from None

    def _start_worker(self, injection: _StressorInjection, config: dict[str, Any]) -> spawn.Process:
        """Start the worker and send it its configuration. Raises `OSError`.

        This must run in the event loop's thread, because the worker is killed when the thread that started it ends.
        """
        process = spawn.start(
            spawn.python_command("-m", _WORKER_MODULE),
            spawn.inherited_environment({process_tree.TOKEN_VARIABLE: injection.step["token"]}),
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            start_new_session=True,
        )
        process_config = {"parent": os.getpid(), "folder": injection.step["folder"], "cgroup": injection.step["cgroup"]}
        process_config["container_pid"] = 0 if injection.container_process is None else injection.container_process.pid
        _send_line(process, json.dumps({**config, **process_config}))
        return process

    async def _wait_until_running(self, injection: _StressorInjection) -> None:
        assert injection.process is not None
        while not (progress := progress_file.read_progress(injection.folder)).is_running:
            exit_code = injection.process.poll()
            if exit_code is not None:
                problem = progress_file.read_progress(injection.folder).error or f"it ended with exit code {exit_code}"
                raise InjectionFailed(f"the stressor process failed to start: {problem}")
            if progress.error:
                raise InjectionFailed(f"the stressor process failed to start: {progress.error}")
            await asyncio.sleep(_POLL_INTERVAL_SECONDS)

    async def revert(self, key: str, target: str) -> dict[str, int]:
        """Let the worker exit so that its counters are complete, then kill and remove whatever remains."""
        injection = self._injections.get((key, target))
        if injection is None:
            return {"affected": 0}
        if injection.effect is None:
            if injection.process is not None:
                await _stop_gracefully(injection.process)
            await run_blocking(injection.stop)
        if injection.process is not None:
            await run_blocking(injection.process.wait)
            injection.process = None
        assert injection.effect is not None
        return injection.effect

    async def renew(self, lease_end: float) -> None:
        """Send the new end of the lease to every worker."""
        for injection in self._injections.values():
            if injection.process is not None and injection.effect is None:
                _send_line(injection.process, repr(lease_end))

    async def ended_early(self) -> EndedInjections:
        """Return the injections whose container has ended, or whose worker has exited or was killed."""
        reasons: dict[tuple[str, str], str | TargetGone] = {}
        for (key, target), injection in self._injections.items():
            # Look at the worker first, because it exits after its container.
            exit_code = None if injection.process is None else injection.process.poll()
            if injection.container_process is not None and not injection.container_process.is_still_running():
                reasons[key, target] = TargetGone(f"the container has exited ({target})")
            elif exit_code is not None and injection.effect is None:
                error = progress_file.read_progress(injection.folder).error
                reasons[key, target] = error or f"the stressor process ended with exit code {exit_code}"
        return reasons

    async def effects(self, key: str, target: str) -> dict[str, int]:
        """Return the counters that the worker reported last."""
        injection = self._injections.get((key, target))
        if injection is None:
            return {"affected": 0}
        return (
            dict(injection.effect)
            if injection.effect is not None
            else dict(progress_file.read_progress(injection.folder).effect)
        )

    async def forget(self, key: str, target: str) -> None:
        """Discard the state of an injection."""
        self._injections.pop((key, target), None)

    async def observe(self) -> list[tuple[str, str]] | None:
        """Return the key and target of each injection of this fault type that still has a process or file.

        This includes injections that were started before raftchaos last restarted.
        """
        return await asyncio.to_thread(self._observe)

    def _observe(self) -> list[tuple[str, str]]:
        active = []
        pids_by_token = process_tree.scan_stressors()
        for identity_file in sorted(self._state_dir.glob(f"*/{_IDENTITY_FILE}")):
            with contextlib.suppress(OSError, ValueError, KeyError, TypeError):
                identity = json.loads(identity_file.read_text())
                token = identity_file.parent.name
                target = str(identity["target"])
                if identity["type"] == self.type and (
                    token in pids_by_token or any(os.path.exists(path) for path in self.created_paths(target, token))
                ):
                    active.append((str(identity["key"]), target))
        return active


async def _stop_gracefully(process: spawn.Process) -> None:
    """Close a worker's input and wait briefly for it to exit."""
    assert process.stdin is not None
    with contextlib.suppress(OSError):
        process.stdin.close()
    loop = asyncio.get_running_loop()
    deadline = loop.time() + _GRACE_PERIOD_SECONDS
    while process.poll() is None and loop.time() < deadline:  # noqa: ASYNC110 - there is no event to wait for
        await asyncio.sleep(_POLL_INTERVAL_SECONDS)


def _send_line(process: spawn.Process, line: str) -> None:
    """Send a line to a worker, ignoring errors. A worker that misses its renewals exits when the lease expires."""
    assert process.stdin is not None
    with contextlib.suppress(OSError, ValueError):
        os.set_blocking(process.stdin.fileno(), False)
        os.write(process.stdin.fileno(), line.encode() + b"\n")
