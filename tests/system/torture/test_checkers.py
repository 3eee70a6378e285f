"""Tests that each checker finds its violation, and finds nothing in a valid history."""

import itertools
from collections.abc import Callable
from typing import Any

import pytest

from tests.system.torture import checkers
from tests.system.torture.history import (
    ABSENT,
    FAIL,
    PROCESSES,
    RULES,
    UNKNOWN,
    HaltOrder,
    History,
    Operation,
    Sample,
    Sighting,
    Span,
)
from tests.system.torture.nemesis import blocked_senders, minority
from tests.system.torture.schedule import HARM, PARTITIONS, SHORT_SEED, draw

NODES = (1, 2, 3, 4, 5)


def operation(kind: str, begin: float, end: float, index: int, status: str, **overrides: Any) -> Operation:
    fields = {"client": "client-1", "peer": "node-1", "task": "t", "outcome": "ok"} | overrides
    return Operation(kind=kind, invoked=begin, completed=end, index=index, status=status, **fields)


def valid_history() -> History:
    """Return a valid history that has one of everything."""
    return History(
        operations=[
            operation("submit", 0, 1, 10, "pending"),
            operation("strong", 2, 3, 12, "running"),
            operation("read", 2, 3, 10, "pending", client="client-2", peer="node-2", least=10),
            operation("strong", 2, 3, 12, "running", client="client-2", peer="node-2"),
            operation("strong", 2, 3, 12, "running", client="client-3", peer="node-3"),
            operation("cancel", 4, 5, 14, "reverting"),
            operation("strong", 6, 7, 16, "cancelled"),
            operation("submit", 0, 1, 0, "", task="refused", outcome=FAIL),
        ],
        samples=[
            Sample("node-1", "queue", 0.1, 0.2, "ok"),
            Sample("node-1", "queue", 2.0, 2.1, "fault s"),
            Sample("node-1", "queue", 3.0, 3.1, "fault s"),
            Sample("node-2", "queue", 4.0, 4.1, "fault s"),
            Sample("node-2", "queue", 5.0, 5.1, "ok"),
        ],
        sightings=[
            Sighting("node-1", 1.0, 10, "abc", "leader", 3),
            Sighting("node-2", 1.0, 10, "abc", "follower", 3),
            Sighting("node-2", 2.0, 20, "def", "leader", 4),
            Sighting("node-3", 2.0, 20, "def", "follower", 4),
        ],
        halts=[HaltOrder("h", "node-1", 20.0, 20.1, True, 40.0)],
        cut=[Span("node-2", 10.0, 30.0, "alone")],
        sequential={"s"},
        injections={"t/1/0/node-1/1": 1},
        durations={"s/0": 2.0},
        hangs=[Span("node-1", 1.5, 9.0, "hang disk")],
        lived={"t": 60.0},
    )


FINAL = {"t": "cancelled", "refused": ABSENT}


def test_a_valid_history_has_no_violations() -> None:
    assert checkers.check(valid_history(), FINAL) == []


def add_fault(node: str, begin: float, end: float) -> Callable[[History], object]:
    return lambda history: history.samples.append(Sample(node, "queue", begin, end, "fault s"))


def add_operation(*args: Any, **overrides: Any) -> Callable[[History], object]:
    return lambda history: history.operations.append(operation(*args, **overrides))


VIOLATIONS: dict[str, tuple[Callable[[History], object], str]] = {
    "a run was injected twice": (lambda history: history.injections.update({"r": 2}), "G3: r was injected 2 times"),
    "an answered submit is lost": (add_operation("submit", 8, 9, 20, "pending", task="lost"), "G4: the submit of lost"),
    "states differ": (
        lambda history: history.sightings.append(Sighting("node-3", 9.0, 10, "xyz", "follower", 3)),
        "G8: at index 10",
    ),
    "a term has two leaders": (
        lambda history: history.sightings.append(Sighting("node-3", 9.0, 11, "xyz", "leader", 3)),
        "term 3 has the leaders",
    ),
    "two nodes are under a sequential task": (add_fault("node-1", 4.5, 4.6), "G5: s was on node-2"),
    "a node is under a task that another one holds": (add_fault("node-3", 2.2, 2.3), "G5: s was on node-3"),
    "a fault is on long after a halt": (add_fault("node-3", 30.0, 30.1), "G6: s was on node-3"),
    "a fault is on where the halt was given": (add_fault("node-1", 24.0, 24.1), "G6: s was on node-1"),
    "a partition is on after a halt": (
        lambda history: history.samples.append(Sample("node-3", RULES, 28.0, 28.1, "fault many")),
        "G6: many was on node-3",
    ),
    "a process stands still after a halt": (
        lambda history: history.samples.append(Sample("node-3", PROCESSES, 28.0, 28.1, "fault many")),
        "G6: many was on node-3",
    ),
    "a fault lasts too long": (
        lambda history: history.samples.extend(
            Sample("node-1", "web", at, at + 0.1, "fault s/0") for at in (6.0, 10.0, 15.0)
        ),
        "G1: s/0 was on node-1 from 6.10 to 15.00",
    ),
    "another node waits for a disk": (
        lambda history: history.hangs.append(Span("node-1", 50.0, 70.0, "hang disk")),
        "node-2 answered no strong read while the disk of node-1 hung",
    ),
    "a clock ends a task": (lambda history: history.lived.update(t=86_400.0), "t took 86400 s by the time in the log"),
    "a fault is on at a node that is cut off": (add_fault("node-2", 17.0, 17.1), "G1: s was on node-2"),
    "a strong read shows an old index": (add_operation("strong", 8, 9, 15, "cancelled"), "shows less than"),
    "a strong read shows an old value": (add_operation("strong", 8, 9, 17, "running"), "goes back behind"),
    "a strong read finds nothing": (add_operation("strong", 8, 9, 0, ABSENT), "goes back behind"),
    "a task is there before it was submitted": (
        add_operation("strong", -2, -1, 9, "running"),
        "shows a task that nobody has submitted yet",
    ),
    "a later index shows an earlier value": (add_operation("read", 8, 9, 18, "running"), "of a lesser index"),
    "two values stand at one index": (add_operation("read", 8, 9, 12, "paused"), "differ at the same index"),
    "a task ends twice": (add_operation("read", 8, 9, 16, "completed"), "was seen to end in several ways"),
    "a read goes back": (add_operation("read", 8, 9, 10, "pending", least=14), "goes back behind index 14"),
}


