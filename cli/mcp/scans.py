"""The tools with which an assistant runs the project's saved scan, and verifies a fix.

They run `raftchaos scan` as the user would, so its credentials and its checks of the settings are the same.
"""

import asyncio
import itertools
import tempfile
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, Any, Final

from mcp.server.mcpserver import Context
from pydantic import Field

from raftchaos.common.errors import Conflict, RaftchaosError, Refused
from raftchaos.common.subprocesses import spawn
from raftchaos.common.system.files import read_text
from raftchaos.common.verdict import EXIT_CODES, Verdict

_PROGRESS_INTERVAL_SECONDS: Final = 2.0
_MAX_ERROR_BYTES: Final = 4_000
_VERDICTS: Final = {EXIT_CODES[verdict]: verdict for verdict in (Verdict.PASSED, Verdict.FAILED)}


@dataclass(frozen=True)
class ScanAnswer:
    """The result of a scan or a replay."""

    verdict: str
    report: str
    """Markdown with each finding's line of code, evidence, fix and replay ID."""


class ScanTools:
    """The docstring of each public method is the description that the assistant reads."""

    def __init__(self, settings_file: Path) -> None:
        """Remember the saved settings."""
        self._settings_file = settings_file
        self._settings = read_text(settings_file)
        self._running = asyncio.Lock()

    async def scan(self, context: Context[Any]) -> ScanAnswer:
        """Start the project's service, make its calls fail, and report its weaknesses. This can take minutes."""
        return await self._run(context)

    async def replay(
        self,
        finding: Annotated[str, Field(description="the ID after `--replay=` in a report", pattern=r"^[\w.]+-\w+$")],
        context: Context[Any],
    ) -> ScanAnswer:
        """Run the trial of one finding on the current code. The verdict is `failed` until the finding is fixed."""
        return await self._run(context, f"--replay={finding}")

    async def _run(self, context: Context[Any], *options: str) -> ScanAnswer:
        # Otherwise an assistant that may edit files could choose the command.
        if read_text(self._settings_file) != self._settings:
            raise Refused(f"{self._settings_file} has changed", hint="a person must restart `raftchaos mcp`")
        if self._running.locked():
            raise Conflict("a scan is already running", hint="wait for its result")
        async with self._running:
            with tempfile.TemporaryDirectory(prefix="raftchaos-mcp-") as folder:
                report_file = Path(folder, "scan.md")
                exit_code, output = await _run_scan([*options, f"--report={report_file}"], context)
                if not await asyncio.to_thread(report_file.exists):
                    raise RaftchaosError(f"the scan ended without a report: {output}")
                return ScanAnswer(_VERDICTS.get(exit_code, Verdict.INCONCLUSIVE), read_text(report_file))


async def _run_scan(options: Sequence[str], context: Context[Any]) -> tuple[int, str]:
    """Return the exit code and the end of the output. The scan's `--max-duration` limits the wait."""
    process = await spawn.start_async(
        spawn.python_command("-m", "raftchaos.cli.main", "scan", *options),
        spawn.inherited_environment(),
        cwd=Path.cwd(),
        stdin=asyncio.subprocess.DEVNULL,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
    )
    output = asyncio.create_task(spawn.wait_for_output(process, _MAX_ERROR_BYTES))
    elapsed_seconds = itertools.count(0.0, _PROGRESS_INTERVAL_SECONDS)
    try:
        while not output.done():
            await context.report_progress(next(elapsed_seconds))
            await asyncio.wait([output], timeout=_PROGRESS_INTERVAL_SECONDS)
        return await process.wait(), output.result()
    finally:
        if process.returncode is None:
            process.terminate()  # The scan then reverts its faults, and stops the service.
