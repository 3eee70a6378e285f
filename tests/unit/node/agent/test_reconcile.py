"""Tests of `reconcile`: a table of decisions, and properties that hold for every view."""

import dataclasses
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from raftchaos.cluster.state.cluster_state import ClusterState, HaltRecord
from raftchaos.cluster.state.redirects import RedirectState
from raftchaos.cluster.state.registry import Node, NodeStatus
from raftchaos.cluster.state.run_reasons import ONE_SHOT_OUTCOME_UNKNOWN
from raftchaos.cluster.state.runs import ANY_NODE, Run, UnrevertedRun
from raftchaos.cluster.state.tasks import Task
from raftchaos.common.node_selection import TargetRule
from raftchaos.common.runs import REDIRECT_ITERATION, RunId, RunStatus
from raftchaos.experiments.resolved import ResolvedOrchestration, SafetyLimits
from raftchaos.experiments.statuses import CoordinationMode, TaskStatus
from raftchaos.faults.results.early_end_reasons import NO_OPEN_CONNECTION, TARGET_RECOVERED, TARGET_REPLACED
from raftchaos.faults.spec.resolved import ResolvedFault, ResolvedStep
from raftchaos.node.agent.reconcile import (
    MAX_OFFER_JITTER,
    Drain,
    Forget,
    ReportActive,
    ReportFinished,
    RequestRun,
    Revert,
    Start,
    View,
    offer_delay,
    reconcile,
)
from raftchaos.node.agent.run_status import EXPIRED_EPOCH, LocalRun, LocalRunPhase

RUN = RunId("t", 1, 0, "a", 1)
OFFER = RunId("t", 1, 0, ANY_NODE, 1)
NODE = Node("a", 7, "dir", "h:1", "h:2", proxies=("web",), capabilities=("latency",))
EFFECT = ({"affected": 3},)
STEP = ResolvedStep("slow", "latency", (ResolvedFault("latency", {}),), 30.0)
TASK = Task(
    id="t",
    orchestration=ResolvedOrchestration(
        "t", CoordinationMode.PARALLEL, TargetRule(), (STEP, STEP), SafetyLimits(), 900.0, 1
    ),
    targets=("a", "b"),
    max_nodes=2,
    submitted_ms=0,
    deadline_ms=0,
    status=TaskStatus.RUNNING,
)


def run(status: RunStatus, **fields: Any) -> Run:
    values = {"node": "a", "incarnation": 7, "targets": ("proxy:web",), "duration_seconds": 30.0, **fields}
    return Run(values.pop("id", RUN), status, **values)


def local(phase: LocalRunPhase, **fields: Any) -> LocalRun:
    return LocalRun(RUN, ("proxy:web",), frozenset({"latency"}), 30.0, fields.pop("lease_epoch", 1), phase, **fields)


def view(*runs: Run, local_run: LocalRun | None = None, **fields: Any) -> View:
    state = ClusterState(
        nodes={"a": NODE}, tasks={"t": TASK}, runs={replicated_run.id: replicated_run for replicated_run in runs}
    )
    values: dict[str, Any] = {
        "node": "a",
        "incarnation": 7,
        "registry_entry": NODE,
        "state": state,
        "now": 100.0,
        "lease_epoch": 1,
        "lease_seconds_left": 2.5,
        "log_replayed": True,
        "earlier_faults_reverted": True,
        "executor_ready": True,
        "local_runs": {} if local_run is None else {local_run.id: local_run},
        **fields,
    }
    return View(**values)


def halted(node_view: View) -> View:
    record = HaltRecord("h", "because", "b", 0)
    return dataclasses.replace(node_view, state=replace(node_view.state, halts={"h": record}))


PLANNED = run(RunStatus.PLANNED, incarnation=0)
GRANTED = run(RunStatus.GRANTED)
ACTIVE = run(RunStatus.ACTIVE)
CANCELLED = run(RunStatus.REVERTING, reason="cancelled")
LOST = run(RunStatus.INTERRUPTED, reason="nodeFailed")
LOCAL_ACTIVE = local(LocalRunPhase.ACTIVE, started_at=90.0)
LOCAL_ONE_SHOT = local(LocalRunPhase.ACTIVE, started_at=90.0, irreversible=True)
LOCAL_REVERTED = local(LocalRunPhase.REVERTED, status=RunStatus.SUCCEEDED, effects=EFFECT)
INTERRUPTED = RunStatus.INTERRUPTED
REPORT_SUCCEEDED = ReportFinished(RUN, RunStatus.SUCCEEDED, None, EFFECT)

