"""The `custom` fault, which runs the `inject` and `revert` executables of a plug-in.

The undo step lets the reaper run `revert` if the peer dies. The counter `affected` is the number of items that the
plug-in reports as affected.

The fault's parameters are defined in `raftchaos.faults.catalog.custom`.
"""

import asyncio
from pathlib import Path

from raftchaos.common.errors import InjectionFailed, NotFound, Refused
from raftchaos.common.subprocesses import spawn
from raftchaos.common.subprocesses.plugin_files import validate_executable
from raftchaos.common.system.threads import run_blocking
from raftchaos.faults.base import CatalogFault, Host, NodeContext, undo_parameters
from raftchaos.faults.catalog.custom import FAULT, CustomParameters
from raftchaos.faults.journal.records import UndoStep
from raftchaos.faults.machine import process_tree
from raftchaos.faults.plugins import executables
from raftchaos.faults.results import counters

TARGET_PREFIX = "plugin:"
_MAX_OUTPUT_BYTES = 4096


class CustomFault(CatalogFault[CustomParameters]):
    """A fault that runs executable plug-ins.

    The target is `plugin:<name>`. A target can have only one such fault at a time, so each plug-in is active at most
    once per node.
    """

    def __init__(self, host: Host) -> None:
        super().__init__(FAULT, CustomParameters, host)
        self._undo_steps: dict[tuple[str, str], UndoStep] = {}
        self._counters: dict[tuple[str, str], dict[str, int]] = {}

    def unsupported_reason(self) -> str | None:
        """Return why the fault is unsupported if there is no plug-in directory, or None if there is one."""
        if self._host.plugins is None:
            return "this peer allows no plug-ins (start it with --plugins DIR)"
        return None if self._host.plugins.is_dir() else f"there is no folder {self._host.plugins} (see --plugins)"

    def resolve(self, parameters: CustomParameters, node: NodeContext) -> tuple[str, ...]:
        """Return the plug-in as the target, provided that it exists and other users cannot modify it."""
        name = parameters.plugin
        directory = self._plugin_directory(name)
        available = executables.list_plugins(directory.parent)
        if name not in available:
            raise NotFound(
                f"the node {node.name} has no plug-in {name}; available: {', '.join(available) or 'none'}",
                hint="ask the peer's operator to add the plug-in's `inject` and `revert` executables to the "
                "plug-in folder",
            )
        for executable in executables.EXECUTABLE_NAMES:
            problem = validate_executable(directory / executable)
            if problem:
                raise Refused(
                    f"refusing to run the plug-in {name}: {problem}", hint="correct its owner and permissions"
                )
        return (TARGET_PREFIX + name,)

    def undo_steps(self, key: str, target: str) -> list[UndoStep]:
        """Return the step that runs the `revert` executable.

        The caller fills in the step's `parameters`. The step's `token` is passed to `inject` in an environment
        variable, so that the processes that `inject` leaves running can be found later.
        """
        folder = str(self._plugin_directory(target.removeprefix(TARGET_PREFIX)))
        token = process_tree.make_token(self._host.owner_id, key, target)
        step = {"do": "plugins.revert", "folder": folder, "key": key, "target": target, "token": token}
        return [{**step, "parameters": {}}]

    async def inject(self, key: str, target: str, parameters: CustomParameters, seed: int, lease_end: float) -> None:
        """Run the `inject` executable to completion. Any processes that it leaves running are killed on revert."""
        step = {**self.undo_steps(key, target)[0], "parameters": undo_parameters(parameters)}
        self._undo_steps[key, target] = step
        self._counters[key, target] = {"affected": 0}
        path = Path(step["folder"]) / "inject"
        environment = executables.environment(step, seed=seed, lease_end=repr(lease_end))
        try:
            process = await spawn.start_async(
                [str(path)],
                {**environment, process_tree.TOKEN_VARIABLE: step["token"]},
                stdout=asyncio.subprocess.PIPE,
                stderr=asyncio.subprocess.STDOUT,
                cwd=path.parent,
                start_new_session=True,
            )
        except OSError as error:
            raise InjectionFailed(f"{path} cannot be started: {error.strerror}") from None
        output_lines = (await spawn.wait_for_output(process, _MAX_OUTPUT_BYTES)).strip().splitlines()
        if process.returncode != 0:
            last_line = output_lines[-1] if output_lines else "no output"
            raise InjectionFailed(f"{path} ended with exit code {process.returncode}: {last_line}")

    async def revert(self, key: str, target: str) -> dict[str, int]:
        """Run the `revert` executable as the reaper would, and return the counters that it reports."""
        step = self._undo_steps.get((key, target))
        if step is None:
            return {"affected": 0}
        await run_blocking(self._run_revert, (key, target), step)
        return dict(self._counters[key, target])

    def _run_revert(self, injection_id: tuple[str, str], step: UndoStep) -> None:
        """Run `revert` and store its counters.

        The worker thread stores them instead of returning them, so they are not lost if the awaiting task is cancelled.
        """
        counters.add(self._counters[injection_id], executables.revert(step))

    async def forget(self, key: str, target: str) -> None:
        """Discard the state of an injection."""
        self._undo_steps.pop((key, target), None)
        self._counters.pop((key, target), None)

    def _plugin_directory(self, name: str) -> Path:
        assert self._host.plugins is not None
        return self._host.plugins / name


def make(host: Host) -> CustomFault:
    """Create the fault."""
    return CustomFault(host)
