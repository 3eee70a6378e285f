"""What the hooks report from real processes, however these were started."""

import asyncio
import contextlib
import json
import os
import signal
import sys
import tempfile
import zipfile
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from raftchaos.common.subprocesses.ports import free_port
from raftchaos.scan.evidence.stacks import Frame, Origin, Stack
from raftchaos.scan.source_lines.process_inspector import HookFolder, ProcessInspector, hook_variables
from raftchaos.scan.targets.process import LoggedCommand
from tests.support.account_project import Project, project
from tests.support.requirements import require_programs

__all__ = ["project"]  # fixtures

PROGRAM = """#!/usr/bin/env node
process.argv.length = 0;
setInterval(() => new Promise(() => {}), 100);
"""
FORKING_WORKER = """
import os, time
if not os.fork():
    print(os.getpid(), flush=True)
    time.sleep(600)
os.wait()
print("The job has ended", flush=True)
time.sleep(600)
"""
SLOW_TO_INSPECT = """
import sys, time
current_frames = sys._current_frames
sys._current_frames = lambda: time.sleep(0.8) or current_frames()
print("ready", flush=True)
time.sleep(600)
"""
ENDS_SUBINTERPRETER = """
import _xxsubinterpreters as interpreters
interpreters.destroy(interpreters.create(isolated=False))
print("done", flush=True)
"""
BUILDS_TUPLES = """
import sys, time, types
sys.modules["eventlet"] = sys.modules["greenlet"] = types.SimpleNamespace(greenlet=type("greenlet", (), {}))
objects = [[] for _ in range(300_000)]
end = time.monotonic() + 3
while time.monotonic() < end:
    tuple(number for number in range(100_000))
print("done", flush=True)
"""
REPLACES_ERROR = """
globalThis.Error = class {};
setInterval(() => new Promise(() => {}), 10);
setTimeout(() => console.log("done"), 2000);
"""
NODE_SERVICE = """
const http = require("http");
const [port, dependencyPort] = process.argv.slice(2);
const respond = (request, response) =>
  http
    .get(`http://127.0.0.1:${dependencyPort}/`, (reply) => reply.resume().on("end", () => response.end()))
    .on("error", () => response.writeHead(503).end());
http.createServer(respond).listen(port, "127.0.0.1");
"""


@contextlib.asynccontextmanager
async def hooked(folder: Path, *command: str) -> AsyncIterator[tuple[HookFolder, asyncio.StreamReader]]:
    """Run a command with the hooks, and yield these and its output."""
    (folder / "hooks").mkdir()
    hooks = HookFolder(folder / "hooks", exchange_mode=0o700)
    environment = os.environ | hook_variables(folder / "hooks", {})
    process = await asyncio.create_subprocess_exec(
        *command, cwd=folder, env=environment, stdout=asyncio.subprocess.PIPE, start_new_session=True
    )
    try:
        async with asyncio.timeout(60):
            yield hooks, process.stdout
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        await process.communicate()  # The pipe stays open until the command's children have ended too.


async def stacks_in(hooks: HookFolder, file: str) -> list[Stack]:
    """Wait for stacks with a frame in a file. As in a container, the scan cannot see which processes have ended."""
    while True:
        stacks = await hooks.snapshot(is_running=lambda pid: True) or ()
        if found := [stack for stack in stacks if any(frame.file.endswith(file) for frame in stack.frames)]:
            return found
        await asyncio.sleep(0.05)


@pytest.mark.parametrize(
    ("store", "file", "command"),
    [
        ("node_modules", "main.js", "npm start"),
        ("node_modules", "main.mjs", "npx --offline acme"),
        ("node_modules", "main.mjs", "node node_modules/@acme/shop/main.mjs"),
        ("node_modules/.pnpm/@acme+shop@1.0.0/node_modules", "main.mjs", "node_modules/.bin/acme"),
        ("usr/lib/node_modules", "main.js", "PATH=$PATH:node_modules/.bin acme"),
    ],
)
async def test_the_package_of_the_main_module_is_known(tmp_path: Path, store: str, file: str, command: str) -> None:
    require_programs("node", "npm", "npx")
    program = tmp_path / store / "@acme/shop" / file
    program.parent.mkdir(parents=True)
    program.write_text(PROGRAM)
    program.chmod(0o755)
    (tmp_path / "node_modules/.bin").mkdir(parents=True)
    (tmp_path / "node_modules/.bin/acme").symlink_to(program)
    (tmp_path / "package.json").write_text('{"scripts": {"start": "acme"}}')
    async with hooked(tmp_path, "sh", "-c", command) as (hooks, _):
        assert {stack.main_package for stack in await stacks_in(hooks, f"shop/{file}")} == {"@acme/shop"}