TABLE: list[tuple[str, View, list[object]]] = [
    ("a planned run is asked for", view(PLANNED), [RequestRun(RUN)]),
    ("not without a lease", view(PLANNED, lease_seconds_left=0.0), []),
    ("not with a lease that is about to end", view(PLANNED, lease_seconds_left=0.4), []),
    ("not while halted", halted(view(PLANNED)), []),
    ("not while this node obeys a halt of its own", view(PLANNED, halted=True), []),
    ("not while stopping", view(PLANNED, stopping=True), []),
    ("not before the executor is ready", view(PLANNED, executor_ready=False), []),
    ("not before what an earlier start left is reverted", view(PLANNED, earlier_faults_reverted=False), []),
    ("not while the log is replayed", view(PLANNED, log_replayed=False), []),
    ("not that of another node", view(run(RunStatus.PLANNED, node="b", id=RUN._replace(node="b"))), []),
    ("a granted run is injected", view(GRANTED), [Start(RUN)]),
    ("in the lease under which the grant was seen", view(GRANTED, grant_epochs={RUN: 1}), [Start(RUN)]),
    (
        "not in a later one: the grant is over",
        view(GRANTED, grant_epochs={RUN: 1}, lease_epoch=2),
        [ReportFinished(RUN, INTERRUPTED, "leaseEnded")],
    ),
    (
        "nor without one",
        view(GRANTED, grant_epochs={RUN: 1}, lease_seconds_left=0.0),
        [ReportFinished(RUN, INTERRUPTED, "leaseEnded")],
    ),
    (
        "over stays over",
        view(GRANTED, grant_epochs={RUN: EXPIRED_EPOCH}),
        [ReportFinished(RUN, INTERRUPTED, "leaseEnded")],
    ),
    (
        "a grant of an earlier start is never injected",
        view(run(RunStatus.GRANTED, incarnation=6)),
        [ReportFinished(RUN, INTERRUPTED, "peerRestarted")],
    ),
    (
        "it is told once the reaper has reverted it",
        view(run(RunStatus.ACTIVE, incarnation=6), earlier_faults_reverted=False),
        [],
    ),
    (
        "with what it did",
        view(run(RunStatus.ACTIVE, incarnation=6), reverted_runs={str(RUN): EFFECT}),
        [ReportFinished(RUN, INTERRUPTED, "peerRestarted", EFFECT)],
    ),
    (
        "a one-shot run that an earlier start has done is told as done",
        view(
            run(RunStatus.GRANTED, incarnation=6), reverted_runs={str(RUN): EFFECT}, one_shot_injected={str(RUN): True}
        ),
        [ReportFinished(RUN, RunStatus.DONE, None, EFFECT)],
    ),
    (
        "one that it may have done has failed, so that it is not attempted again",
        view(CANCELLED, reverted_runs={str(RUN): ()}, one_shot_injected={str(RUN): False}),
        [ReportFinished(RUN, RunStatus.FAILED, ONE_SHOT_OUTCOME_UNKNOWN)],
    ),
    (
        "what cannot be switched on again has failed",
        view(ACTIVE, local_run=LOCAL_ACTIVE, early_end_reasons={str(RUN): "no"}),
        [Revert(RUN, RunStatus.FAILED, "no")],
    ),
    ("a grant waits for the executor", view(GRANTED, executor_ready=False), []),
    ("and for a lease with some time left", view(GRANTED, lease_seconds_left=0.4), []),
    ("while halted it is over", halted(view(GRANTED)), [ReportFinished(RUN, INTERRUPTED, "halted")]),
    ("cancelled before it began", view(CANCELLED), [ReportFinished(RUN, INTERRUPTED, "cancelled")]),
    (
        "what the journal knows is not injected again",
        view(GRANTED, reverted_runs={str(RUN): EFFECT}),
        [ReportFinished(RUN, INTERRUPTED, "leaseEnded", EFFECT)],
    ),
    ("nor what is open in it", view(GRANTED, unfinished_runs=frozenset({str(RUN)})), []),
    ("nothing happens for a start that is not registered", view(GRANTED, registry_entry=None), []),
    ("what is on is told", view(GRANTED, local_run=LOCAL_ACTIVE), [ReportActive(RUN)]),
    ("once", view(ACTIVE, local_run=LOCAL_ACTIVE), []),
    ("its time is over", view(ACTIVE, local_run=LOCAL_ACTIVE, now=120.0), [Revert(RUN, RunStatus.SUCCEEDED)]),
    (
        "also when its start was never told",
        view(GRANTED, local_run=LOCAL_ACTIVE, now=120.0),
        [Revert(RUN, RunStatus.SUCCEEDED)],
    ),
    ("cancelled", view(CANCELLED, local_run=LOCAL_ACTIVE), [Revert(RUN, INTERRUPTED, "cancelled")]),
    (
        "the lease has ended",
        view(ACTIVE, local_run=LOCAL_ACTIVE, lease_seconds_left=0.0),
        [Revert(RUN, INTERRUPTED, "leaseEnded")],
    ),
    (
        "and a new one has begun",
        view(ACTIVE, local_run=LOCAL_ACTIVE, lease_epoch=2),
        [Revert(RUN, INTERRUPTED, "leaseEnded")],
    ),
    (
        "also while the log is replayed",
        view(ACTIVE, local_run=LOCAL_ACTIVE, lease_seconds_left=0.0, log_replayed=False),
        [Revert(RUN, INTERRUPTED, "leaseEnded")],
    ),
    ("halted by the cluster", halted(view(ACTIVE, local_run=LOCAL_ACTIVE)), [Revert(RUN, INTERRUPTED, "halted")]),
    ("halted here", view(ACTIVE, local_run=LOCAL_ACTIVE, halted=True), [Revert(RUN, INTERRUPTED, "halted")]),
    ("stopping", view(ACTIVE, local_run=LOCAL_ACTIVE, stopping=True), [Revert(RUN, INTERRUPTED, "peerRestarted")]),
    ("the cluster gave it up", view(LOST, local_run=LOCAL_ACTIVE), [Revert(RUN, INTERRUPTED, "nodeFailed")]),
    ("its task is gone", view(local_run=LOCAL_ACTIVE), [Revert(RUN, INTERRUPTED, "nodeFailed")]),
    (
        "the reaper has reverted it",
        view(ACTIVE, local_run=LOCAL_ACTIVE, reverted_runs={str(RUN): EFFECT}),
        [Revert(RUN, INTERRUPTED, "leaseEnded")],
    ),
    ("an injection under way is let be", view(CANCELLED, local_run=local(LocalRunPhase.STARTING)), []),
    ("a revert under way is let be", view(CANCELLED, local_run=local(LocalRunPhase.REVERTING)), []),
    (
        "one that does not work is told",
        view(ACTIVE, local_run=local(LocalRunPhase.REVERTING, stuck=True, problem="no")),
        [ReportFinished(RUN, RunStatus.REVERT_FAILED, "no")],
    ),
    (
        "a run that has found no connection is told to be active",
        view(GRANTED, local_run=local(LocalRunPhase.ACTIVE), early_end_reasons={str(RUN): NO_OPEN_CONNECTION}),
        [ReportActive(RUN)],
    ),
    (
        "and has succeeded then",
        view(ACTIVE, local_run=local(LocalRunPhase.ACTIVE), early_end_reasons={str(RUN): NO_OPEN_CONNECTION}),
        [Revert(RUN, RunStatus.SUCCEEDED)],
    ),
    ("what is done once lasts until its targets are back", view(ACTIVE, local_run=LOCAL_ONE_SHOT), []),
    ("is told like others", view(GRANTED, local_run=LOCAL_ONE_SHOT), [ReportActive(RUN)]),
    (
        "is over then",
        view(ACTIVE, local_run=LOCAL_ONE_SHOT, early_end_reasons={str(RUN): TARGET_RECOVERED}),
        [Revert(RUN, RunStatus.DONE)],
    ),
    ("or after its time", view(ACTIVE, local_run=LOCAL_ONE_SHOT, now=120.0), [Revert(RUN, RunStatus.DONE)]),
    (
        "needs no lease",
        view(ACTIVE, local_run=LOCAL_ONE_SHOT, lease_seconds_left=0.0, reverted_runs={str(RUN): ()}),
        [],
    ),
    ("is done, whoever ends it", view(CANCELLED, local_run=LOCAL_ONE_SHOT), [Revert(RUN, RunStatus.DONE)]),
    ("also by a halt", view(ACTIVE, local_run=LOCAL_ONE_SHOT, halted=True), [Revert(RUN, RunStatus.DONE)]),
    (
        "but its end is not seen by a peer that stops",
        view(ACTIVE, local_run=LOCAL_ONE_SHOT, stopping=True),
        [Revert(RUN, INTERRUPTED, "peerRestarted")],
    ),
    ("the end is told", view(ACTIVE, local_run=LOCAL_REVERTED), [REPORT_SUCCEEDED]),
    ("for its effect also after the cluster ended it", view(LOST, local_run=LOCAL_REVERTED), [REPORT_SUCCEEDED]),
    ("once", view(LOST, local_run=dataclasses.replace(LOCAL_REVERTED, end_reported=True)), [Forget(RUN)]),
    ("and forgotten when it is known", view(replace(LOST, effects=EFFECT), local_run=LOCAL_REVERTED), [Forget(RUN)]),
    ("or its task is gone", view(local_run=LOCAL_REVERTED), [Forget(RUN)]),
]


