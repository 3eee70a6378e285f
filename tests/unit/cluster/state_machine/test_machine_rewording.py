"""Tests that the wording, the evaluation and the catalogs of a release have no part in the state of a log."""

import pickle
import subprocess
import sys
from typing import Any

import pytest
from msgspec.structs import replace

from raftchaos.cluster.state import run_reasons
from raftchaos.cluster.state_machine import commands as c
from raftchaos.cluster.state_machine.machine import ReplicatedState
from raftchaos.common.node_selection import TargetRule
from raftchaos.common.text import clip, shorten_message
from raftchaos.experiments.resolved import HookAt, OnNoTargets, ResolvedHook
from raftchaos.experiments.schedules import Schedule, ScheduleTiming
from raftchaos.faults.results import early_end_reasons
from raftchaos.faults.spec.resolved import PodRule, ResolvedFault
from raftchaos.probes.spec.resolved import ResolvedProbe
from tests.support.core import reworded_release
from tests.support.core.state_machine_driver import PROBE_FAILED, StateMachineDriver, orchestration, probe, step
from tests.support.paths import REPOSITORY_ROOT
from tests.support.probe_results import STATUS_503

ON_N1 = TargetRule(names=("n1",))
LONG_TEXT = "The payment provider reports an incident. " * 20


def eventful_cluster() -> StateMachineDriver:
    """Return a cluster whose final state has verdicts, notices, firings, failed nodes and a run that waits."""
    driver = StateMachineDriver(3)
    driver.must(driver.registration("n4", notifiers=["chat"]))
    driver.must(c.AdmitNode("n5", "dir-n5", "n5:7481", "n5:7480"))

    driver.accept("passed", orchestration(targets=ON_N1, steady_state=(probe(),)))
    driver.finish("passed")
    driver.accept("skipped", orchestration(targets=TargetRule(selector={"a": "b"}), on_no_targets=OnNoTargets.SKIP))
    hooks = (ResolvedHook((HookAt.END,), probe()),)
    driver.accept("breached", orchestration(targets=ON_N1, steady_state=(probe(),), hooks=hooks))
    driver.until(lambda: driver.state.tasks["breached"].may_have_injected)
    driver.answers["answers"] = PROBE_FAILED
    driver.until(lambda: driver.state.tasks["breached"].hook_phase is HookAt.END, 200)
    driver.must(c.HookCalled("breached", 0, HookAt.END, STATUS_503))

    driver.accept("lost", orchestration(targets=TargetRule(names=("n2", "n3"))))
    driver.settle()
    driver.fail("n2")
    driver.must(c.RunFinished("lost/1/0/n3/1", "n3", 1, "revertFailed", LONG_TEXT))
    driver.must(c.DismissFault("lost/1/0/n2/1"))
    driver.finish("lost")

    driver.accept("halted", orchestration(targets=ON_N1))
    driver.must(c.SaveSchedule(Schedule("nightly", orchestration(), ScheduleTiming(cron="0 2 * * *"), next_due_ms=1)))
    driver.must(c.Halt("h", LONG_TEXT, "n1"))
    firing = c.FireSchedule(driver.term, "nightly", 1, 2, orchestration())
    driver.must(replace(firing, orchestration=None, reason=driver.do(firing)["error"]))
    driver.finish("halted")
    driver.must(c.Resume(["h"]))

    driver.accept("running", orchestration(targets=ON_N1))
    driver.accept("waiting", orchestration(targets=ON_N1))
    driver.settle()
    assert driver.run("waiting/1/0/n1/1").obstacle is not None
    return driver


def apply_in_other_release(log: list[Any]) -> list[str]:
    """Return the hash of the state that `reworded_release` gets from a log, and the messages of its refusals."""
    command = [sys.executable, "-m", reworded_release.__name__]
    return subprocess.check_output(command, input=pickle.dumps(log), cwd=REPOSITORY_ROOT).decode().splitlines()


def test_a_log_gives_the_same_state_with_other_sentences_and_without_the_evaluation() -> None:
    # With request IDs, the results are part of the state too.
    log = [entry._replace(request_id=f"request-{entry.index}") for entry in eventful_cluster().log]
    machine = ReplicatedState()
    for entry in log:
        machine.apply(entry)
    assert len(machine.state.finished_tasks) == 5

    state_hash, *refusals = apply_in_other_release(log)
    assert refusals
    assert all(reworded_release.MARK in message for message in refusals)
    assert state_hash == machine.state_hash()


@pytest.mark.parametrize(
    ("fault", "check"),
    [
        (ResolvedFault("latency", {"spareScrapes": True}), ResolvedProbe("p", "tcp", {"address": "db:5432"}, {})),
        (ResolvedFault("latency", {"service": "shop", "dependency": "redis"}), probe()),
    ],
)
def test_a_log_gives_the_same_state_without_the_catalogs(fault: ResolvedFault, check: ResolvedProbe) -> None:
    driver = StateMachineDriver(1)
    experiment = orchestration(steps=(step("one", faults=(fault,)),), steady_state=(check,))
    driver.accept("task", replace(experiment, secrets={"PASSWORD": "correct horse"}))
    driver.finish("task")
    driver.must(c.SaveSchedule(Schedule("nightly", experiment, ScheduleTiming(cron="0 2 * * *"), next_due_ms=1)))
    pod_step = replace(experiment.steps[0], pod_rules=(PodRule("shop", is_default=True),))
    driver.do(c.SubmitTask("task", replace(experiment, steps=(pod_step,))))
    machine = ReplicatedState()
    log = [entry._replace(request_id=f"request-{entry.index}") for entry in driver.log]
    for entry in log:
        machine.apply(entry)

    assert apply_in_other_release(log)[0] == machine.state_hash()


def test_the_stored_reasons_of_runs_keep_their_spelling() -> None:
    values = [*vars(run_reasons).items(), *vars(early_end_reasons).items()]
    assert {value for name, value in values if name.isupper() and isinstance(value, str) and " " in value} == {
        "no connection was open",
        "it found no target there",
        "its result was known",
        "no peer requested it in time",
        "something has taken the place of its target",
        "the fault may have happened, but the peer exited before recording it; it is not repeated",
        "the faults of another node were not active in time",
        "the faults were not active in time",
        "the faults were not active in time at the first attempt",
        "the step's condition does not hold",
        "the target is serving again",
        "the task no longer needs the redirect",
    }


def test_a_stored_text_is_always_shortened_to_the_same_bytes() -> None:
    text = "größer als die Grenze des Textes"
    assert clip(text, 18) == "größer als di…"
    assert shorten_message(text, 18) == "grö…des Textes"