async def test_minified_code_is_not_the_projects(tmp_path: Path) -> None:
    require_programs("node")
    (tmp_path / "runtime.js").write_text(f"{'void 0;' * 100}exports.query=()=>new Promise(()=>{{}});")
    inline_source_map = f"//# sourceMappingURL=data:application/json;base64,{'e30K' * 500}"
    (tmp_path / "main.js").write_text(f"setInterval(() => require('./runtime').query(), 100);\n{inline_source_map}")
    async with hooked(tmp_path, "node", "main.js") as (hooks, _):
        stack, *_ = await stacks_in(hooks, "runtime.js")
    assert [frame.origin for frame in stack.frames] == [Origin.GENERATED, Origin.PROJECT]


def test_a_line_is_read_from_a_package_in_the_cache_of_yarn(tmp_path: Path) -> None:
    with zipfile.ZipFile(tmp_path / "shop.zip", "w") as archive:
        archive.writestr("node_modules/shop/main.js", PROGRAM)
    inspector = ProcessInspector(LoggedCommand(["yarn", "start"]))
    file = f"{tmp_path}/shop.zip/node_modules/shop/main.js"
    assert inspector.source_line(Frame(file, 2)).text == "process.argv.length = 0;\n"
    assert inspector.source_line(Frame(file, 9)) is None


async def test_a_snapshot_does_not_wait_for_the_process_of_an_earlier_job(tmp_path: Path) -> None:
    async with hooked(tmp_path, sys.executable, "-c", FORKING_WORKER) as (hooks, output):
        job = int(await output.readline())
        while len(await stacks_in(hooks, "<string>")) < 2:
            continue
        os.kill(job, signal.SIGKILL)
        await output.readline()
        assert await hooks.snapshot(is_running=lambda pid: True)


@pytest.mark.parametrize(
    "command",
    [("python3.11", "-c", ENDS_SUBINTERPRETER), ("python3.11", "-c", BUILDS_TUPLES), ("node", "-e", REPLACES_ERROR)],
    ids=["subinterpreter", "tuples", "replaced Error"],
)
async def test_a_program_survives_its_hook(tmp_path: Path, command: tuple[str, ...]) -> None:
    require_programs(command[0])
    async with hooked(tmp_path, *command) as (hooks, output):
        line = asyncio.create_task(output.readline())
        while not line.done():
            await hooks.snapshot(is_running=lambda pid: False)
            await asyncio.sleep(0.05)
    assert line.result() == b"done\n"


@pytest.mark.root
@pytest.mark.parametrize("may_read_directory", [True, False])
def test_node_starts_after_a_change_of_the_user(project: Project, may_read_directory: bool) -> None:
    require_programs("node", "setpriv")
    port = free_port()
    with tempfile.TemporaryDirectory(dir="/tmp") as folder, tempfile.TemporaryDirectory(dir="/tmp") as code:
        for each in (folder, code):  # Other users cannot enter the folders of pytest.
            Path(each).chmod(0o755)
        Path(code, "main.js").write_text(NODE_SERVICE)
        Path(code, "closed").mkdir(mode=0o700)
        # With `--require`, Node.js 26 looks for a package.json in its working directory, and exits if it may not.
        directory = code if may_read_directory else f"{code}/closed"
        command = ["env", f"--chdir={directory}", "setpriv", "--reuid=65534", "--regid=65534", "--clear-groups"]
        command += ["node", f"{code}/main.js", str(port), str(project.dependency_port)]
        project.environment["TMPDIR"] = folder
        report = project.scan("--check=wrong_status", f"--url=http://127.0.0.1:{port}/", "--", *command, code=0)
        assert f"localhost:{project.dependency_port}" in json.dumps(report["result"])
        assert not os.listdir(folder)


@pytest.mark.timing
async def test_the_first_snapshot_waits_for_a_process_that_is_slow_to_inspect(tmp_path: Path) -> None:
    async with hooked(tmp_path, sys.executable, "-c", SLOW_TO_INSPECT) as (hooks, output):
        await output.readline()
        assert await hooks.snapshot(is_running=lambda pid: True)