@pytest.mark.parametrize(("node_view", "expected"), [row[1:] for row in TABLE], ids=[row[0] for row in TABLE])
def test_decisions(node_view: View, expected: list[object]) -> None:
    assert list(reconcile(node_view).actions) == expected


def test_a_revert_that_finally_succeeds_is_reported() -> None:
    node_view = view(local_run=LOCAL_REVERTED)
    node_view = dataclasses.replace(
        node_view, state=replace(node_view.state, unreverted_runs={RUN: UnrevertedRun(run(RunStatus.REVERT_FAILED))})
    )
    assert list(reconcile(node_view).actions) == [REPORT_SUCCEEDED]


def test_nothing_is_injected_into_a_target_that_may_still_have_another_fault() -> None:
    other = LocalRun(
        RUN._replace(task="older"), ("proxy:web",), frozenset({"latency"}), 1.0, 1, LocalRunPhase.REVERTING
    )
    assert list(reconcile(view(GRANTED, local_run=other)).actions) == []
    other.phase = LocalRunPhase.STARTING
    assert list(reconcile(view(GRANTED, local_run=other)).actions) == []


def test_a_grant_stays_expired_if_its_lease_ended_between_two_passes() -> None:
    first = reconcile(view(GRANTED, executor_ready=False))
    assert first.grant_epochs == {RUN: 1}
    second = reconcile(view(GRANTED, executor_ready=False, grant_epochs=first.grant_epochs, lease_epoch=3))
    assert second.grant_epochs == {RUN: EXPIRED_EPOCH}
    third = reconcile(view(GRANTED, grant_epochs=second.grant_epochs, lease_epoch=3))
    assert Start(RUN) not in third.actions


