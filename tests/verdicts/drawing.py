"""The situation of a seed."""

from __future__ import annotations

from dataclasses import replace
from random import Random
from typing import Any

from tests.verdicts.services import AWAY, CRASHED, ERRORS, EVER, FINE, HANGS, SLOW, Clients, Service
from tests.verdicts.situations import (
    AFTER,
    ASKER,
    BEFORE,
    DRAINED,
    DURING,
    HTTP,
    KILLED,
    LOAD,
    MONITORING,
    MOVES,
    PAUSED,
    PROXY,
    SPARE,
    TARGETS,
    UNUSED,
    Mishap,
    Probe,
    Situation,
    Step,
)

PHASES = (BEFORE, DURING, AFTER)


def drawn(seed: int, leader_killed: str = "") -> Situation:
    """The situation of a seed, or the same while the leader is killed in a phase of the experiment."""
    chance = Random(seed)
    pick = chance.choice
    rare = lambda share: chance.random() < share
    shape = _shape(chance)
    simple = set(shape) == {"steps"} and len(shape["steps"]) == 1
    probes = tuple(_probe(chance) for _ in range(pick([1, 1, 1, 2])))
    asserted = simple and rare(0.08)
    mishap = None
    if rare(0.12):
        what, node = pick([(MOVES, ASKER), (KILLED, ASKER), (KILLED, TARGETS[0]), (DRAINED, TARGETS[0]), (PAUSED, "")])
        mishap = Mishap(what, node, pick(PHASES), pick([1, 4]), pick([4, 12]))
    situation = Situation(
        service=_service(chance, shape.get("nodes", 1)),
        clients=Clients(
            rate=pick([0.2, 1, 5, 12]),
            workers=pick([0, 0, 0, 1, 5]),
            patience=pick([1, 5, 5, 10]),
            retries=pick([0, 0, 2]),
            polls=pick([0] * 9 + [1]) * all(not one.below for one in probes),  # nobody promises that they are fast
        ),
        probes=() if asserted and rare(0.5) else probes,
        within=pick([15, 30, 60]),
        breaker=15 if asserted else 0,
        blind=pick([0, 0, 0, 20]),
        other=pick([1, 6, 20]) if rare(0.07) else 0,
        mishap=mishap,
        leader=pick([ASKER, SPARE]),
        **shape,
    )
    if rare(0.15) and probes:
        service = replace(situation.service, noise=min(one.errors for one in probes) / 4)
        situation = replace(situation, service=service)
    if rare(0.3):
        pause = pick([5, 20])
        steps = situation.steps[:1] + tuple(replace(one, delay=pause) for one in situation.steps[1:])
        situation = replace(situation, steps=steps)
    situation = _mixed(Random(f"steps of {seed}"), situation)
    if leader_killed:
        killed = Mishap(KILLED, situation.leader, leader_killed, pick([1, 4]), pick([0, 3, 15]))
        return replace(situation, mishap=killed)
    return situation


def _shape(chance: Random) -> dict[str, Any]:
    """The steps, and how they are done."""
    pick = chance.choice
    one = Step((pick(["http_error", "connection_refused", "latency", "reset_peer"]),), pick([5, 10, 15, 30, 60, 90]))
    harmless = Step(("latency",), pick([10, 30, 60]), ms=5)
    long = replace(one, seconds=max(30, one.seconds))
    nodes = pick([2, 3])
    return pick(
        [
            *[{"steps": (one,)}] * 7,
            {"steps": (replace(one, proxy=UNUSED),)},
            {"steps": (replace(one, faults=("latency", "http_error")),)},
            {"steps": (harmless, one), "together": pick([False, True])},
            {"steps": (one, harmless), "together": pick([False, True])},
            {"steps": (harmless, replace(one, when=pick([True, True, False])))},
            {"steps": (replace(long, pulse=(pick([2, 5, 9]), pick([2, 5, 11, 20]))),)},
            {"steps": (Step(("latency",), pick([15, 30, 90]), search=(100, 60_000)),)},
            {"steps": (Step(("process_kill",), one.seconds, returns=pick([0.5, 0.5, 3, 12])),)},
            {"steps": (one,), "nodes": 2, "rollout": (1, 2)},
            {"steps": (one,), "iterations": 2},
            {"steps": (one,), "nodes": nodes, "mode": pick(["sequential", "leaderAssigned", "peerToPeer", "parallel"])},
        ]
    )


