"""A fault made by a helper process: main starts it, sends it the end of the lease, and ends it."""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import subprocess
from abc import abstractmethod
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final, Generic, TypeVar

from raftchaos.errors import InjectionFailed, NotFound, Refused
from raftchaos.faults.base import CatalogueFault, Host, Lost, NodeContext
from raftchaos.faults.processes import pods, selecting
from raftchaos.faults.processes.proc import Process, first_of, process
from raftchaos.faults.recent import Recent
from raftchaos.faults.resources import counts, groups, marks, own_groups, undo
from raftchaos.faults.threads import blocking
from raftchaos.faults.undo_records import Step
from raftchaos.model.faults import FaultType
from raftchaos.model.parameters import Parameters
from raftchaos.model.resolved import Pod
from raftchaos.subprocesses import starting

_HELPER_STOP: Final = 0.6  # a process that runs a load has ended this long after it was asked, else it is killed

P = TypeVar("P", bound=Parameters)
_LOOK: Final = 0.02
_HELPER: Final = "raftchaos.faults.resources.helper"


@dataclass(slots=True)
class _Load:
    """One use of the fault."""

    step: Step
    """What ends it."""
    beside: Process | None = None
    """A process of the container that it runs in."""
    process: starting.Process | None = None
    effect: dict[str, int] | None = None
    """What it did, once it is over."""

    @property
    def folder(self) -> Path:
        """The folder of its counts."""
        return Path(self.step["folder"])

    def end(self) -> None:
        """End it and keep its counts, even if the caller is cancelled. Raises `RevertFailed`."""
        self.effect = {"touched": 0, **undo.end(self.step)}


def named(what: str, pod: Pod | None) -> str:
    """A target that a node or a pod has one of."""
    return what if pod is None else selecting.target(what, f"pod={pod}")