def test_an_offered_run_is_requested_after_a_delay_specific_to_the_node() -> None:
    offer = run(RunStatus.PLANNED, id=OFFER, node=ANY_NODE, incarnation=0)
    delay = offer_delay("a", OFFER)
    first = reconcile(view(offer))
    assert first.actions == ()
    assert reconcile(view(offer, now=100.0 + delay - 0.001, offered_at=first.offered_at)).actions == ()
    assert reconcile(view(offer, now=100.0 + delay, offered_at=first.offered_at)).actions == (RequestRun(OFFER),)


def test_delays_differ_between_nodes_and_stay_within_their_bound() -> None:
    delays = {offer_delay(f"node-{number}", OFFER) for number in range(200)}
    assert len(delays) == 200
    assert all(0 <= delay < MAX_OFFER_JITTER for delay in delays)


@pytest.mark.parametrize(
    ("status", "asks"),
    [(RunStatus.ACTIVE, False), (RunStatus.SUCCEEDED, False), (RunStatus.INTERRUPTED, True), (RunStatus.FAILED, True)],
)
def test_a_node_takes_only_one_run_of_an_offered_step(status: RunStatus, asks: bool) -> None:
    offer = run(RunStatus.PLANNED, id=OFFER._replace(attempt=2), node=ANY_NODE, incarnation=0)
    own_run = run(status, id=OFFER)
    types = frozenset({"latency"})
    local_run = (
        LocalRun(OFFER, ("proxy:web",), types, 30.0, 1, LocalRunPhase.ACTIVE, started_at=99.0) if own_run.live else None
    )
    node_view = view(offer, own_run, local_run=local_run, offered_at={offer.id: 0.0})
    assert (RequestRun(offer.id) in reconcile(node_view).actions) is asks


