"""The generator that turns a seed into a situation."""

from dataclasses import replace
from random import Random
from typing import Any

from tests.verdicts.services import CRASHED, DOWN, ERRORS, FOREVER_SECONDS, HANGS, HEALTHY, SLOW, Clients, Service
from tests.verdicts.situations import (
    AFTER,
    BEFORE,
    DRAINED,
    DURING,
    HTTP,
    KILLED,
    LEADER_MOVES,
    LOAD,
    MONITORING,
    PAUSED,
    PROBING_NODE,
    PROXY,
    SPARE,
    TARGETS,
    UNUSED,
    Disruption,
    Overload,
    Probe,
    Situation,
    Step,
)

PHASES = (BEFORE, DURING, AFTER)
_SPECIAL_CASE_SHARE = 0.1
_VANISHING_TARGET_SHARE = 0.08


def generate_situation(seed: int, leader_killed: str = "") -> Situation:
    """Generate the situation of a seed. `leader_killed` names a phase in which the leader is killed."""
    rng = Random(seed)
    pick = rng.choice

    def with_probability(share: float) -> bool:
        return rng.random() < share

    structure = _random_structure(rng)
    simple = set(structure) == {"steps"} and len(structure["steps"]) == 1
    probes = tuple(_random_probe(rng) for _ in range(pick([1, 1, 1, 2])))
    has_assertion = simple and with_probability(0.08)
    disruption = None
    if with_probability(0.12):
        kind, node = pick(
            [
                (LEADER_MOVES, PROBING_NODE),
                (KILLED, PROBING_NODE),
                (KILLED, TARGETS[0]),
                (DRAINED, TARGETS[0]),
                (PAUSED, ""),
            ]
        )
        disruption = Disruption(kind, node, pick(PHASES), pick([1, 4]), pick([4, 12]))
    situation = Situation(
        service=_random_service(rng, structure.get("nodes", 1)),
        clients=Clients(
            rate=pick([0.2, 1, 5, 12]),
            workers=pick([0, 0, 0, 1, 5]),
            timeout=pick([1, 5, 5, 10]),
            retries=pick([0, 0, 2]),
            # Long polls would violate a latency expectation.
            polls=pick([0] * 9 + [1]) * all(not probe.below for probe in probes),
        ),
        probes=() if has_assertion and with_probability(0.5) else probes,
        recover_within=pick([15, 30, 60]),
        breaker=15 if has_assertion else 0,
        monitoring_outage=pick([0, 0, 0, 20]),
        other=pick([1, 6, 20]) if with_probability(0.07) else 0,
        disruption=disruption,
        leader=pick([PROBING_NODE, SPARE]),
        **structure,
    )
    if with_probability(0.15) and probes:
        service = replace(situation.service, noise=min(probe.errors for probe in probes) / 4)
        situation = replace(situation, service=service)
    if with_probability(0.3):
        pause = pick([5, 20])
        steps = situation.steps[:1] + tuple(replace(step, delay=pause) for step in situation.steps[1:])
        situation = replace(situation, steps=steps)
    situation = _mix_steps(Random(f"steps of {seed}"), situation)
    situation = _draw_metrics(Random(f"metrics of {seed}"), situation)
    situation = _draw_special_case(Random(f"variant of {seed}"), situation)
    situation = _let_target_vanish(Random(f"target of {seed}"), situation)
    if leader_killed:
        killed = Disruption(KILLED, situation.leader, leader_killed, pick([1, 4]), pick([0, 3, 15]))
        return replace(situation, disruption=killed)
    return situation


