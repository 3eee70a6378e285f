"""Support for running the `inject` and `revert` executables of a `custom` fault.

Both executables receive the environment variables RAFTCHAOS_KEY (an ID of this use of the fault), RAFTCHAOS_TARGET and
RAFTCHAOS_ARGUMENTS (JSON). `inject` also receives RAFTCHAOS_SEED and RAFTCHAOS_LEASE_END (the fault's current deadline,
in seconds of CLOCK_BOOTTIME). Exit code 0 means success. The last line that `revert` prints may be a JSON object of
counters. The counter `affected` is the number of items that the fault affected.

In this module, `step` is an undo step. The reaper imports this module, so the module must not use third-party
libraries.
"""

import contextlib
import json
import os
import signal
import subprocess
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from raftchaos.common.errors import RevertFailed
from raftchaos.common.subprocesses import spawn
from raftchaos.common.subprocesses.plugin_files import validate_executable
from raftchaos.common.system import syscalls
from raftchaos.faults.machine import process_tree

REVERT_TIMEOUT_SECONDS: Final = 1.2
"""How long `revert` may run.

This timeout plus `_LEFTOVER_KILL_TIMEOUT_SECONDS` must not exceed `Fault.revert_seconds`, the time allowed for
reverting the fault.
"""
_LEFTOVER_KILL_TIMEOUT_SECONDS: Final = 0.25
"""How long to wait for the processes that `inject` left running to exit after they are killed."""
_KILL_WAIT_SECONDS: Final = 0.2
"""How long to wait for `revert` to exit after it is killed. A process blocked in the kernel may take longer."""
_MAX_OUTPUT_BYTES: Final = 4096
EXECUTABLE_NAMES: Final = ("inject", "revert")


def list_plugins(directory: Path) -> list[str]:
    """Return the sorted names of the subdirectories that contain both executables."""
    try:
        subdirectories = sorted(entry.name for entry in os.scandir(directory) if entry.is_dir())
    except OSError:
        return []
    return [
        name
        for name in subdirectories
        if all((directory / name / executable).exists() for executable in EXECUTABLE_NAMES)
    ]


def environment(step: Mapping[str, Any], **extra: Any) -> dict[str, str]:
    """Return the environment for an executable. Each extra argument becomes a variable `RAFTCHAOS_<NAME>`."""
    return {
        **spawn.minimal_environment(),
        "RAFTCHAOS_KEY": str(step["key"]),
        "RAFTCHAOS_TARGET": str(step["target"]),
        "RAFTCHAOS_ARGUMENTS": json.dumps(step["parameters"].get("arguments", {}), sort_keys=True),
        **{f"RAFTCHAOS_{name.upper()}": str(value) for name, value in extra.items()},
    }


def revert(step: dict[str, Any]) -> dict[str, int]:
    """Kill the processes that `inject` left running, run the `revert` executable, and return its counters.

    Processes that `revert` leaves running, such as a restarted service, are not killed.

    The kill comes first, so that a late `inject` cannot follow the revert.

    Raises:
        RevertFailed: The fault could not be reverted, so the step must be retried.
    """
    path = Path(str(step["folder"])) / "revert"
    # The processes are found by a token in their environment, in the same way as those of stress faults.
    survivors = process_tree.kill_stressor(str(step["token"]), _LEFTOVER_KILL_TIMEOUT_SECONDS)
    if survivors:
        raise RevertFailed(f"processes of the plug-in {step['target']} did not exit: {', '.join(map(str, survivors))}")
    problem = validate_executable(path)
    if problem:
        raise RevertFailed(f"the plug-in cannot revert its fault: {problem}")
    exit_code, output = _run(path, environment(step))
    if exit_code != 0:
        raise RevertFailed(f"{path} ended with exit code {exit_code}: {(output or 'no output').splitlines()[-1]}")
    return parse_counters(output)


def parse_counters(output: str) -> dict[str, int]:
    """Parse the counters in the last line of `revert`'s output. `affected` defaults to 0."""
    try:
        parsed = json.loads(output.strip().splitlines()[-1])
    except ValueError, IndexError:
        return {"affected": 0}
    if not isinstance(parsed, dict):
        return {"affected": 0}
    counters = {str(name): value for name, value in parsed.items() if type(value) is int and value >= 0}
    return {"affected": 0, **counters}


def _run(path: Path, variables: dict[str, str]) -> tuple[int, str]:
    """Run an executable, and return its exit code and the last `_MAX_OUTPUT_BYTES` of its output.

    The function waits for the process to exit rather than for end-of-file, because the executable may start a service
    that keeps the output open. The output is buffered in memory, because the disk may be full.
    """
    with open(syscalls.memfd_create("revert"), "w+b") as output:
        process = spawn.start(
            [str(path)],
            variables,
            stdout=output,
            stderr=subprocess.STDOUT,
            cwd=path.parent,
            start_new_session=True,
        )
        try:
            code = process.wait(REVERT_TIMEOUT_SECONDS)
        except subprocess.TimeoutExpired:
            os.killpg(process.pid, signal.SIGKILL)
            with contextlib.suppress(subprocess.TimeoutExpired):
                process.wait(_KILL_WAIT_SECONDS)
            raise RevertFailed(f"{path} did not finish within {REVERT_TIMEOUT_SECONDS:g} s") from None
        size = os.fstat(output.fileno()).st_size
        output_tail = os.pread(output.fileno(), _MAX_OUTPUT_BYTES, max(size - _MAX_OUTPUT_BYTES, 0))
        return code, output_tail.decode(errors="replace")