@pytest.mark.parametrize("node", [replace(NODE, drained=True), replace(NODE, status=NodeStatus.FAILED), None])
def test_a_node_that_may_have_no_new_runs_asks_for_none(node: Node | None) -> None:
    assert reconcile(view(PLANNED, registry_entry=node)).actions == ()


@st.composite
def views(draw: st.DrawFn) -> View:
    status = draw(st.sampled_from(RunStatus))
    replicated_run = run(
        status,
        incarnation=draw(st.sampled_from([0, 6, 7])),
        node=draw(st.sampled_from(["a", "b"])),
        reason=draw(st.sampled_from(["", "paused"])),
    )
    local_run = local(
        draw(st.sampled_from(LocalRunPhase)),
        lease_epoch=draw(st.integers(1, 2)),
        started_at=draw(st.sampled_from([60.0, 90.0])),
        stuck=draw(st.booleans()),
        status=RunStatus.SUCCEEDED,
    )
    node_view = view(
        *([replicated_run] if draw(st.booleans()) else []),
        local_run=local_run if draw(st.booleans()) else None,
        lease_epoch=draw(st.integers(0, 2)),
        lease_seconds_left=draw(st.sampled_from([0.0, 0.3, 2.0])),
        log_replayed=draw(st.booleans()),
        earlier_faults_reverted=draw(st.booleans()),
        executor_ready=draw(st.booleans()),
        halted=draw(st.booleans()),
        stopping=draw(st.booleans()),
        reverted_runs=draw(st.sampled_from([{}, {str(RUN): EFFECT}])),
        unfinished_runs=draw(st.sampled_from([frozenset(), frozenset({str(RUN)})])),
        grant_epochs=draw(st.sampled_from([{}, {RUN: EXPIRED_EPOCH}, {RUN: 1}, {RUN: 2}])),
    )
    return halted(node_view) if draw(st.booleans()) else node_view


@given(views())
def test_properties_of_every_decision(node_view: View) -> None:
    decision = reconcile(node_view)
    local_run = node_view.local_runs.get(RUN)
    fault_actions = [action for action in decision.actions if isinstance(action, Start | Revert)]
    assert len(fault_actions) <= 1
    if not node_view.log_replayed:
        assert all(isinstance(action, Revert) for action in decision.actions)
    for action in fault_actions:
        if isinstance(action, Start):
            replicated_run = node_view.state.runs[RUN]
            assert (replicated_run.status, replicated_run.node, replicated_run.incarnation) == (
                RunStatus.GRANTED,
                "a",
                7,
            )
            assert node_view.has_lease
            assert node_view.earlier_faults_reverted
            assert node_view.executor_ready
            assert not node_view.halted
            assert not node_view.state.halted
            assert not node_view.stopping
            assert local_run is None
            assert node_view.grant_epochs.get(RUN, node_view.lease_epoch) == node_view.lease_epoch
            assert str(RUN) not in node_view.reverted_runs
            assert str(RUN) not in node_view.unfinished_runs
    if (
        local_run is not None
        and local_run.phase is LocalRunPhase.ACTIVE
        and (not node_view.has_lease or local_run.lease_epoch != node_view.lease_epoch)
    ):
        assert any(isinstance(action, Revert) for action in fault_actions)
    for action in decision.actions:
        if isinstance(action, ReportFinished) and local_run is None:
            assert node_view.earlier_faults_reverted
            assert str(RUN) not in node_view.unfinished_runs
        if isinstance(action, Forget | ReportFinished) and local_run is not None:
            assert local_run.phase is LocalRunPhase.REVERTED or local_run.stuck