def _random_structure(rng: Random) -> dict[str, Any]:
    """Draw the steps, and the way in which they are coordinated."""
    pick = rng.choice
    step = Step((pick(["http_error", "connection_refused", "latency", "reset_peer"]),), pick([5, 10, 15, 30, 60, 90]))
    harmless = Step(("latency",), pick([10, 30, 60]), ms=5)
    long = replace(step, seconds=max(30, step.seconds))
    nodes = pick([2, 3])
    return pick(
        [
            *[{"steps": (step,)}] * 7,
            {"steps": (replace(step, proxy=UNUSED),)},
            {"steps": (replace(step, faults=("latency", "http_error")),)},
            {"steps": (harmless, step), "together": pick([False, True])},
            {"steps": (step, harmless), "together": pick([False, True])},
            {"steps": (harmless, replace(step, when=pick([True, True, False])))},
            {"steps": (replace(long, pulse=(pick([2, 5, 9]), pick([2, 5, 11, 20]))),)},
            {"steps": (Step(("latency",), pick([15, 30, 90]), search=(100, 60_000)),)},
            {"steps": (Step(("process_kill",), step.seconds, returns=pick([0.5, 0.5, 3, 12])),)},
            {"steps": (step,), "nodes": 2, "rollout": (1, 2)},
            {"steps": (step,), "iterations": 2},
            {
                "steps": (step,),
                "nodes": nodes,
                "mode": pick(["sequential", "leaderAssigned", "peerToPeer", "parallel"]),
            },
        ]
    )


def _mix_steps(rng: Random, situation: Situation) -> Situation:
    """Occasionally replace the steps with an arbitrary sequence, because bugs hide in the transitions."""
    if rng.random() >= 0.1 or situation.breaker:
        return situation
    pick = rng.choice

    def step() -> Step:
        plain = Step((pick(["http_error", "connection_refused", "latency", "reset_peer"]),), pick([5, 10, 15, 30]))
        kill = Step(("process_kill",), plain.seconds, returns=pick([0.5, 3, 12]))
        pulsed = replace(plain, seconds=30, pulse=(pick([2, 5, 9]), pick([2, 5, 11, 20])))
        return pick([plain, plain, kill, kill, pulsed, replace(plain, faults=("latency",), ms=5)])

    steps = (step(), replace(step(), delay=pick([0, 0, 5, 20, 90]), when=pick([None, None, None, False])))
    nodes, mode = pick([(1, "parallel")] * 4 + [(2, "parallel"), (2, "sequential")])
    structure: dict[str, Any] = {
        "nodes": nodes,
        "mode": mode,
        "iterations": pick([1, 1, 2]),
        "rollout": (),
        "together": False,
    }
    return replace(
        situation, service=replace(situation.service, limit_nodes=1), steps=steps[: pick([1, 2, 2])], **structure
    )


def _draw_metrics(rng: Random, situation: Situation) -> Situation:
    """Give each Prometheus probe a scrape interval, and most of them a window with at least two samples."""
    probes = []
    for probe in situation.probes:
        scrape = rng.choice([1, 5, 15, 15, 60])
        window = rng.choice([window for window in (0, 30, 60, 60, 120, 300) if not 0 < window < 2 * scrape])
        interval = rng.choice([1, 1, probe.interval])
        is_metric = probe.source == MONITORING
        probes.append(replace(probe, scrape=scrape, window=window, interval=interval) if is_metric else probe)
    return replace(situation, probes=tuple(probes))


def _draw_special_case(rng: Random, situation: Situation) -> Situation:
    """Occasionally replace the situation with one of the kinds that real applications have shown."""
    if rng.random() >= _SPECIAL_CASE_SHARE:
        return situation
    pick = rng.choice
    step = Step((pick(["http_error", "connection_refused", "reset_peer"]),), pick([20, 30, 60]))
    plain = Situation(steps=(step,), leader=situation.leader)
    return pick(
        [
            # A worker polls the dependency, which the pages may or may not need.
            replace(
                plain,
                service=Service(needs_dependency=pick([False, True]), polls_per_second=pick([0.3, 1, 7, 100])),
                probes=(Probe(pick([HTTP, LOAD])),),
            ),
            # The service serves reads throughout, but refuses writes.
            replace(
                plain,
                service=Service(read_only=pick([0, 2, 10, 50, FOREVER_SECONDS])),
                probes=pick([(), plain.probes]),
                writes=True,
                ledger=pick([False, True]),
            ),
            # Errors are scattered over the whole step.
            replace(plain, service=Service(under=ERRORS, share=pick([0.01, 0.12, 0.3]))),
            # The machine is busy, which matters only to a service that needs much CPU time.
            replace(
                plain,
                service=Service(under=pick([HEALTHY, HEALTHY, DOWN, HANGS]), busy_ms=pick([5, 5, 40, 150])),
                probes=(Probe(pick([HTTP, LOAD]), below=pick([0, 300])),),
                overload=Overload(pick([4, 20]), begins=pick([None, 6, step.seconds + 3])),
            ),
            # The service overloads its own machine while its dependency is away.
            replace(plain, service=Service(under=SLOW, busy_ms=150, spins=pick([4, 20]))),
            # The service fails anyway, and the probe does not keep the fault from starting.
            replace(
                plain,
                service=Service(before=pick([ERRORS, DOWN]), share=0.5),
                probes=(Probe(pick([HTTP, PROXY]), during=pick([("chaos",), ("chaos", "after")])),),
                steps=(replace(step, delay=15),),
            ),
        ]
    )


