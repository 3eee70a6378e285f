"""Unit tests of targeting, size bounds, transitions, invariants and verdicts."""

from typing import Any

import pytest
from msgspec.structs import replace

from raftchaos.cluster.admission import admission, capability
from raftchaos.cluster.state import targeting
from raftchaos.cluster.state.access import Access, ApiToken, JoinToken, NodeIdentity, TrustedAuthority
from raftchaos.cluster.state.cells import MAX_CELLS_BYTES, MAX_JUDGED_CELLS_BYTES
from raftchaos.cluster.state.cluster_state import ClusterState, HaltRecord
from raftchaos.cluster.state.damage import MAX_DAMAGE_BYTES
from raftchaos.cluster.state.dedup import ResultCache
from raftchaos.cluster.state.evaluation import Evaluation
from raftchaos.cluster.state.notices import Notice
from raftchaos.cluster.state.open_warnings import MAX_OPEN_WARNINGS, OpenWarning, Urgency
from raftchaos.cluster.state.progress import Progress, SlotState, slot_state, slots
from raftchaos.cluster.state.registry import Node, NodeStatus
from raftchaos.cluster.state.runs import LIVE_RUN_STATUSES, Run
from raftchaos.cluster.state.tasks import Task
from raftchaos.cluster.state_machine import commands as c
from raftchaos.cluster.state_machine import invariants, snapshot
from raftchaos.cluster.state_machine.apply import transitions
from raftchaos.cluster.state_machine.apply.dispatch import EntryContext, apply
from raftchaos.cluster.state_machine.backup import MAX_SNAPSHOT_BYTES
from raftchaos.cluster.state_machine.commands import SubmitTask
from raftchaos.common import limits
from raftchaos.common.node_selection import TargetRule
from raftchaos.common.records.record import MAX_INT64, pack
from raftchaos.common.runs import RunId, RunStatus
from raftchaos.common.schema.reason import NameSample
from raftchaos.common.verdict import Verdict
from raftchaos.experiments.reasons.execution import (
    CancelRequested,
    ContinuedWithoutNodes,
    FaultAffectedNothing,
    StepIncomplete,
)
from raftchaos.experiments.reasons.explanation import Explanation
from raftchaos.experiments.reasons.steady_state import MultiStepExposure, NotCheckedDuringFaults
from raftchaos.experiments.resolved import SafetyLimits
from raftchaos.experiments.statuses import FINAL_TASK_STATUSES, ReasonCategory, TaskStatus
from raftchaos.faults.results.target_loss import TargetLoss
from raftchaos.faults.spec.registry import FAULTS
from raftchaos.faults.spec.resolved import ResolvedFault
from raftchaos.leader.planning.modes import OFFER_TIMEOUT, is_offer_expired
from raftchaos.probes.spec.resolved import ResolvedProbe
from raftchaos.verdicts.evaluation.verdict import conclude, step_failure
from tests.support.core.state_machine_driver import START_MS, StateMachineDriver, orchestration, step
from tests.support.core.warning_reports import largest_warning


def _nodes(*names: str, **labels: str) -> dict[str, Node]:
    return {name: Node(name, 1, "d", "a:1", "a:2", labels=labels) for name in names}


# ---- targeting


def test_a_smaller_percentage_selects_a_subset_in_a_stable_order() -> None:
    names = [f"n{index:03}" for index in range(100)]
    chosen = {}
    for percent in (10, 30, 50, 100):
        document = orchestration(targets=TargetRule(percent=percent))
        chosen[percent] = set(targeting.select_nodes(_nodes(*names), document).names)
        assert len(chosen[percent]) == percent
    assert chosen[10] < chosen[30] < chosen[50] < chosen[100]
    without = [name for name in names if name not in chosen[10]]
    assert targeting.sort_by_hash(7, names)[:10] != targeting.sort_by_hash(8, names)[:10]
    assert targeting.sort_by_hash(7, without) == [name for name in targeting.sort_by_hash(7, names) if name in without]


@pytest.mark.parametrize(("percent", "expected"), [(1, 1), (33, 1), (34, 2), (50, 2), (67, 3), (100, 3)])
def test_a_percentage_of_targets_is_rounded_up(percent: int, expected: int) -> None:
    document = orchestration(targets=TargetRule(percent=percent))
    assert len(targeting.select_nodes(_nodes("a", "b", "c"), document).names) == expected


