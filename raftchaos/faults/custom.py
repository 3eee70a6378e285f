"""The fault custom: runs an executable pair of the operator. Its parameters are in `model.faults.custom`."""

from __future__ import annotations

import asyncio
from pathlib import Path

from raftchaos.errors import InjectionFailed, NotFound, Refused
from raftchaos.faults import effects
from raftchaos.faults.base import CatalogueFault, Host, NodeContext
from raftchaos.faults.plugins import executables
from raftchaos.faults.resources import marks
from raftchaos.faults.threads import blocking
from raftchaos.faults.undo_records import Step
from raftchaos.faults.uses import undo_parameters
from raftchaos.model.faults.custom import FAULT, CustomParameters
from raftchaos.subprocesses import starting
from raftchaos.subprocesses.plugin_files import problem_of

PREFIX = "plugin:"
_OUTPUT = 4096


class CustomFault(CatalogueFault[CustomParameters]):
    """A target is `plugin:<name>`: one use of a plug-in at a time on a node."""

    def __init__(self, host: Host) -> None:
        super().__init__(FAULT, CustomParameters, host)
        self._steps: dict[tuple[str, str], Step] = {}
        self._counted: dict[tuple[str, str], dict[str, int]] = {}

    def why_not(self) -> str | None:
        """Without a folder of plug-ins nothing is allowed."""
        if self._host.plugins is None:
            return "this peer allows no plug-ins (start it with --plugins DIR)"
        return None if self._host.plugins.is_dir() else f"there is no folder {self._host.plugins} (see --plugins)"

    def resolve(self, parameters: CustomParameters, node: NodeContext) -> tuple[str, ...]:
        """The plug-in, if this peer has it and nobody else can change it."""
        name = parameters.plugin
        folder = self._folder(name)
        known = executables.names(folder.parent)
        if name not in known:
            raise NotFound(
                f"the node {node.name} has no plug-in {name}; it has: {', '.join(known) or 'none'}",
                hint="the operator of the peer puts its executables inject and revert there",
            )
        for part in executables.PAIR:
            problem = problem_of(folder / part)
            if problem:
                raise Refused(f"the plug-in {name} is not run: {problem}", hint="correct its owner and permissions")
        return (PREFIX + name,)

    def undo_steps(self, key: str, target: str) -> list[Step]:
        """One step that runs `revert`, which the reaper can do too, with the parameters of the use."""
        folder, token = str(self._folder(target.removeprefix(PREFIX))), marks.token_of(self._host.owner, key, target)
        step = {"do": "plugins.revert", "folder": folder, "key": key, "target": target, "token": token}
        return [{**step, "parameters": {}}]

    async def inject(self, key: str, target: str, parameters: CustomParameters, seed: int, lease_end: float) -> None:
        """Run `inject` and wait for its end. What it leaves running carries a mark and ends with the fault."""
        step = {**self.undo_steps(key, target)[0], "parameters": undo_parameters(parameters)}
        self._steps[key, target], self._counted[key, target] = step, {"touched": 0}
        path = Path(step["folder"]) / "inject"
        told = executables.environment(step, seed=seed, lease_end=repr(lease_end))
        try:
            process = await starting.start_async(
                [str(path)],
                {**told, marks.MARK: step["token"]},
                stdout=asyncio.subprocess.PIPE,
                stderr=asyncio.subprocess.STDOUT,
                cwd=path.parent,
                start_new_session=True,
            )
        except OSError as error:
            raise InjectionFailed(f"{path} cannot be started: {error.strerror}") from None
        said = (await starting.until_ended(process, _OUTPUT)).strip().splitlines()
        if process.returncode != 0:
            raise InjectionFailed(
                f"{path} ended with exit code {process.returncode}: {said[-1] if said else 'it said nothing'}"
            )

    async def revert(self, key: str, target: str) -> dict[str, int]:
        """Run `revert`, as the reaper would."""
        step = self._steps.get((key, target))
        if step is None:
            return {"touched": 0}
        await blocking(self._run_revert, (key, target), step)
        return dict(self._counted[key, target])

    def _run_revert(self, use: tuple[str, str], step: Step) -> None:
        """Its counts are kept even if the caller is cancelled and it runs again."""
        effects.add(self._counted[use], executables.revert(step))

    async def forget(self, key: str, target: str) -> None:
        """Drop what is kept of one use."""
        self._steps.pop((key, target), None)
        self._counted.pop((key, target), None)

    def _folder(self, name: str) -> Path:
        assert self._host.plugins is not None
        return self._host.plugins / name


def make(host: Host) -> CustomFault:
    """The fault, with the plug-ins that this peer allows."""
    return CustomFault(host)
