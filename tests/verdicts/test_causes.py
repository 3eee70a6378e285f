"""Tests that a service fails only because of a fault, and that a busy machine is no excuse for anything else."""

from dataclasses import replace
from typing import Any

import pytest

from raftchaos.common.schema.reason import BaseReason
from raftchaos.experiments.reasons.steady_state import FailingBeforeFaults, MachineOverloaded, SlowBeforeFaults
from tests.support.reasons import reasons_of_type
from tests.support.sweeps import sweep
from tests.verdicts.oracle import FAILED, INCONCLUSIVE, PASSED
from tests.verdicts.play import simulate
from tests.verdicts.services import DOWN, ERRORS, HANGS, SLOW, Service
from tests.verdicts.situations import (
    DURING,
    HTTP,
    LEADER_MOVES,
    LOAD,
    PROBING_NODE,
    PROXY,
    Disruption,
    Overload,
    Probe,
    Situation,
    Step,
)

HEAVY = Service(busy_ms=150)
"""A service that misses a time limit of one second on a machine that is ten times slower."""
BUSY_FROM_MID_STEP = Overload(slowdown=20, begins=6)
ALWAYS_BUSY = Overload(slowdown=4)


class WithRecoveryAssertion(Situation):
    """A situation whose probe must recover within two seconds."""

    def document(self) -> dict[str, Any]:
        document = super().document()
        document["spec"]["assertions"] = [{"probe": "probe 0", "maxRecoverySeconds": 2}]
        return document


OTHER_CAUSES: dict[str, tuple[Situation, type[BaseReason]]] = {
    "checks time out": (Situation(HEAVY, overload=BUSY_FROM_MID_STEP), MachineOverloaded),
    "a load's requests time out": (
        Situation(HEAVY, probes=(Probe(LOAD),), overload=Overload(slowdown=80, begins=6)),
        MachineOverloaded,
    ),
    "traffic is too slow": (
        Situation(HEAVY, probes=(Probe(PROXY, below=500),), overload=Overload(slowdown=8, begins=6)),
        MachineOverloaded,
    ),
    "the overload begins after the fault": (Situation(HEAVY, overload=Overload(20, begins=33)), MachineOverloaded),
    "the backlog from a fault is not worked off": (
        Situation(Service(after=HANGS, busy_ms=5), overload=ALWAYS_BUSY),
        MachineOverloaded,
    ),
    "an assertion is violated": (WithRecoveryAssertion(HEAVY, overload=Overload(20, begins=33)), MachineOverloaded),
    "an earlier overload leaves no margin": (
        Situation(replace(HEAVY, under=SLOW, slow_ms=800), overload=ALWAYS_BUSY),
        MachineOverloaded,
    ),
    "a new leader knows the load": (
        Situation(HEAVY, overload=BUSY_FROM_MID_STEP, disruption=Disruption(LEADER_MOVES, PROBING_NODE, DURING, 8)),
        MachineOverloaded,
    ),
    "the service was down before": (
        Situation(Service(before=DOWN), probes=(Probe(during=("chaos",)),), steps=(Step(delay=10),)),
        FailingBeforeFaults,
    ),
    "the service was slow before, on a machine without a node": (
        Situation(
            Service(before=SLOW, gone=3, back=30, slow_ms=400),
            probes=(Probe(below=300, hiccup=1),),
            steps=(Step(delay=45),),
            overload=Overload(is_visible=False),
        ),
        SlowBeforeFaults,
    ),
}
FAULTS_TO_BLAME = {
    "wrong responses": Situation(replace(HEAVY, under=ERRORS, share=0.9), overload=ALWAYS_BUSY),
    "a delay out of all proportion": Situation(Service(under=HANGS, busy_ms=5), overload=Overload(slowdown=10)),
    "an injected latency above the limit": Situation(
        replace(HEAVY, under=SLOW), steps=(Step(("latency",), ms=3000),), overload=ALWAYS_BUSY
    ),
    "a service that overloads its own machine": Situation(replace(HEAVY, spins=20)),
    "no recovery on an idle machine": Situation(Service(after=HANGS, busy_ms=5)),
    "wrong responses after the fault": Situation(replace(HEAVY, after=ERRORS), overload=ALWAYS_BUSY),
    "a slow service on an idle machine": Situation(Service(under=SLOW, slow_ms=800, busy_ms=600)),
}


@pytest.mark.parametrize("name", OTHER_CAUSES)
def test_a_breach_with_another_cause_is_inconclusive(name: str) -> None:
    situation, cause = OTHER_CAUSES[name]
    truth = simulate(situation)
    assert truth.verdict == INCONCLUSIVE, truth.reason
    assert reasons_of_type(truth.explanation, cause), truth.reason


@pytest.mark.parametrize("name", FAULTS_TO_BLAME)
def test_an_overload_is_no_excuse_for_what_the_fault_did(name: str) -> None:
    truth = simulate(FAULTS_TO_BLAME[name])
    assert truth.verdict == FAILED, truth.reason


def test_a_resilient_service_passes_on_a_busy_machine() -> None:
    assert simulate(Situation(HEAVY, overload=ALWAYS_BUSY)).verdict == PASSED


@pytest.mark.parametrize("source", [HTTP, LOAD])
@pytest.mark.parametrize("polls_per_second", sweep([1, 7, 100], quick=[7]))
@pytest.mark.parametrize(("needs_dependency", "verdict"), [(False, INCONCLUSIVE), (True, PASSED)])
def test_a_poller_neither_fakes_nor_hides_the_use_of_a_dependency(
    source: str, polls_per_second: int, needs_dependency: bool, verdict: str
) -> None:
    service = Service(needs_dependency=needs_dependency, polls_per_second=polls_per_second)
    assert simulate(Situation(service, probes=(Probe(source),))).verdict == verdict