@pytest.mark.parametrize(("percent", "expected"), [(0, 1), (1, 1), (33, 1), (34, 1), (67, 2), (100, 3)])
def test_a_limit_is_rounded_down_and_at_least_one(percent: int, expected: int) -> None:
    assert targeting.max_nodes(SafetyLimits(max_percent=percent), 3) == expected


def test_the_smaller_limit_holds() -> None:
    assert targeting.max_nodes(SafetyLimits(), 3) == limits.MAX_NODES
    assert targeting.max_nodes(SafetyLimits(max_nodes=2, max_percent=100), 3) == 2
    assert targeting.max_nodes(SafetyLimits(max_nodes=3, max_percent=50), 4) == 2


def test_a_selector_needs_all_of_its_labels() -> None:
    nodes = {**_nodes("a", zone="eu", tier="web"), **_nodes("b", zone="eu")}
    rule = TargetRule(selector={"zone": "eu", "tier": "web"})
    assert targeting.select_nodes(nodes, orchestration(targets=rule)).names == ("a",)
    every = TargetRule(selector={"zone": "eu"}, count=5)
    assert targeting.select_nodes(nodes, orchestration(targets=every)).names == ("a", "b")


def test_peer_to_peer_keeps_all_matching_nodes_as_candidates() -> None:
    document = orchestration("peerToPeer", targets=TargetRule(count=2))
    assert targeting.select_nodes(_nodes("a", "b", "c"), document).names == ("a", "b", "c")


def test_the_faults_on_proxies_are_those_of_the_catalog() -> None:
    on_proxies = {name for name, fault in FAULTS.items() if "proxy" in fault.needs}
    assert on_proxies >= capability.PROXY_FAULT_TYPES


# ---- bounds


@pytest.mark.parametrize("mode", ["parallel", "leaderAssigned", "peerToPeer"])
def test_the_reserved_bytes_cover_the_largest_possible_task(mode: str) -> None:
    names = [f"n{index}".ljust(limits.MAX_NAME_LENGTH, "x") for index in range(4)]
    nodes = {name: Node(name, 1, "d", "a:1", "a:2", proxies=("p" * limits.MAX_NAME_LENGTH,)) for name in names}
    steps = [step(f"s{index}", 5, retries=2) for index in range(5)]
    document = orchestration(mode, *steps, targets=TargetRule(count=2))
    task = Task("t" * limits.MAX_TASK_ID_LENGTH, document, tuple(names), limits.MAX_NODES, START_MS, START_MS)
    state = ClusterState(tasks={task.id: task})
    empty = len(snapshot.pack(snapshot.Snapshot(0, ClusterState(), ResultCache())))
    attempts = 1 if mode == "parallel" else 3
    runs = {}
    for index in range(5):
        for slot in slots(task, index):
            for attempt in range(1, attempts + 1):
                key = RunId(task.id, 1, index, slot if mode == "parallel" else f"{slot}{index}".ljust(63, "y"), attempt)
                runs[key] = _largest_run(key, names[0])
    packed = len(snapshot.pack(snapshot.Snapshot(0, replace(state, runs=runs), ResultCache())))
    assert packed - empty <= admission.max_task_bytes(task, nodes)


def _largest_run(key: RunId, node: str) -> Run:
    big = 2**62
    counts = {f"{index}".ljust(limits.MAX_EFFECT_NAME_LENGTH, "c"): big for index in range(limits.MAX_EFFECT_COUNTERS)}
    return Run(
        key,
        RunStatus.REVERT_FAILED,
        node,
        big,
        (),
        big,
        big,
        big,
        big,
        big,
        1.5,
        "r" * limits.RESERVED_RUN_REASON_BYTES,
        (counts,),
        target_loss=TargetLoss("c" * limits.RESERVED_RUN_REASON_BYTES, big, big),
    )