@pytest.mark.parametrize("name", VIOLATIONS)
def test_each_violation_is_found(name: str) -> None:
    history = valid_history()
    corrupt, expected = VIOLATIONS[name]
    corrupt(history)
    assert any(expected in problem for problem in checkers.check(history, FINAL)), checkers.check(history, FINAL)


def test_what_was_certainly_refused_does_not_exist() -> None:
    problems = checkers.check(valid_history(), FINAL | {"refused": "completed"})
    assert problems == ["definite: every submit of refused was refused, and at the end it is completed"]
    history = valid_history()
    history.operations.append(operation("submit", 2, 3, 0, "", task="refused", outcome=UNKNOWN))
    assert checkers.check(history, FINAL | {"refused": "completed"}) == []


def test_a_stale_read_that_says_so_may_go_back() -> None:
    history = valid_history()
    history.operations.append(operation("read", 8, 9, 10, "pending", least=14, stale=True))
    assert checkers.check(history, FINAL) == []


def test_a_seed_gives_one_schedule_with_everything_in_it() -> None:
    schedule = draw(SHORT_SEED, 100, NODES)
    assert schedule == draw(SHORT_SEED, 100, NODES)
    assert schedule != draw(2, 100, NODES)
    assert {disturbance.kind for disturbance in schedule.network} == set(PARTITIONS)
    assert {disturbance.kind for disturbance in schedule.harm} == set(HARM)
    assert len(schedule.halts) >= 2
    assert len(schedule.crowds) >= 2
    assert all(190 < len(disturbance.nodes) * disturbance.amount <= 200 for disturbance in schedule.crowds)
    for hang in (disturbance for disturbance in schedule.harm if disturbance.kind == "hang disk"):
        assert not any(disturbance.at < hang.ends and hang.at < disturbance.ends for disturbance in schedule.network), (
            "then it is whole"
        )
    for track in (schedule.network, schedule.harm, schedule.halts, schedule.crowds):
        assert all(earlier.ends < later.at for earlier, later in itertools.pairwise(track)), "one after another"


def test_what_is_paused_stays_so_while_nothing_of_its_peer_can_run() -> None:
    history = valid_history()
    history.samples.append(Sample("node-3", PROCESSES, 28.0, 28.1, "fault many"))
    history.cut.append(Span("node-3", 19.0, 27.0, "kill all"))
    assert checkers.check(history, FINAL) == []


def test_no_majority_answers_while_a_disk_hangs_and_another_peer_is_not_there() -> None:
    history = valid_history()
    history.hangs.append(Span("node-1", 50.0, 70.0, "hang disk"))
    refused = {"peer": "node-2", "outcome": FAIL, "problem": "ConnectionRefusedError"}
    history.operations.append(operation("strong", 55, 56, 0, "", **refused))
    assert checkers.check(history, FINAL) == []


def test_partitions_separate_the_intended_nodes() -> None:
    halves = blocked_senders("halves", (1, 2), NODES)
    assert halves == {1: {3, 4, 5}, 2: {3, 4, 5}, 3: {1, 2}, 4: {1, 2}, 5: {1, 2}}
    assert minority(halves, NODES) == [1, 2]
    bridged = blocked_senders("bridged halves", (3, 1, 2, 4, 5), NODES)
    assert bridged == {1: {4, 5}, 2: {4, 5}, 4: {1, 2}, 5: {1, 2}}
    assert minority(bridged, NODES) == []
    assert blocked_senders("one way", (1, 2), NODES) == {1: {2}}
    assert minority(blocked_senders("one way", (1, 2), NODES), NODES) == []
    assert minority(blocked_senders("leader alone", (4,), NODES), NODES) == [4]
