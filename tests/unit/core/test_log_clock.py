"""The time in the log goes on while tasks do, whatever somebody does to a wall clock."""

from __future__ import annotations

from types import SimpleNamespace

from raftchaos.core.fsm.log_clock import LogClock

HOUR = 3600.0


class Log(SimpleNamespace):
    """What a state machine knows of the log."""

    def __init__(self, *tasks: str) -> None:
        super().__init__(state=SimpleNamespace(tasks=set(tasks)), wall_ms=0)


class Machine:
    """The clocks of a machine, `off` by so many seconds; time passes for all machines alike."""

    def __init__(self, booted: float) -> None:
        self.now = 1_000_000.0
        self.off = 0.0
        self._booted = booted

    def boot(self) -> float:
        return self.now - self._booted

    def wall(self) -> float:
        return self.now + self.off


def test_a_step_counts_once_no_task_is_left() -> None:
    machine = Machine(0)
    log = Log()
    clock = LogClock(machine, log)
    machine.off = HOUR
    assert clock.wall() == machine.now + HOUR
    machine.off = 0
    assert clock.wall() == machine.now
    log.state.tasks.add("t")
    for off in (3 * HOUR, -3 * HOUR, 40 * 24 * HOUR):
        machine.off = off
        machine.now += 10
        assert clock.wall() == machine.now
    machine.off = 0.9  # it is set right, bit by bit
    assert clock.wall() == machine.now + 0.9
    machine.off = HOUR
    log.state.tasks.clear()
    assert clock.wall() == machine.now + HOUR


def test_the_next_leader_goes_on_from_the_time_of_the_last_one() -> None:
    machine = Machine(999_000.0)
    machine.off = -5 * HOUR
    clock = LogClock(machine, Log("t"))
    clock.sync_to_leader(int(machine.now * 1000))
    machine.now += 60
    assert clock.wall() == machine.now
    alone = LogClock(machine, Log("t"))  # it has just started, and nobody has told it the time
    assert alone.wall() == machine.now - 5 * HOUR


def test_the_next_leader_goes_on_from_the_newest_stamp_if_it_was_told_the_time_late() -> None:
    machine = Machine(999_000.0)
    log = Log("t")
    clock = LogClock(machine, log)
    clock.sync_to_leader(int(machine.now * 1000) - 20_000)
    log.wall_ms = int(machine.now * 1000)
    assert int(clock.wall() * 1000) == log.wall_ms
    machine.off = -40 * 24 * HOUR
    machine.now += 60
    assert int(clock.wall()) == machine.now, "it does not stand still"


def test_a_clock_that_was_ahead_while_there_was_no_task_holds_up_none() -> None:
    machine = Machine(0)
    log = Log()
    clock = LogClock(machine, log)
    machine.off = 24 * HOUR
    log.wall_ms = int(clock.wall() * 1000)
    machine.off = 0
    log.wall_ms = int(clock.wall() * 1000)
    assert log.wall_ms == machine.now * 1000
    log.state.tasks.add("t")
    machine.now += 10
    assert clock.wall() == machine.now
