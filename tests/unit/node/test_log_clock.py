"""Tests of the log clock, which ignores jumps of the wall clock while tasks are unfinished."""

from types import SimpleNamespace

from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.node.log_clock import LogClock

HOUR = 3600.0


class Log(SimpleNamespace):
    """A stub of the state machine, with the fields that the log clock reads."""

    def __init__(self, *tasks: str) -> None:
        super().__init__(state=ClusterState(tasks=dict.fromkeys(tasks)), wall_ms=0)


class Machine:
    """The clocks of a machine whose wall clock is wrong by `offset` seconds. All clocks run at the same rate."""

    def __init__(self, booted: float) -> None:
        self.now = 1_000_000.0
        self.offset = 0.0
        self._booted = booted

    def boot(self) -> float:
        return self.now - self._booted

    def wall(self) -> float:
        return self.now + self.offset


def test_a_clock_jump_takes_effect_only_when_no_task_is_left() -> None:
    machine = Machine(0)
    log = Log()
    clock = LogClock(machine, log)
    machine.offset = HOUR
    assert clock.wall() == machine.now + HOUR
    machine.offset = 0
    assert clock.wall() == machine.now
    log.state.tasks["t"] = None
    for offset in (3 * HOUR, -3 * HOUR, 40 * 24 * HOUR):
        machine.offset = offset
        machine.now += 10
        assert clock.wall() == machine.now
    machine.offset = 0.9  # A small correction is accepted.
    assert clock.wall() == machine.now + 0.9
    machine.offset = HOUR
    log.state.tasks.clear()
    assert clock.wall() == machine.now + HOUR


def test_a_new_leader_continues_from_the_time_of_its_predecessor() -> None:
    machine = Machine(999_000.0)
    machine.offset = -5 * HOUR
    clock = LogClock(machine, Log("t"))
    clock.sync_to_leader(int(machine.now * 1000))
    machine.now += 60
    assert clock.wall() == machine.now
    # This peer has just started, and has not yet synchronized with a leader.
    unsynchronized = LogClock(machine, Log("t"))
    assert unsynchronized.wall() == machine.now - 5 * HOUR


def test_a_new_leader_continues_from_the_newest_timestamp_after_a_delayed_synchronization() -> None:
    machine = Machine(999_000.0)
    log = Log("t")
    clock = LogClock(machine, log)
    clock.sync_to_leader(int(machine.now * 1000) - 20_000)
    log.wall_ms = int(machine.now * 1000)
    assert int(clock.wall() * 1000) == log.wall_ms
    machine.offset = -40 * 24 * HOUR
    machine.now += 60
    assert int(clock.wall()) == machine.now, "it does not stand still"


def test_a_clock_that_was_ahead_while_idle_does_not_delay_later_tasks() -> None:
    machine = Machine(0)
    log = Log()
    clock = LogClock(machine, log)
    machine.offset = 24 * HOUR
    log.wall_ms = int(clock.wall() * 1000)
    machine.offset = 0
    log.wall_ms = int(clock.wall() * 1000)
    assert log.wall_ms == machine.now * 1000
    log.state.tasks["t"] = None
    machine.now += 10
    assert clock.wall() == machine.now