def test_the_largest_state_fits_a_snapshot() -> None:
    cache = ResultCache()
    for index in range(limits.MAX_DEDUP_REQUESTS):
        cache.remember(f"{index}".rjust(40, "r"), {"ok": False, "error": "x" * 1000})
    halts = {}
    for index in range(limits.MAX_ACTIVE_HALTS):
        name = f"{index}".rjust(limits.MAX_TASK_ID_LENGTH, "h")
        halts[name] = HaltRecord(name, "r" * limits.MAX_REASON_LENGTH, "n" * limits.MAX_NAME_LENGTH, START_MS)
    state = ClusterState(
        finished_tasks={
            f"{index}".rjust(limits.MAX_TASK_ID_LENGTH, "t"): b"x" * limits.MAX_FINISHED_TASK_BYTES
            for index in range(1000)
        },
        retired_task_hashes={index.to_bytes(8, "big"): None for index in range(limits.MAX_RETIRED_TASK_IDS)},
        halts=halts,
        lifted_halts={
            f"{index}".rjust(limits.MAX_TASK_ID_LENGTH, "l"): None for index in range(limits.MAX_LIFTED_HALTS)
        },
        access=_largest_access(),
        notices={f"{index}": _largest_notice(index) for index in range(limits.MAX_PENDING_NOTICES)},
        open_warnings={
            f"{index}": OpenWarning(largest_warning(number=index).report, 2**60, Urgency.URGENT)
            for index in range(MAX_OPEN_WARNINGS)
        },
    )
    packed = snapshot.pack(snapshot.Snapshot(2**60, state, cache))
    cell_bytes = MAX_CELLS_BYTES + MAX_JUDGED_CELLS_BYTES
    assert len(packed) + limits.MAX_ACTIVE_STATE_BYTES + cell_bytes + MAX_DAMAGE_BYTES <= MAX_SNAPSHOT_BYTES


def _largest_notice(index: int) -> Notice:
    name = "n" * limits.MAX_NAME_LENGTH
    task = "t" * limits.MAX_TASK_ID_LENGTH
    run = str(RunId(task, 1, 199, name, 99_999))
    names = tuple(f"{number}".rjust(limits.MAX_NAME_LENGTH, "r") for number in range(limits.MAX_NOTIFIERS))
    # A notice has either a reason or an explanation, and the explanation may be the larger.
    assert limits.MAX_REASON_LENGTH <= limits.MAX_TASK_REASONS_BYTES
    explanation = Explanation.of(None, CancelRequested("r" * limits.MAX_TASK_REASONS_BYTES))
    notice = Notice(
        f"{2**60}-{index}", "revertFailed", 2**60, task, run, name, "revertFailed", "", "", name, names, explanation
    )
    of_task = replace(notice, unconfirmed_nodes=NameSample.from_names([name] * limits.MAX_NODES))
    of_warning = replace(notice, task="", run="", caller_name="", explanation=Explanation(), warning=largest_warning())
    return max(of_task, of_warning, key=lambda candidate: len(pack(candidate)))


def _largest_access() -> Access:
    name = "n" * limits.MAX_NAME_LENGTH
    big = 2**60
    tokens = {
        f"{index:016}": ApiToken(f"{index:016}", name, "operator", bytes(32), big, big, name)
        for index in range(limits.MAX_API_TOKENS)
    }
    joins = {
        f"{index:016}": JoinToken(f"{index:016}", bytes(32), big, big, True, name, name, name)
        for index in range(limits.MAX_JOIN_TOKENS)
    }
    fingerprints = tuple(f"{index:064}" for index in range(limits.MAX_TRUSTED_AUTHORITIES))
    return Access(
        tokens=tokens,
        join_tokens=joins,
        authorities={
            fingerprint: TrustedAuthority(fingerprint, "x" * limits.MAX_PEM_LENGTH, True, name)
            for fingerprint in fingerprints
        },
        signer=fingerprints[0],
        identities={
            f"{index}".rjust(limits.MAX_NAME_LENGTH, "n"): NodeIdentity(
                f"{index}".rjust(limits.MAX_NAME_LENGTH, "n"), fingerprints, fingerprints[0], fingerprints[0]
            )
            for index in range(limits.MAX_NODES)
        },
        revoked_directories={f"{index:032}": big for index in range(limits.MAX_REVOKED_DIRECTORIES)},
    )


# ---- transitions