def test_a_lost_run_is_confirmed_only_if_nothing_of_it_remains() -> None:
    state = replace(view().state, unreverted_runs={RUN: UnrevertedRun(run(RunStatus.INTERRUPTED))})
    never_started = dataclasses.replace(view(), state=state)
    assert list(reconcile(never_started).actions) == [ReportFinished(RUN, RunStatus.INTERRUPTED, "leaseEnded")]
    assert not reconcile(dataclasses.replace(never_started, unfinished_runs=frozenset({str(RUN)}))).actions
    assert not reconcile(dataclasses.replace(never_started, local_runs={RUN: local(LocalRunPhase.REVERTING)})).actions


@pytest.mark.parametrize("recorded_status", [RunStatus.INTERRUPTED, RunStatus.REVERT_FAILED])
def test_the_failed_revert_of_a_lost_run_is_reported_until_it_is_recorded(recorded_status: RunStatus) -> None:
    node_view = view(local_run=local(LocalRunPhase.REVERTING, stuck=True, problem="no"))
    state = replace(node_view.state, unreverted_runs={RUN: UnrevertedRun(run(recorded_status))})
    expected = [ReportFinished(RUN, RunStatus.REVERT_FAILED, "no")] if recorded_status is RunStatus.INTERRUPTED else []
    assert list(reconcile(dataclasses.replace(node_view, state=state)).actions) == expected


MOVED_REDIRECT = run(INTERRUPTED, id=RunId("t", REDIRECT_ITERATION, 0, "a", 1), reason=TARGET_REPLACED)
NEXT_REDIRECT = run(RunStatus.ACTIVE, id=MOVED_REDIRECT.id._replace(attempt=2), planned_ms=500)


@pytest.mark.parametrize(
    ("redirects", "is_retargetable", "moves"),
    [
        pytest.param([MOVED_REDIRECT], True, True, id="ended"),
        pytest.param([MOVED_REDIRECT, replace(NEXT_REDIRECT, planned_ms=2000)], True, True, id="renewed since"),
        pytest.param([NEXT_REDIRECT, MOVED_REDIRECT], True, False, id="renewed before"),
        pytest.param([MOVED_REDIRECT], False, False, id="must not be repeated"),
        pytest.param([replace(MOVED_REDIRECT, node="b")], True, False, id="other node"),
        pytest.param([replace(MOVED_REDIRECT, id=MOVED_REDIRECT.id._replace(step=1))], True, False, id="other server"),
    ],
)
def test_a_fault_moves_with_its_redirect_although_it_has_all_of_its_targets(
    redirects: list[Run], is_retargetable: bool, moves: bool
) -> None:
    faults = [ResolvedFault("http_error", {"dependency": name}, is_redirected=True) for name in ("pay", "mail")]
    steps = tuple(replace(STEP, faults=(fault,)) for fault in faults)
    task = replace(TASK, orchestration=replace(TASK.orchestration, steps=steps), redirect=RedirectState())
    retargetable_runs = frozenset([str(RUN)] if is_retargetable else [])
    active = replace(ACTIVE, planned_ms=1000)
    node_view = view(*redirects, active, local_run=LOCAL_ACTIVE, retargetable_runs=retargetable_runs)

    decision = reconcile(dataclasses.replace(node_view, state=replace(node_view.state, tasks={"t": task})))

    actions = [action for action in decision.actions if action.run == RUN]
    assert actions == ([Revert(RUN, INTERRUPTED, TARGET_REPLACED)] if moves else [])


@pytest.mark.parametrize(
    ("status", "fields", "drains"),
    [
        pytest.param(RunStatus.REVERTING, {}, True, id="no longer needed"),
        pytest.param(RunStatus.ACTIVE, {"now": 1000.0}, True, id="time is up"),
        pytest.param(RunStatus.REVERTING, {"undrained_runs": frozenset()}, False, id="has drained"),
        pytest.param(RunStatus.REVERTING, {"halted": True}, False, id="halt"),
        pytest.param(RunStatus.REVERTING, {"stopping": True}, False, id="shutdown"),
        pytest.param(RunStatus.REVERTING, {"lease_seconds_left": 0.0}, False, id="end of the lease"),
    ],
)
def test_only_a_regular_end_waits_for_idle_connections(status: RunStatus, fields: dict[str, Any], drains: bool) -> None:
    fields = {"undrained_runs": frozenset([str(RUN)]), **fields}
    (action,) = reconcile(view(run(status), local_run=LOCAL_ACTIVE, **fields)).actions
    assert type(action) is (Drain if drains else Revert)
