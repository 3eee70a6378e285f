"""Errors that the product once made, each as the simplest situation that shows it, and the right verdicts.

`python -m tests.verdicts N --shrink` prints such lines.
"""

from __future__ import annotations

from tests.verdicts.oracle import FAILED, INCONCLUSIVE, OBSERVED, PASSED
from tests.verdicts.services import AWAY, CRASHED, ERRORS, HANGS, SLOW, Clients, Service
from tests.verdicts.situations import AFTER, LOAD, MONITORING, MOVES, PROXY, UNUSED, Mishap, Probe, Situation, Step

LOST, HALF = Service(under=AWAY), Service(under=ERRORS, share=0.5)
HARMLESS = Step(("latency",), 40, ms=5)
KNOWN: dict[str, tuple[Situation, *tuple[str, ...]]] = {
    # What was bad, and passed
    "every second answer is wrong": (Situation(HALF, steps=(Step(seconds=60),)), FAILED),
    "a service comes and goes": (Situation(Service(under=AWAY, gone=2, back=1)), FAILED),
    "half dead after the fault": (Situation(Service(after=ERRORS, share=0.5), probes=(Probe(timeout=10),)), FAILED),
    "a harmless step hides an outage": (Situation(LOST, probes=(Probe(interval=2),), steps=(HARMLESS, Step())), FAILED),
    "pulses hide outages": (Situation(LOST, steps=(Step(seconds=60, pulse=(9, 11)),)), FAILED),
    "few requests hide an outage": (Situation(LOST, Clients(rate=0.5), (Probe(LOAD),), (HARMLESS, Step())), FAILED),
    "one question hangs all the time": (Situation(Service(under=HANGS), probes=(Probe(timeout=10),)), FAILED),
    "nobody calls what is broken": (Situation(steps=(Step(("connection_refused",), proxy=UNUSED),)), INCONCLUSIVE),
    "a rollout lacks a node": (
        Situation(nodes=2, rollout=(1, 2), mishap=Mishap("drained", "n3", seconds=1)),
        INCONCLUSIVE,
    ),
    "nobody asks while a killed service is away": (
        Situation(
            Service(under=AWAY), Clients(rate=0.2), (Probe(PROXY, hiccup=1),), (Step(("process_kill",), returns=3),)
        ),
        INCONCLUSIVE,
    ),
    "errors in a fault that is no longer than a hiccup": (
        Situation(Service(under=ERRORS, share=0.9), probes=(Probe(hiccup=15),), steps=(Step(seconds=15),)),
        INCONCLUSIVE,
    ),
    "outages between pulses": (
        Situation(Service(after=AWAY, after_lasts=8), steps=(Step(seconds=40, pulse=(3, 11)),)),
        FAILED,
    ),
    "an outage soon after a killed service is back": (
        Situation(Service(after=AWAY, after_begins=8, after_lasts=20), steps=(Step(("process_kill",)),)),
        FAILED,
    ),
    "requests time out after their fault": (
        Situation(
            Service(under=SLOW, gone=2, back=3, slow_ms=30_000),
            Clients(rate=5),
            (Probe(LOAD, hiccup=1),),
            (Step(seconds=5),),
        ),
        FAILED,
    ),
    # What was fine, and failed
    "each node in its turn fails over": (
        Situation(Service(under=AWAY, lasts=3), steps=(Step(seconds=15),), mode="sequential", nodes=3),
        PASSED,
    ),
    "long polls are answered late": (Situation(clients=Clients(polls=1), probes=(Probe(PROXY),)), PASSED),
    "long polls after the fault": (
        Situation(clients=Clients(polls=1), probes=(Probe(PROXY, during=("after",)),)),
        PASSED,
    ),
    "one bad answer after a kill": (
        Situation(
            Service(under=AWAY, lasts=1), probes=(Probe(threshold=1),), steps=(Step(("process_kill",), returns=12),)
        ),
        PASSED,
    ),
    "a node is lost": (Situation(mishap=Mishap(node="n2")), INCONCLUSIVE),
    "a node is lost before its step": (Situation(mishap=Mishap(node="n2", when="before", back=4)), INCONCLUSIVE),
    "somebody else breaks it": (Situation(LOST, steps=(Step(("latency",), 60, ms=5),), other=6), INCONCLUSIVE),
    "few answers tell when it recovered": (
        Situation(Service(after=AWAY, after_lasts=20), Clients(rate=0.2), (Probe(PROXY, hiccup=1),)),
        PASSED,
    ),
    # What was clear, and inconclusive
    "away each time for less than a hiccup": (
        Situation(Service(under=AWAY, gone=2, back=1), probes=(Probe(LOAD, errors=0.3),), steps=(Step(seconds=10),)),
        FAILED,
    ),
    "it has not recovered long before its step is judged": (
        Situation(
            Service(under=AWAY, after=AWAY, after_lasts=50),
            probes=(Probe(MONITORING, interval=10, timeout=20),),
            steps=(Step(seconds=15),),
        ),
        FAILED,
    ),
    "one of few answers is bad": (
        Situation(Service(under=ERRORS, lasts=3), probes=(Probe(interval=5),), steps=(Step(seconds=60),)),
        PASSED,
    ),
    "slow is not broken": (Situation(Service(under=SLOW), probes=(Probe(LOAD),)), PASSED),
    "a short kill": (Situation(steps=(Step(("process_kill",)),)), PASSED),
    "an outage of 30 s": (
        Situation(Service(under=HANGS), probes=(Probe(PROXY, hiccup=15),), steps=(Step(), HARMLESS)),
        FAILED,
    ),
    "another peer leads": (Situation(LOST, mishap=Mishap(MOVES, "n1", seconds=1)), FAILED),
    "another peer leads at the end": (Situation(mishap=Mishap(MOVES, "n1", AFTER, 1)), PASSED),
    "a crash is no open breaker": (
        Situation(Service(under=CRASHED, after=CRASHED), probes=(), steps=(Step(seconds=60),), breaker=15),
        FAILED,
        INCONCLUSIVE,
        OBSERVED,
    ),
    "somebody else's errors in a harmless step": (
        Situation(Service(under=AWAY, gone=2, back=1), steps=(Step(("latency",), 60, ms=5), Step()), other=20),
        INCONCLUSIVE,
    ),
    "a third is wrong for ever": (
        Situation(Service(under=ERRORS, after=ERRORS, share=0.3), Clients(workers=1), (Probe(PROXY),), within=15),
        FAILED,
    ),
    "it has recovered": (Situation(Service(after=AWAY, after_lasts=8), probes=(Probe(interval=5),), within=60), PASSED),
    "half is wrong for ever": (
        Situation(
            Service(after=ERRORS, after_begins=3, share=0.5),
            Clients(rate=0.2, workers=1, polls=1),
            (Probe(LOAD),),
            (Step(seconds=60), Step()),
        ),
        FAILED,
    ),
}
OPEN: tuple[str, ...] = ()
OPEN_SEEDS: set[int] = set()
"""Of those that the tests play."""