def test_the_transition_tables_are_consistent() -> None:
    sources = {transition.before for transition in transitions.RUN_TRANSITIONS if transition.before}
    reached = {transition.after for transition in transitions.RUN_TRANSITIONS}
    assert reached == set(RunStatus)
    assert sources == {RunStatus.PLANNED, *LIVE_RUN_STATUSES}
    ends = {transition.after for transition in transitions.TASK_TRANSITIONS} - {
        transition.before for transition in transitions.TASK_TRANSITIONS
    }
    assert ends == FINAL_TASK_STATUSES
    for table in (transitions.RUN_TRANSITIONS, transitions.TASK_TRANSITIONS):
        assert len(set(table)) == len(table)
        assert all(transition.cause in c.KINDS for transition in table)


def test_a_transition_outside_the_table_raises() -> None:
    assert transitions.is_legal_for_run(RunStatus.PLANNED, "startRun", RunStatus.GRANTED)
    with pytest.raises(transitions.IllegalTransitionError, match="from skipped to granted because of startRun"):
        transitions.check_run(RunStatus.SKIPPED, "startRun", RunStatus.GRANTED)
    with pytest.raises(transitions.IllegalTransitionError):
        transitions.check_task(TaskStatus.COMPLETED, "halt", TaskStatus.HALTED)


# ---- clocks


def test_a_new_leader_restarts_the_offer_timeout_of_planned_runs() -> None:
    driver = StateMachineDriver(1)
    driver.nodes["n1"].asks = False
    driver.accept("t", orchestration())
    driver.pass_time(OFFER_TIMEOUT - 1)
    driver.now_ms += 3_600_000  # the next leader's clock is an hour ahead
    driver.term = 2
    driver.must(c.LeaderStarted(2, "n2"))
    run = driver.state.runs_of("t")[0]
    assert not is_offer_expired(driver.state, driver.now_ms, run)
    assert is_offer_expired(driver.state, driver.now_ms + int(OFFER_TIMEOUT * 1000) + 1, run)


# ---- invariants


def _violations_with(driver: StateMachineDriver, **changes: Any) -> list[str]:
    return invariants.check(replace(driver.state, **changes))


def _runs_with(run: Run, **changes: Any) -> dict[RunId, Run]:
    return {run.id: replace(run, **changes)}


def test_the_invariant_check_detects_violations() -> None:
    driver = StateMachineDriver(3)
    driver.accept("t", orchestration("sequential", step("one", 50), limits=SafetyLimits(max_nodes=1)))
    driver.pass_time(1)
    state = driver.state
    run = driver.state.runs_of("t")[0]
    task = driver.state.tasks["t"]
    assert invariants.check(state) == []
    other = replace(run, id=run.id._replace(node="n2"), node="n2")
    two = {**state.runs, other.id: other}
    assert {word for violation in _violations_with(driver, runs=two) for word in violation.split()} >= {
        "sequential",
        "allows",
    }
    same = replace(run, id=run.id._replace(step=0, attempt=2))
    violations = _violations_with(driver, runs={**state.runs, same.id: same})
    assert any("into proxy:web of n1" in violation for violation in violations)
    assert any("two open runs" in violation for violation in violations)
    assert any(
        "not registered" in violation for violation in _violations_with(driver, runs=_runs_with(run, incarnation=9))
    )
    assert any(
        "not a target" in violation for violation in _violations_with(driver, runs=_runs_with(run, node="ghost"))
    )
    assert any("belongs to no unfinished task" in violation for violation in _violations_with(driver, tasks={}))
    paused = {"t": replace(task, status=TaskStatus.PAUSED)}
    assert any("is paused and has runs" in violation for violation in _violations_with(driver, tasks=paused))
    failed = {**state.nodes, "n1": replace(state.nodes["n1"], status=NodeStatus.FAILED)}
    assert invariants.check(replace(state, nodes=failed))


# ---- the verdict


