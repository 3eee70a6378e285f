"""A command that is started several times."""

import psutil

from raftchaos.scan.targets.process import LoggedCommand
from tests.support.waiting import until


async def test_one_supervisor_serves_all_starts_and_ends_with_the_command() -> None:
    async with LoggedCommand(["sleep", "600"]) as command:
        first = psutil.Process((await command.start()).pid)
        supervisor = first.parent()
        assert supervisor is not None
        await command.kill()
        assert (first.is_running(), command.processes()) == (False, [])
        second = psutil.Process((await command.start()).pid)
        assert (second.parent(), command.exit_code()) == (supervisor, None)
    assert not second.is_running()
    await until(lambda: not supervisor.is_running())
