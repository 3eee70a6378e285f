"""Tests of signaling and pausing real processes, observed in /proc. Other processes must stay unaffected."""

import signal
from pathlib import Path

import pytest

from raftchaos.common.errors import Refused
from tests.support.host.fault_driver import FaultDriver
from tests.support.host.target_processes import TargetProcesses, process_state, target_name
from tests.support.waiting import until

# ---- kill


async def test_every_selected_process_is_killed_and_no_other(stage: TargetProcesses, tmp_path: Path) -> None:
    victims = [stage.start("a"), stage.start("b")]
    other = stage.start("c")
    fault = FaultDriver("process_kill", {"commandLine": f"*{stage.word} [ab]"}, tmp_path)
    assert fault.resolve() == tuple(sorted(map(target_name, victims)))
    await fault.inject()
    assert [child.wait(5) for child in victims] == [-signal.SIGKILL] * 2
    assert other.poll() is None
    assert await fault.revert() == {"signalled": 2, "affected": 2}
    assert fault.plan == []


async def test_any_signal_is_sent(stage: TargetProcesses, tmp_path: Path) -> None:
    # The handler bypasses `sys.stdout`, which is not reentrant and may still be flushing the first line.
    code = "import os, signal, time; signal.signal(signal.SIGHUP, lambda *_: os.write(1, b'hup\\n')); print('up', flush=True)\nwhile True: time.sleep(60)"  # noqa: E501
    child = stage.start(code=code)
    fault = FaultDriver("process_kill", {"commandLine": stage.pattern, "signal": "HUP"}, tmp_path)
    await fault.inject()
    assert child.stdout is not None
    assert child.stdout.readline() == b"hup\n"
    assert child.poll() is None


async def test_a_process_that_reuses_the_pid_is_not_killed(stage: TargetProcesses, tmp_path: Path) -> None:
    first = stage.start("first")
    second = stage.start("second")
    fault = FaultDriver("process_kill", {"commandLine": f"*{stage.word} first"}, tmp_path)
    fault.targets = fault.resolve()
    fault.fault.undo_steps("k", fault.targets[0])
    fault.fault._start_ticks["task/1/0/here/1#0", target_name(second)] = 1  # type: ignore[attr-defined]
    fault.targets = (target_name(second),)
    await fault.again()
    assert await fault.revert() == {"signalled": 0, "affected": 0}
    assert second.poll() is None
    assert first.poll() is None


async def test_a_repeated_kill_finds_replacement_processes(stage: TargetProcesses, tmp_path: Path) -> None:
    fault = FaultDriver("process_kill", {"commandLine": stage.pattern, "every": {"seconds": 1}}, tmp_path)
    first = stage.start()
    assert fault.resolve() == (f"processes:commandLine={stage.pattern}",)
    await fault.inject()
    assert first.wait(5) == -signal.SIGKILL
    assert (await fault.revert())["signalled"] == 1
    await fault.again()  # No process matches while it is being restarted.
    assert (await fault.revert())["signalled"] == 0
    second = stage.start()
    await fault.again()
    assert second.wait(5) == -signal.SIGKILL
    assert (await fault.revert())["signalled"] == 1


async def test_a_count_selects_processes_by_the_seed(stage: TargetProcesses, tmp_path: Path) -> None:
    children = [stage.start(str(number)) for number in range(4)]
    fault = FaultDriver("process_kill", {"commandLine": stage.pattern, "count": 1}, tmp_path)
    await fault.inject(seed=1)
    await until(lambda: any(child.poll() is not None for child in children))
    assert sum(child.poll() is None for child in children) == 3
    assert (await fault.revert())["affected"] == 1


# ---- pause


async def test_a_paused_process_stops_and_resumes(stage: TargetProcesses, tmp_path: Path) -> None:
    child = stage.start("one")
    other = stage.start("two")
    fault = FaultDriver("process_pause", {"commandLine": f"*{stage.word} one"}, tmp_path)
    await fault.inject()
    assert process_state(child) == "T"
    assert process_state(other) in "RS"
    assert await fault.seen() == [target_name(child)]
    assert (await fault.effects())["affected"] == 1
    effect = await fault.revert()
    assert process_state(child) in "RS"
    assert (effect["signalled"], effect["affected"]) == (1, 1)
    assert await fault.seen() == []
    await fault.again()  # the next pulse
    assert process_state(child) == "T"
    await fault.revert()
    assert process_state(child) in "RS"


async def test_a_process_resumed_from_outside_is_reported(stage: TargetProcesses, tmp_path: Path) -> None:
    child = stage.start()
    fault = FaultDriver("process_pause", {"commandLine": stage.pattern}, tmp_path)
    await fault.inject()
    assert not await fault.fault.ended_early()
    child.send_signal(signal.SIGCONT)
    await until(lambda: process_state(child) != "T")
    assert [target for _, target in await fault.fault.ended_early()] == [target_name(child)]
    await fault.revert()
    assert not await fault.fault.ended_early()


async def test_the_reaper_resumes_a_paused_process(stage: TargetProcesses, tmp_path: Path) -> None:
    child = stage.start()
    fault = FaultDriver("process_pause", {"commandLine": stage.pattern}, tmp_path)
    await fault.inject()
    assert fault.reap() == {"signalled": 1, "affected": 1}
    assert process_state(child) in "RS"
    assert fault.reap() == {"affected": 0}
    child.kill()
    child.wait()
    assert fault.reap() == {"affected": 0}
    assert (await fault.revert())["affected"] == 1  # The process was paused nevertheless.


async def test_an_already_paused_process_is_refused(stage: TargetProcesses, tmp_path: Path) -> None:
    child = stage.start()
    child.send_signal(signal.SIGSTOP)
    await until(lambda: process_state(child) == "T")
    with pytest.raises(Refused, match="is already paused"):
        FaultDriver("process_pause", {"commandLine": stage.pattern}, tmp_path).resolve()
    assert process_state(child) == "T"