def test_a_verdict_needs_evidence_of_every_fault_of_every_step() -> None:
    document = orchestration("parallel", step("one"), step("two"))
    task = Task("t", document, ("a", "b"), 9, START_MS, START_MS)

    def run(index: int, node: str, affected: int) -> Run:
        effects = ({"affected": affected},)
        return Run(RunId("t", 1, index, node, 1), RunStatus.SUCCEEDED, node, effects=effects)

    good = [run(0, "a", 1), run(0, "b", 0), run(1, "a", 0), run(1, "b", 2)]
    assert conclude(Progress(task, good), Evaluation()).verdict is Verdict.OBSERVED
    assert conclude(Progress(task, good[:3]), Evaluation()).verdict is Verdict.INCONCLUSIVE
    assert conclude(Progress(task, good[:3]), Evaluation()).explanation.reasons == (
        FaultAffectedNothing("latency", "two"),
    )
    reason = "no request reached proxy web while it was slowed"
    with_reason = [*good[:2], replace(good[2], reason=reason)]
    assert conclude(Progress(task, with_reason), Evaluation()).explanation == Explanation.of(
        ReasonCategory.NO_EVIDENCE, FaultAffectedNothing("latency", "two", reason)
    )


def test_continue_on_failure_hides_neither_a_fault_that_failed_nor_a_lost_node() -> None:
    document = orchestration("parallel", step("one", continue_on_failure=True))
    document = replace(document, steady_state=(ResolvedProbe("shop", "http", {}, {}),))
    task = Task("t", document, ("a", "b"), 9, START_MS, START_MS)
    good = Run(RunId("t", 1, 0, "a", 1), RunStatus.SUCCEEDED, "a", effects=({"affected": 1},))
    failed = Run(RunId("t", 1, 0, "b", 1), RunStatus.FAILED, "b", reason="no such proxy")
    lost = replace(failed, status=RunStatus.INTERRUPTED, reason="nodeFailed")
    assert conclude(Progress(task, [good, failed]), Evaluation())[1:] == (
        Verdict.INCONCLUSIVE,
        Explanation.of(ReasonCategory.NO_EVIDENCE, StepIncomplete("one", "b", failed=True, run_reason="no such proxy")),
    )
    summary = NotCheckedDuringFaults(MultiStepExposure(2, 1000))
    assert conclude(Progress(task, [good, lost]), Evaluation(fault_summary=summary))[1:] == (
        Verdict.PASSED,
        Explanation.of(None, summary, ContinuedWithoutNodes(NameSample.from_names(["b"]))),
    )


@pytest.mark.parametrize("mode", ["leaderAssigned", "peerToPeer"])
@pytest.mark.parametrize("reason", ["nodeFailed", "peerRestarted"])
def test_a_one_shot_run_that_may_have_happened_is_not_attempted_again(mode: str, reason: str) -> None:
    fault = ResolvedFault("process_kill", {}, one_shot=True)
    for step_, state in ((step("one", faults=(fault,)), SlotState.LOST), (step("one"), SlotState.RETRY_PENDING)):
        task = Task("t", orchestration(mode, step_), ("a", "b"), 9, START_MS, START_MS)
        lost = Run(RunId("t", 1, 0, "a", 1), RunStatus.INTERRUPTED, "a", granted_ms=START_MS, reason=reason)
        assert slot_state(task, step_, [lost]) is state
        skipped = replace(lost, status=RunStatus.SKIPPED, granted_ms=0)
        assert slot_state(task, step_, [skipped]) is not SlotState.SUCCEEDED
        failure = step_failure(Progress(task, [lost]), 0, "" if mode == "leaderAssigned" else "0", SlotState.LOST)
        assert failure.may_have_happened is step_.one_shot


def test_only_a_new_entry_reserves_space_for_the_longest_wait() -> None:
    watching = orchestration(steady_state=(ResolvedProbe("shop", "service", {"service": "shop"}, {}),))
    state = StateMachineDriver(1).state

    def reserved_bytes(*, is_before_0_6: bool) -> int:
        context = EntryContext(9, START_MS, 1, is_before_0_6=is_before_0_6)
        return apply(state, SubmitTask("t", watching), context).state.tasks["t"].reserved_bytes

    habits = Evaluation(service_wait_ms=MAX_INT64, connects_for_each_call=True, is_dependency_failing=True)
    wait_bytes = len(pack(habits)) - len(pack({}))
    assert reserved_bytes(is_before_0_6=False) - reserved_bytes(is_before_0_6=True) == wait_bytes