class HelperFault(CatalogueFault[P], Generic[P]):
    """Subclasses define the targets, the helper's parameters, and the files that it makes."""

    holds_deadline = True

    def __init__(self, catalogue: FaultType, parameters: type[P], host: Host) -> None:
        super().__init__(catalogue, parameters, host)
        self._loads: dict[tuple[str, str], _Load] = {}
        self._root = host.data_dir / "faults"
        self._beside: Recent[Process | None] = Recent()

    @abstractmethod
    def order(self, wanted: P, target: str, files: list[str]) -> dict[str, Any]:
        """The parameters for the load of `resources.loads`; `files` are those from `files_of`."""

    def targets(self, node: NodeContext, look: Callable[[Pod | None], str]) -> tuple[str, ...]:
        """The target on the node, or that of each pod. `look` names it once it has measured the room there; it may
        refuse."""
        if not node.pods:
            return (look(None),)
        found = []
        for pod in node.pods:
            beside = process(first_of(pods.processes_of(pod)))
            if beside is None:  # without it the groups of this peer would be meant
                raise NotFound(f"the pod {pod} has ended at this moment", hint="submit the task again")
            with own_groups.beside(beside.pid):
                if not own_groups.joined():
                    raise Refused(f"found no control group of the pod {pod}", hint="start the peer with hostPID")
                found.append(look(pod))
            self._beside[found[-1]] = beside
        return tuple(sorted(found))

    def room_of(self, target: str) -> contextlib.AbstractContextManager[None]:
        """Within it, room and limits are those of the target."""
        beside = self._beside.get(target)
        return own_groups.beside(0 if beside is None else beside.pid)

    def files_of(self, target: str, token: str) -> list[str]:
        """The files and folders that the load makes and the undo step removes."""
        return []

    def undo_steps(self, key: str, target: str) -> list[Step]:
        """One step, with names still unused: ends the processes with the mark, and removes their files."""
        token, beside = marks.token_of(self._host.owner, key, target), self._beside.get(target)
        cgroup = groups.planned(token) if beside is None else None
        step = {
            "do": "resources.end",
            "token": token,
            "cgroup": cgroup or "",
            "folder": str(self._root / token),
            "files": self.files_of(target, token),
        }
        self._loads[key, target] = _Load(step, beside)
        return [step]

    async def inject(self, key: str, target: str, parameters: P, seed: int, lease_end: float) -> None:
        """Start the helper, and wait until it works."""
        load = self._loads[key, target]
        load.effect = None
        try:
            with self.room_of(target):
                order = self.order(parameters, target, list(load.step["files"]))
                within = own_groups.joined() if load.beside is not None else []
            for folder in (self._root, load.folder):  # with `parents` the umask would decide the first one's mode
                folder.mkdir(mode=0o700, exist_ok=True)
            told = {"type": self.type, "key": key, "target": target}
            undo.append_private(load.folder / "what", json.dumps(told))
            groups.make(load.step["cgroup"])
            whole = {"load": self.type, "parameters": order, "deadline": lease_end, "groups": within}
            load.process = self._start(load, whole)
            await self._at_work(load)
        except OSError as error:
            raise InjectionFailed(f"the process of the load cannot be started: {error}") from None

    def _start(self, load: _Load, order: dict[str, Any]) -> starting.Process:
        """From the loop's own thread: the helper ends with the thread that started it. Raises OSError."""
        process = starting.start(
            starting.python("-m", _HELPER),
            starting.inherited({marks.MARK: load.step["token"]}),
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            start_new_session=True,
        )
        more = {"parent": os.getpid(), "folder": load.step["folder"], "cgroup": load.step["cgroup"]}
        more["beside"] = 0 if load.beside is None else load.beside.pid
        _tell(process, json.dumps({**order, **more}))
        return process

    async def _at_work(self, load: _Load) -> None:
        assert load.process is not None
        while not (found := counts.read(load.folder)).on:
            code = load.process.poll()
            if code is not None:
                problem = counts.read(load.folder).problem or f"it ended with exit code {code}"
                raise InjectionFailed(f"the process of the load could not begin: {problem}")
            if found.problem:
                raise InjectionFailed(f"the process of the load could not begin: {found.problem}")
            await asyncio.sleep(_LOOK)

    async def revert(self, key: str, target: str) -> dict[str, int]:
        """Let the helper end by itself, so that its counts are complete; then end and remove whatever is left."""
        load = self._loads.get((key, target))
        if load is None:
            return {"touched": 0}
        if load.effect is None:
            if load.process is not None:
                await _let_end(load.process)
            await blocking(load.end)
        if load.process is not None:
            await blocking(load.process.wait)
            load.process = None
        assert load.effect is not None
        return load.effect

    async def renew(self, lease_end: float) -> None:
        """Send the new end of the lease to every helper."""
        for load in self._loads.values():
            if load.process is not None and load.effect is None:
                _tell(load.process, repr(lease_end))

    async def lost(self) -> Lost:
        """Loads whose helper has ended by itself or was killed; not those that ended with their container."""
        return {
            use: counts.read(load.folder).problem or f"the process of the load ended with exit code {code}"
            for use, load in self._loads.items()
            if load.effect is None and load.process is not None and (code := load.process.poll()) is not None
            if load.beside is None or load.beside.still_runs()
        }

    async def effects(self, key: str, target: str) -> dict[str, int]:
        """What it counted up to a moment ago."""
        load = self._loads.get((key, target))
        if load is None:
            return {"touched": 0}
        return dict(load.effect) if load.effect is not None else dict(counts.read(load.folder).effect)

    async def forget(self, key: str, target: str) -> None:
        """Drop what is kept of one use."""
        self._loads.pop((key, target), None)

    async def observe(self) -> list[tuple[str, str]] | None:
        """Every load of this type with a process or a file left, also from an earlier start of the peer."""
        return await asyncio.to_thread(self._observe)

    def _observe(self) -> list[tuple[str, str]]:
        found, there = [], marks.loads()
        for what in sorted(self._root.glob("*/what")):
            with contextlib.suppress(OSError, ValueError, KeyError, TypeError):
                said = json.loads(what.read_text())
                token, target = what.parent.name, str(said["target"])
                if said["type"] == self.type and (
                    token in there or any(os.path.exists(path) for path in self.files_of(target, token))
                ):
                    found.append((str(said["key"]), target))
        return found


async def _let_end(process: starting.Process) -> None:
    """Close its input, and wait a moment for its end."""
    assert process.stdin is not None
    with contextlib.suppress(OSError):
        process.stdin.close()
    loop = asyncio.get_running_loop()
    end = loop.time() + _HELPER_STOP
    while process.poll() is None and loop.time() < end:  # noqa: ASYNC110 - the end of a process is no event of the loop
        await asyncio.sleep(_LOOK)


def _tell(process: starting.Process, line: str) -> None:
    """Send a line to a helper. One that is gone, or does not read, needs none: it ends by itself."""
    assert process.stdin is not None
    with contextlib.suppress(OSError, ValueError):
        os.set_blocking(process.stdin.fileno(), False)
        os.write(process.stdin.fileno(), line.encode() + b"\n")
