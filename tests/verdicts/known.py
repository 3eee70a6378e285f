"""Regression cases: the simplest situation that once got a wrong verdict, with the right verdicts.

A seed that fails in `test_verdicts.py` prints its situation in this form.
"""

from dataclasses import replace

from tests.verdicts.oracle import FAILED, INCONCLUSIVE, OBSERVED, PASSED
from tests.verdicts.services import CRASHED, DOWN, ERRORS, FOREVER_SECONDS, HANGS, SLOW, Clients, Service
from tests.verdicts.situations import (
    AFTER,
    LEADER_MOVES,
    LOAD,
    MONITORING,
    PAUSED,
    PROBING_NODE,
    PROXY,
    SPARE,
    UNUSED,
    Disruption,
    Probe,
    Situation,
    Step,
)

DOWN_UNDER_FAULT = Service(under=DOWN)
HALF_FAILING = Service(under=ERRORS, share=0.5)
ONLY_POLLING = Service(needs_dependency=False, polls_per_second=3)
HARMLESS = Step(("latency",), 40, ms=5)
KILL = Step(("process_kill",))
REGRESSIONS: dict[str, tuple[Situation, *tuple[str, ...]]] = {
    # These situations once passed although they should not have.
    "a write audit's writes never succeed again": (
        Situation(Service(read_only=FOREVER_SECONDS), probes=(), writes=True, ledger=True),
        FAILED,
    ),
    "a load that no probe refers to never works again": (
        Situation(Service(read_only=FOREVER_SECONDS), writes=True),
        FAILED,
    ),
    "a load that is checked only during the fault never works again": (
        Situation(Service(after=DOWN), probes=(Probe(LOAD, during=("before", "chaos")),)),
        FAILED,
    ),
    "only a worker uses the dependency": (Situation(ONLY_POLLING), INCONCLUSIVE),
    "only a worker uses the dependency, and the probing leader is killed": (
        Situation(ONLY_POLLING, disruption=Disruption(node=PROBING_NODE, seconds=29.5)),
        INCONCLUSIVE,
    ),
    "only a worker uses the dependency, and takes the service down": (
        Situation(replace(ONLY_POLLING, under=DOWN)),
        FAILED,
    ),
    "every second answer is wrong": (Situation(HALF_FAILING, steps=(Step(seconds=60),)), FAILED),
    "a service comes and goes": (Situation(Service(under=DOWN, gone=2, back=1)), FAILED),
    "half dead after the fault": (Situation(Service(after=ERRORS, share=0.5), probes=(Probe(timeout=10),)), FAILED),
    "a harmless step hides an outage": (
        Situation(DOWN_UNDER_FAULT, probes=(Probe(interval=2),), steps=(HARMLESS, Step())),
        FAILED,
    ),
    "pulses hide outages": (Situation(DOWN_UNDER_FAULT, steps=(Step(seconds=60, pulse=(9, 11)),)), FAILED),
    "few requests hide an outage": (
        Situation(DOWN_UNDER_FAULT, Clients(rate=0.5), (Probe(LOAD),), (HARMLESS, Step())),
        FAILED,
    ),
    "one question hangs all the time": (Situation(Service(under=HANGS), probes=(Probe(timeout=10),)), FAILED),
    "nobody calls what is broken": (Situation(steps=(Step(("connection_refused",), proxy=UNUSED),)), INCONCLUSIVE),
    "a rollout lacks a node": (
        Situation(nodes=2, rollout=(1, 2), disruption=Disruption("drained", "n3", seconds=1)),
        INCONCLUSIVE,
    ),
    "nobody asks while a killed service is away": (
        Situation(
            Service(under=DOWN), Clients(rate=0.2), (Probe(PROXY, hiccup=1),), (Step(("process_kill",), returns=3),)
        ),
        INCONCLUSIVE,
    ),
    "errors in a fault that is no longer than a hiccup": (
        Situation(Service(under=ERRORS, share=0.9), probes=(Probe(hiccup=15),), steps=(Step(seconds=15),)),
        INCONCLUSIVE,
    ),
    "outages between pulses": (
        Situation(Service(after=DOWN, after_lasts=8), steps=(Step(seconds=40, pulse=(3, 11)),)),
        FAILED,
    ),
    "an outage soon after a killed service is back": (
        Situation(Service(after=DOWN, after_begins=8, after_lasts=20), steps=(Step(("process_kill",)),)),
        FAILED,
    ),
    "errors while what was killed is away for longer than its step": (
        Situation(
            Service(under=ERRORS, begins=5, share=0.3),
            Clients(rate=5),
            (Probe(PROXY),),
            (Step(("process_kill",), 5, returns=20),),
        ),
        FAILED,
        INCONCLUSIVE,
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
    "one wrong answer among few after a kill": (
        Situation(Service(after=SLOW, after_lasts=8), probes=(Probe(MONITORING, interval=5),), steps=(KILL,)),
        PASSED,
        INCONCLUSIVE,
    ),
    "nobody asks until a killed service is almost back": (
        Situation(Service(under=DOWN, lasts=8), probes=(Probe(interval=10),), steps=(replace(KILL, returns=12),)),
        INCONCLUSIVE,
    ),
    "a kill is paused": (
        Situation(steps=(replace(KILL, returns=12),), disruption=Disruption(PAUSED, "", seconds=1, back=4)),
        INCONCLUSIVE,
    ),
    "the first good answer comes late": (
        Situation(
            Service(after=HANGS, after_lasts=20), probes=(Probe(interval=5, timeout=10, errors=0.3),), recover_within=15
        ),
        FAILED,
        INCONCLUSIVE,
    ),
    "requests pile up in each pulse": (
        Situation(Service(under=HANGS), Clients(rate=12), (Probe(LOAD),), (Step(pulse=(2, 11)),)),
        INCONCLUSIVE,
    ),
    "slow requests are lost with their node": (
        Situation(
            Service(under=SLOW),
            Clients(rate=12),
            (Probe(PROXY),),
            (Step(seconds=15),),
            leader=SPARE,
            disruption=Disruption(node=PROBING_NODE, seconds=4, back=12),
        ),
        INCONCLUSIVE,
    ),
    "wrong answers are lost with the leader": (
        Situation(
            Service(under=DOWN, lasts=3), probes=(Probe(hiccup=1),), disruption=Disruption(node=PROBING_NODE, seconds=4)
        ),
        FAILED,
        INCONCLUSIVE,
    ),
    "nobody can ask after a kill": (
        Situation(
            Service(after=DOWN, after_lasts=20), probes=(Probe(MONITORING),), steps=(KILL,), monitoring_outage=20
        ),
        INCONCLUSIVE,
    ),
    "one more wrong answer would be too many": (
        Situation(
            Service(under=HANGS, gone=10, back=10),
            Clients(workers=1, timeout=1),
            (Probe(PROXY, errors=0.3, hiccup=15),),
            (Step(seconds=60),),
        ),
        FAILED,
        INCONCLUSIVE,
    ),
    "an outage while a step waits that does not take place": (
        Situation(
            DOWN_UNDER_FAULT,
            steps=(replace(HARMLESS, seconds=10), Step(delay=20, when=False)),
            recover_within=15,
            other=20,
        ),
        INCONCLUSIVE,
    ),
    # These situations once failed although they should not have.
    "it is away for 4 of every 20 s anyway": (
        Situation(Service(before=DOWN, gone=4, back=16), steps=(replace(HARMLESS, seconds=60),)),
        INCONCLUSIVE,
    ),
    "it is away for 4 of every 20 s under the fault": (
        Situation(Service(under=DOWN, gone=4, back=16), steps=(Step(seconds=90),)),
        FAILED,
    ),
    "each node in its turn fails over": (
        Situation(Service(under=DOWN, lasts=3), steps=(Step(seconds=15),), mode="sequential", nodes=3),
        PASSED,
    ),
    "long polls are answered late": (Situation(clients=Clients(polls=1), probes=(Probe(PROXY),)), PASSED),
    "long polls after the fault": (
        Situation(clients=Clients(polls=1), probes=(Probe(PROXY, during=("after",)),)),
        PASSED,
    ),
    "one bad answer after a kill": (
        Situation(
            Service(under=DOWN, lasts=1), probes=(Probe(threshold=1),), steps=(Step(("process_kill",), returns=12),)
        ),
        PASSED,
    ),
    "a node is lost": (Situation(disruption=Disruption(node="n2")), INCONCLUSIVE),
    "a node is lost before its step": (
        Situation(disruption=Disruption(node="n2", when="before", back=4)),
        INCONCLUSIVE,
    ),
    "somebody else breaks it": (
        Situation(DOWN_UNDER_FAULT, steps=(Step(("latency",), 60, ms=5),), other=6),
        INCONCLUSIVE,
    ),
    "few answers tell when it recovered": (
        Situation(Service(after=DOWN, after_lasts=20), Clients(rate=0.2), (Probe(PROXY, hiccup=1),)),
        PASSED,
    ),
    # These situations were once inconclusive although their outcome is clear.
    "away each time for less than a hiccup": (
        Situation(Service(under=DOWN, gone=2, back=1), probes=(Probe(LOAD, errors=0.3),), steps=(Step(seconds=10),)),
        FAILED,
    ),
    "it has not recovered long before its step is judged": (
        Situation(
            Service(under=DOWN, after=DOWN, after_lasts=50),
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
    "another peer leads": (Situation(DOWN_UNDER_FAULT, disruption=Disruption(LEADER_MOVES, "n1", seconds=1)), FAILED),
    "another peer leads at the end": (Situation(disruption=Disruption(LEADER_MOVES, "n1", AFTER, 1)), PASSED),
    "a crash is no open breaker": (
        Situation(Service(under=CRASHED, after=CRASHED), probes=(), steps=(Step(seconds=60),), breaker=15),
        FAILED,
        INCONCLUSIVE,
        OBSERVED,
    ),
    "somebody else's errors in a harmless step": (
        Situation(Service(under=DOWN, gone=2, back=1), steps=(Step(("latency",), 60, ms=5), Step()), other=20),
        INCONCLUSIVE,
    ),
    "a third is wrong for ever": (
        Situation(
            Service(under=ERRORS, after=ERRORS, share=0.3), Clients(workers=1), (Probe(PROXY),), recover_within=15
        ),
        FAILED,
    ),
    "it has recovered": (
        Situation(Service(after=DOWN, after_lasts=8), probes=(Probe(interval=5),), recover_within=60),
        PASSED,
    ),
    "half is wrong for ever": (
        Situation(
            Service(after=ERRORS, after_begins=3, share=0.5),
            Clients(rate=0.2, workers=1, polls=1),
            (Probe(LOAD),),
            (Step(seconds=60), Step()),
        ),
        FAILED,
    ),
    "a late recovery before a long pause": (
        Situation(Service(after=DOWN, after_lasts=44), steps=(Step(), replace(HARMLESS, delay=90))),
        FAILED,
    ),
    "a late recovery just before the next step": (
        Situation(
            Service(under=DOWN, begins=27, after=DOWN, after_lasts=18), steps=(Step(), HARMLESS), recover_within=5
        ),
        FAILED,
    ),
    "a late recovery before the next stage of a rollout": (
        Situation(Service(after=DOWN, after_lasts=38), nodes=2, rollout=(1, 2)),
        FAILED,
    ),
    "a late recovery after the last pulse": (
        Situation(
            Service(after=DOWN, after_lasts=34),
            probes=(Probe(during=("after",)),),
            steps=(Step(seconds=45, pulse=(5, 20)),),
        ),
        FAILED,
    ),
    "the next step is due while the service recovers": (
        Situation(Service(after=DOWN, after_lasts=15), steps=(Step(), replace(HARMLESS, delay=5))),
        PASSED,
    ),
    "an outage after a kill, before the next step": (
        Situation(Service(after=DOWN, after_begins=6, after_lasts=8), steps=(KILL, replace(HARMLESS, delay=9))),
        FAILED,
    ),
    "an outage after a kill, and a step that is left out": (
        Situation(Service(after=DOWN, after_begins=6, after_lasts=20), steps=(KILL, replace(HARMLESS, when=False))),
        FAILED,
    ),
    "a kill that is left out is not blamed": (
        Situation(Service(after=DOWN, after_lasts=15), steps=(Step(), replace(KILL, when=False))),
        PASSED,
    ),
    "an outage begins before a killed target is back, and ends later": (
        Situation(Service(under=DOWN, begins=8, after=DOWN, after_lasts=5), steps=(replace(KILL, returns=12),)),
        FAILED,
    ),
    "a service stands still after a kill, and its probe is patient": (
        Situation(
            Service(under=HANGS, after=HANGS, after_lasts=20), probes=(Probe(interval=2, timeout=20),), steps=(KILL,)
        ),
        INCONCLUSIVE,
    ),
    "a short outage in a long pause": (
        Situation(Service(after=DOWN, after_begins=40, after_lasts=8), steps=(Step(), replace(HARMLESS, delay=90))),
        PASSED,
    ),
    "a new leader knows that the service had recovered": (
        Situation(
            Service(after=DOWN, after_begins=40, after_lasts=10),
            steps=(Step(), replace(HARMLESS, delay=90)),
            disruption=Disruption(LEADER_MOVES, PROBING_NODE, seconds=105),
        ),
        PASSED,
    ),
    "a late recovery before the end of a step with pulses": (
        Situation(
            Service(after=DOWN, after_lasts=12),
            probes=(Probe(during=("after",)),),
            steps=(Step(seconds=25, pulse=(5, 20)),),
            recover_within=5,
        ),
        FAILED,
    ),
    # The recovery check of a load allows failures during the faults, and is no expectation that a task can pass.
    "audited writes fail only until soon after the fault": (
        Situation(Service(read_only=10), probes=(), writes=True, ledger=True),
        PASSED,
    ),
    "the slow responses of one short outage arrive together with later, fast ones": (
        Situation(
            Service(under=SLOW), Clients(rate=1, timeout=10), (Probe(LOAD, below=300),), (replace(KILL, returns=3),)
        ),
        PASSED,
    ),
    "a load without an expectation works again": (Situation(Service(read_only=10), probes=(), writes=True), OBSERVED),
}
OPEN: tuple[str, ...] = ()
"""The names of the regression cases that still get a wrong verdict."""
OPEN_SEEDS: set[int] = set()
"""The seeds, among those that the tests run, that still get a wrong verdict."""
SEED_REGRESSIONS = {
    "one of three requests fails": (6007853, "it broke"),
    "a request fails in the second in which a fault begins": (5010765, "it broke"),
    "good answers after a burst do not make up for the next one": (7016549, "it broke"),
    "the node that asks is lost after the first second of five": (7020462, "nobody saw it survive"),
    "the node that asks is back for the last two seconds": (6234839, "nobody saw it survive"),
    "a kill is paused, and only afterwards somebody asks": (10007808, "a step was cut short"),
    "a tenth fails all the time, and most of all at first": (13017012, "it was ill before"),
    "good answers come at the very end of the time to recover": (13209330, "it did not recover"),
    "one request fails long after the time to recover": (8119397, "it did not recover"),
    "an outage as long as a hiccup touches one second more": (7002417, "nobody saw it survive"),
}
"""Regression cases that depend on which requests fail and when, so that only their seed reproduces them.

Each value is the seed and the description of its ground truth.
"""