def _let_target_vanish(rng: Random, situation: Situation) -> Situation:
    """Occasionally let the target of a step disappear, as a pod does in a rollout. It may get a replacement."""
    index = rng.randrange(len(situation.steps))
    step = situation.steps[index]
    if rng.random() >= _VANISHING_TARGET_SHARE or step.kills or step.search:
        return situation
    pick = rng.choice
    may_retarget = situation.mode != "peerToPeer"
    vanishing_step = replace(
        step,
        vanishes=pick([1, 2, step.seconds // 2, step.seconds - 2]),
        replaced=pick([0, 0, 1, 4, 20]) if may_retarget else 0,
    )
    return replace(situation, steps=(*situation.steps[:index], vanishing_step, *situation.steps[index + 1 :]))


def _random_probe(rng: Random) -> Probe:
    pick = rng.choice
    return Probe(
        source=pick([HTTP, HTTP, PROXY, PROXY, LOAD, LOAD, MONITORING]),
        interval=pick([1, 1, 1, 2, 5, 10]),
        timeout=pick([1, 1, 5, 10, 20]),
        threshold=pick([3, 3, 1, 5]),
        errors=pick([0.01, 0.05, 0.05, 0.1, 0.3]),
        below=pick([0, 0, 0, 300]),
        hiccup=pick([5, 5, 5, 1, 15]),
        during=pick([("before", "chaos", "after")] * 12 + [("before",), ("before", "chaos"), ("after",)]),
    )


def _random_service(rng: Random, nodes: int) -> Service:
    pick = rng.choice
    common = {
        "share": pick([0.1, 0.3, 0.5, 0.9]),
        "slow_ms": pick([500, 3000, 30_000]),
        "limit_ms": pick([50, 1000, 1000, 10_000]),
        "limit_nodes": pick([1, nodes]),
        "breaker": pick([0, 0, 3]),
    }
    trouble = pick([SLOW, ERRORS, DOWN, DOWN, HANGS])
    kinds: dict[str, dict[str, Any]] = {
        "survives": {},
        "fails": {"under": trouble},
        "fails later": {"under": trouble, "begins": pick([5, 20, 45])},
        "fails over": {"under": trouble, "lasts": pick([1, 3, 10, 20])},
        "comes and goes": {"under": trouble, "gone": pick([2, 5, 10]), "back": pick([1, 3, 10])},
        "crashes": {"under": CRASHED, "begins": pick([0, 5]), "after": CRASHED},
        "recovers late": {"under": trouble, "after": trouble, "after_lasts": pick([2, 8, 20, 50])},
        "never recovers": {"under": pick([HEALTHY, trouble]), "after": pick([ERRORS, DOWN])},
        "fails once more": {
            "after": trouble,
            "after_begins": pick([0, 3, 8]),
            "after_lasts": pick([2, 8, 20, FOREVER_SECONDS]),
        },
        "was ill before": {"before": pick([ERRORS, DOWN])},
    }
    return Service(**common, **kinds[pick(["survives"] * 4 + ["fails"] * 2 + list(kinds))])