def _mixed(chance: Random, situation: Situation) -> Situation:
    """Now and then any step follows any other, in any way: errors hide between them."""
    if chance.random() >= 0.1 or situation.breaker:
        return situation
    pick = chance.choice

    def step() -> Step:
        one = Step((pick(["http_error", "connection_refused", "latency", "reset_peer"]),), pick([5, 10, 15, 30]))
        kill = Step(("process_kill",), one.seconds, returns=pick([0.5, 3, 12]))
        pulsed = replace(one, seconds=30, pulse=(pick([2, 5, 9]), pick([2, 5, 11, 20])))
        return pick([one, one, kill, kill, pulsed, replace(one, faults=("latency",), ms=5)])

    steps = (step(), replace(step(), delay=pick([0, 0, 5, 20, 90]), when=pick([None, None, None, False])))
    nodes, mode = pick([(1, "parallel")] * 4 + [(2, "parallel"), (2, "sequential")])
    shape: dict[str, Any] = {
        "nodes": nodes,
        "mode": mode,
        "iterations": pick([1, 1, 2]),
        "rollout": (),
        "together": False,
    }
    return replace(
        situation, service=replace(situation.service, limit_nodes=1), steps=steps[: pick([1, 2, 2])], **shape
    )


def _probe(chance: Random) -> Probe:
    pick = chance.choice
    return Probe(
        asks=pick([HTTP, HTTP, PROXY, PROXY, LOAD, LOAD, MONITORING]),
        interval=pick([1, 1, 1, 2, 5, 10]),
        timeout=pick([1, 1, 5, 10, 20]),
        threshold=pick([3, 3, 1, 5]),
        errors=pick([0.01, 0.05, 0.05, 0.1, 0.3]),
        below=pick([0, 0, 0, 300]),
        hiccup=pick([5, 5, 5, 1, 15]),
        during=pick([("before", "chaos", "after")] * 12 + [("before",), ("before", "chaos"), ("after",)]),
    )


def _service(chance: Random, nodes: int) -> Service:
    pick = chance.choice
    some = {
        "share": pick([0.1, 0.3, 0.5, 0.9]),
        "slow_ms": pick([500, 3000, 30_000]),
        "limit_ms": pick([50, 1000, 1000, 10_000]),
        "limit_nodes": pick([1, nodes]),
        "breaker": pick([0, 0, 3]),
    }
    trouble = pick([SLOW, ERRORS, AWAY, AWAY, HANGS])
    kinds: dict[str, dict[str, Any]] = {
        "survives": {},
        "fails": {"under": trouble},
        "fails later": {"under": trouble, "begins": pick([5, 20, 45])},
        "fails over": {"under": trouble, "lasts": pick([1, 3, 10, 20])},
        "comes and goes": {"under": trouble, "gone": pick([2, 5, 10]), "back": pick([1, 3, 10])},
        "crashes": {"under": CRASHED, "begins": pick([0, 5]), "after": CRASHED},
        "recovers late": {"under": trouble, "after": trouble, "after_lasts": pick([2, 8, 20, 50])},
        "never recovers": {"under": pick([FINE, trouble]), "after": pick([ERRORS, AWAY])},
        "fails once more": {"after": trouble, "after_begins": pick([0, 3, 8]), "after_lasts": pick([2, 8, 20, EVER])},
        "was ill before": {"before": pick([ERRORS, AWAY])},
    }
    return Service(**some, **kinds[pick(["survives"] * 4 + ["fails"] * 2 + list(kinds))])
