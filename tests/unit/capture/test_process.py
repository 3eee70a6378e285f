"""Tests of the supervisor with fixed routes, and of controlling a command with its descendants."""

import asyncio
import os
import shlex
import signal
import sys

import psutil
import pytest

from raftchaos.capture.messages import Route
from raftchaos.capture.process import ProcessOptions, SupervisedProcess, start_process
from raftchaos.capture.untouched import UntouchedReason
from raftchaos.common.errors import UsageError
from tests.support.processes.capture_driver import PROGRAM, GreetingServer, ProgramDriver, has_exited
from tests.support.waiting import until

OWNER = """
import asyncio, sys
from raftchaos.capture.process import ProcessOptions, start_process

async def main():
    is_repeated = sys.argv[1] == "repeated"
    await (await start_process(sys.argv[2:], ProcessOptions(stdin=None, is_repeated=is_repeated))).wait()

asyncio.run(main())
"""
IDLE_OWNER = """
import asyncio
from raftchaos.capture.process import ProcessOptions, start_process

async def main():
    await (await start_process(["true"], ProcessOptions(is_repeated=True))).stop()
    print(flush=True)
    await asyncio.sleep(60)

asyncio.run(main())
"""


class StalledRouting:
    """Lets connections proceed, but never answers for one destination."""

    def __init__(self, stalled_destination: str) -> None:
        self.is_stalled = asyncio.Event()
        self._stalled_destination = stalled_destination

    async def route(self, destination: str) -> Route:
        if destination == self._stalled_destination:
            self.is_stalled.set()
            await asyncio.Future()
        return Route()

    def record_untouched(self, destination: str, reason: UntouchedReason) -> None:
        raise AssertionError(f"{destination} was reported as {reason}")


async def test_a_missing_program_is_a_usage_error() -> None:
    with pytest.raises(UsageError):
        await start_process(["/nonexistent/program"])


async def test_stopping_ends_a_daemon_that_outlives_the_command(program: ProgramDriver) -> None:
    process = await start_process(PROGRAM, ProcessOptions(stdin=program.stream, stdout=program.stream))
    daemon = await program.call("start_daemon")
    assert process.exit_code() is None
    program.send("exit_with", 7)
    assert await process.wait() == 7
    assert not has_exited(daemon)
    await process.stop(grace_seconds=0)
    assert has_exited(daemon)


@pytest.mark.parametrize("mode", ["once", "repeated"])
async def test_a_command_ends_when_its_owner_is_killed(program: ProgramDriver, mode: str) -> None:
    streams = {"stdin": program.stream, "stdout": program.stream}
    owner = await asyncio.create_subprocess_exec(sys.executable, "-c", OWNER, mode, *PROGRAM, **streams)
    pids = await program.call("process_ids")
    owner.kill()
    await owner.wait()
    await until(lambda: all(map(has_exited, pids)))


async def test_one_supervisor_serves_all_runs_of_a_repeated_command(
    program: ProgramDriver, server: GreetingServer
) -> None:
    options = ProcessOptions(stdin=program.stream, stdout=program.stream, is_repeated=True)
    process = SupervisedProcess(PROGRAM, options, StalledRouting(""))
    port = await server.listen()
    supervisors = set()
    for _ in range(2):
        await process.start()
        daemon = await program.call("start_daemon")
        assert await program.call("connect", "127.0.0.1", port) == "direct"
        command, supervisor = await program.call("process_ids")
        await process.stop(grace_seconds=0)
        assert has_exited(daemon)
        assert has_exited(command)
        supervisors.add((supervisor, psutil.Process(supervisor).num_fds()))
    assert len(supervisors) == 1

    os.kill(supervisor, signal.SIGKILL)
    await until(lambda: has_exited(supervisor))
    await process.restart()
    _, successor = await program.call("process_ids")
    await process.stop()
    await process.release()
    assert not psutil.pid_exists(successor)


async def test_an_idle_supervisor_ends_when_its_owner_is_killed() -> None:
    owner = await asyncio.create_subprocess_exec(sys.executable, "-c", IDLE_OWNER, stdout=asyncio.subprocess.PIPE)
    assert owner.stdout is not None
    await owner.stdout.readline()
    (supervisor,) = psutil.Process(owner.pid).children()
    owner.kill()
    await owner.wait()
    await until(lambda: has_exited(supervisor.pid))


async def test_a_waiting_call_delays_no_other_and_survives_the_supervisor(
    program: ProgramDriver, server: GreetingServer
) -> None:
    stalled_port = await server.listen()
    routing = StalledRouting(f"127.0.0.1:{stalled_port}")
    options = ProcessOptions(stdin=program.stream, stdout=program.stream, is_foreground=True)
    process = SupervisedProcess(PROGRAM, options, routing)
    await process.start()
    await program.call("connect_in_background", "127.0.0.1", stalled_port)
    await routing.is_stalled.wait()
    assert await program.call("connect", "127.0.0.1", await server.listen()) == "direct"
    assert server.connection_count == 1
    _, supervisor = await program.call("process_ids")
    os.kill(supervisor, signal.SIGKILL)
    await until(lambda: server.connection_count == 2)
    assert await program.call("connect", "127.0.0.1", stalled_port) == "direct"
    await process.release()


async def test_a_caller_that_is_killed_while_it_connects_has_not_passed_untouched(server: GreetingServer) -> None:
    port = await server.listen()
    untouched = []

    class KillingRouting:
        """Kills the first caller before it answers."""

        has_killed = False

        async def route(self, destination: str) -> Route:
            if not self.has_killed:
                self.has_killed = True
                (caller,) = psutil.Process(process.pid).children()
                caller.kill()
                await until(lambda: has_exited(caller.pid))
            return Route(proxy=destination)

        def record_untouched(self, destination: str, reason: UntouchedReason) -> None:
            untouched.append(reason)

    connect = shlex.join([sys.executable, "-c", f"import socket; socket.create_connection(('127.0.0.1', {port}))"])
    process = SupervisedProcess(["sh", "-c", f"{connect}; {connect}"], ProcessOptions(), KillingRouting())
    await process.start()
    assert await process.wait() == 0
    await process.stop()
    assert untouched == []
