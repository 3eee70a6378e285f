"""Tests of how tasks, previews and errors are displayed."""

import re
import time
from typing import Any

import click
import msgspec
import pytest
from msgspec.structs import replace

from raftchaos.analytics.results.views import Estimate, HealthFactor, HealthScore, Impact
from raftchaos.cli.commands.analytics import format_health, format_lasting_effect
from raftchaos.cli.commands.status import status_parts
from raftchaos.cli.main import main, requested_output_format
from raftchaos.cli.options import duration_seconds
from raftchaos.cli.views import output
from raftchaos.cli.views.autopilot import autopilot_text
from raftchaos.cli.views.dry_run import preview_parts
from raftchaos.cli.views.nodes import nodes_summary
from raftchaos.cli.views.output import escape, format_age, format_value, progress_bar, render, table
from raftchaos.cli.views.progress import (
    BarDisplay,
    LineDisplay,
    run_progress,
    select_visible_runs,
    task_progress,
)
from raftchaos.cli.views.series import series_format
from raftchaos.cli.views.task import format_active_seconds, format_affected, format_counters, task_exit_code, task_parts
from raftchaos.client.messages.autopilot import AutopilotView
from raftchaos.client.messages.cluster import ClusterStatus, NodeCounts, NodeView, NotificationCounts
from raftchaos.cluster.state.registry import NodeStatus
from raftchaos.common.errors import NoQuorum, error_classes_by_code
from raftchaos.experiments.statuses import CoordinationMode
from raftchaos.raft.quorum import Quorum
from raftchaos.verdicts.results.tasks import PreviewResponse
from raftchaos.verdicts.wording.explanations import explain_run_reason
from tests.support.api.task_views import run, step, task

LOST_FAULT = {"run": "t/1/0/node-2/1", "task": "t", "node": "node-2", "status": "nodeLost"}


def test_a_task_with_its_runs(capsys: pytest.CaptureFixture[str]) -> None:
    ended_run = run(status="succeeded", endedMs=11_200, effects=[{"affected": 7, "requests": 9}, {"affected": 1}])
    render(*task_parts(task(ended_run, status="completed", verdict="observed"), verbose=True))
    text = capsys.readouterr().out
    for word in ("slow [web]", "node-1", "succeeded", "10.2", "requests 9", "observed"):
        assert word in text, word
    assert format_affected(ended_run) == "7, 1"  # The two faults count different things.
    assert format_counters(ended_run) == "requests 9"


@pytest.mark.parametrize(
    ("ended_ms", "reason", "seconds"),
    [
        (11_200, "", "10.2"),
        (5_000, "cancelled", "4.0"),
        (5_000, "nodeFailed", "unknown"),
        # The node was cut off when the run ended, and could report the end only much later.
        (60_200, "", "≤ 59.2"),
    ],
)
def test_an_unobserved_duration_is_shown_as_an_upper_bound(ended_ms: int, reason: str, seconds: str) -> None:
    assert format_active_seconds(run(endedMs=ended_ms, reason=reason), planned_seconds=10.0) == seconds


def reason_fields(text: str, category: str | None = None) -> dict[str, Any]:
    """Return the fields of a task that has one reason with this text."""
    reason = f"{category}: {text}" if category else text
    return {"reason": reason, "reasonCategory": category, "reasons": [{"code": "any", "text": text}]}


def test_a_wait_says_at_once_that_the_service_broke() -> None:
    printed: list[str] = []
    breach_fields = reason_fields("while redis refused connections, 'cart' was failing for 6 s", "steadyState")
    LineDisplay(printed.append).update(task(status="recovering", **breach_fields))
    assert "recovering (the service failed: while redis refused" in printed[0]


def test_the_keyword_of_a_run_is_spelled_out_and_an_error_message_is_not() -> None:
    assert (
        explain_run_reason("leaseEnded")
        == "the node's lease was not renewed in time, so its faults were reverted automatically"
    )
    assert explain_run_reason("cannot start: unknown") == "cannot start: unknown"


def cluster_status(quorum: Quorum) -> ClusterStatus:
    """Return the status of a cluster that wants three voters, as its leader reports it."""
    return ClusterStatus(
        name="node-1",
        version="0",
        cluster="c",
        insecure=False,
        api_address="h:1",
        role="leader",
        leader="node-1",
        term=1,
        quorum=quorum,
        observers=(),
        ready=True,
        reasons=(),
        last_quorum_contact_ms=0,
        halted=False,
        halts=(),
        unsafe_reasons=(),
        nodes_with_faults=(),
        nodes=NodeCounts(3, 0, 2, 0, 1),
        tasks_unfinished=0,
        tasks_finished=0,
        notifications=NotificationCounts(0, 0),
        active_faults=(),
        commit_index=1,
        last_term=1,
        last_index=1,
        state_hash="",
        autopilot=AutopilotView(enabled=True, voters=3, remove_after_seconds=86_400, changes=()),
    )


def test_voters_that_are_not_reached_are_named(capsys: pytest.CaptureFixture[str]) -> None:
    voters = ("node-1", "node-2", "node-3")
    quorum = Quorum(voters, ("node-1", "node-3"), has_quorum=True, missing=0)
    status = cluster_status(quorum)
    render(*status_parts(status))
    text = capsys.readouterr().out
    assert "2 of 3 voters reachable, not node-2" in text
    assert "has no observer to replace node-2" in text
    render(*status_parts(replace(status, quorum=replace(quorum, reachable=voters), unsafe_reasons=("a", "b"))))
    text = capsys.readouterr().out
    assert "3 of 3 voters reachable\n" in text.replace(" \n", "\n")
    assert re.search("safe to start +no: a; b", text)


@pytest.mark.parametrize(
    ("voters", "beginning"),
    [
        (("node-1",), "wants 3 voters, but has 1; it adds two at a time, once two observers are healthy"),
        (("node-1", "node-2"), "wants 3 voters, but has 2; it adds one, once an observer is healthy"),
    ],
)
def test_the_status_says_why_an_observer_is_not_promoted(voters: tuple[str, ...], beginning: str) -> None:
    status = cluster_status(Quorum(voters, voters, has_quorum=True, missing=0))
    text = autopilot_text(replace(status, observers=("node-3",)))
    assert text is not None
    assert text.startswith(beginning)


PROBES = [
    {
        "name": "answers",
        "total": 40,
        "failed": 2,
        "notRun": 1,
        "latencyBefore": {"p50": 4, "p95": 6, "p99": 9},
        "latencyDuring": {"p50": 204, "p95": 340, "p99": 990},
        "maxLatencyMs": 1000,
    }
]
SERVICE = {
    "clientSummary": "none of 300 requests failed",
    "timeToRecoveryMs": 1_234,
    "recoveryFailure": "",
    "inconclusiveReason": "",
    "probes": PROBES,
}


@pytest.mark.parametrize(
    ("task_fields", "last_line"),
    [
        (
            {"verdict": "passed", "service": SERVICE},
            "verdict passed: the service kept its steady state; it recovered 1.2 s after the last fault",
        ),
        (
            {"verdict": "observed", **reason_fields("in 58 of 60 s every request failed")},
            "verdict observed: in 58 of 60 s every request failed; add `steadyState` to the experiment to get a "
            "verdict",
        ),
        (
            {
                "verdict": "failed",
                "status": "aborted",
                **reason_fields("'a' on n1: 503", "steadyState"),
                "service": SERVICE,
            },
            "verdict failed: 'a' on n1: 503; it recovered 1.2 s after the last fault",
        ),
        (
            {
                "verdict": "inconclusive",
                "status": "aborted",
                **reason_fields("'answers' on n1: 503", "unhealthyBaseline"),
            },
            "verdict inconclusive: the service was not healthy before the first fault, so none was injected: 'answers' "
            "on n1: 503",
        ),
        (
            {"verdict": "inconclusive", "status": "cancelled", **reason_fields("enough")},
            "verdict inconclusive: cancelled: enough",
        ),
        (
            {"verdict": "inconclusive", "status": "cancelled", **reason_fields("cancelled")},
            "verdict inconclusive: cancelled",
        ),
    ],
)
def test_the_last_line_of_an_ended_task_is_its_verdict(
    capsys: pytest.CaptureFixture[str], task_fields: dict[str, Any], last_line: str
) -> None:
    render(*task_parts(task(run(status="succeeded"), **{"status": "completed", **task_fields})))
    assert capsys.readouterr().out.splitlines()[-1] == last_line


def test_a_task_that_was_aborted_is_shown_as_stopped_early(capsys: pytest.CaptureFixture[str]) -> None:
    blackhole_step = step(
        run(status="interrupted", reason="steadyState"), faults=[{"type": "blackhole", "parameters": {}}]
    )
    breach_fields = {"breach": {"step": 0, "atMs": 2_000, "afterMs": 1_000}, "status": "aborted", "verdict": "failed"}
    render(*task_parts(task(steps=[blackhole_step], **breach_fields)))
    text = capsys.readouterr().out
    assert text.startswith("t: stopped early\n")
    assert "the service failed" in text
    assert "steadyState" not in text


def test_without_a_report_the_stored_probe_results_are_shown(capsys: pytest.CaptureFixture[str]) -> None:
    render(*task_parts(task(status="completed", verdict="passed", service=SERVICE)))
    text = capsys.readouterr().out
    assert re.search(r"answers +40 +2 +1\n", text)
    assert re.search(r"answers +before the faults +4 ms +6 ms +9 ms +< 1000 ms\n", text)
    assert re.search(r"answers +during the faults +204 ms +340 ms +990 ms +< 1000 ms\n", text)
    assert "\n\n\n" not in text, "one empty line between two tables is enough"


def test_a_task_that_recovers_says_what_it_waits_for(capsys: pytest.CaptureFixture[str]) -> None:
    render(*task_parts(task(status="recovering")))
    bars = BarDisplay()
    bars.update(task(status="recovering"))
    render(bars.render())
    assert capsys.readouterr().out.count("its faults are reverted; waiting for the service to recover") == 2
    render(*task_parts(task(status="recovering", unconfirmedFaults=[LOST_FAULT])))
    assert "(the revert is not confirmed by node-2; waiting" in capsys.readouterr().out


@pytest.mark.parametrize(
    ("status", "verdict", "code"),
    [
        ("completed", "passed", 0),
        ("completed", "observed", 0),
        ("failed", "failed", 1),
        ("aborted", "failed", 1),
        ("completed", "inconclusive", 4),
        ("cancelled", "inconclusive", 4),
        ("halted", None, 4),
        ("revertFailed", "failed", 1),
    ],
)
def test_exit_codes_of_tasks(status: str, verdict: str | None, code: int) -> None:
    assert task_exit_code(task(status=status, verdict=verdict)) == code
    assert task_exit_code(task(status=status, verdict=verdict, unconfirmedFaults=[LOST_FAULT])) == 6


def test_the_line_display_prints_each_change_once() -> None:
    printed: list[str] = []
    display = LineDisplay(printed.append)
    for status in ("planned", "granted", "active", "active"):
        display.update(task(run(status=status)))
    display.update(task(run(status="interrupted", reason="halted"), status="halted"))
    assert printed == [
        "task t: running",
        "step 1/1 slow [web]: node-1 active",
        "step 1/1 slow [web]: node-1 interrupted (halted)",
        "task t: halted",  # The task's status comes last, in the order of the events.
    ]


def test_a_bar_grows_with_the_clock() -> None:
    assert run_progress(run(), 1_000) == 0
    assert run_progress(run(), 6_000) == 0.5
    assert run_progress(run(), 60_000) == 1
    assert run_progress(run(activeMs=0), 6_000) == 0
    assert run_progress(run(endedMs=2_000), 1_500) == 1
    assert "50 %" in progress_bar(0.5)
    bars = BarDisplay()
    bars.render()  # before anything is known
    bars.update(task(run()))
    bars.render()


def test_a_preview(capsys: pytest.CaptureFixture[str]) -> None:
    step = {
        "name": "slow",
        "scenario": "latency",
        "faults": [{"type": "latency", "parameters": {"latencyMs": 100}}],
        "durationSeconds": 30.0,
        "delayBeforeSeconds": 0.0,
        "continueOnFailure": False,
        "runs": [{"run": f"p/1/0/*/{number}", "node": "*", "durationSeconds": 30.0} for number in (1, 2)],
        "actions": {"node-1": "disk_fill takes 1 GiB of /dev/sda"},
    }
    preview = {
        "accepted": False,
        "refusals": [{"code": "halted", "error": "the cluster is halted", "hint": "resume it"}],
        "name": "x",
        "coordinationMode": "peerToPeer",
        "deadlineSeconds": 3600.0,
        "targets": ["a", "b"],
        "maxConcurrentNodes": 1,
        "limits": {"activeNodes": 3, "maxNodes": None, "maxPercent": 50, "effectiveMaxNodes": 1},
        "steps": [step],
        "disabledSafeguards": ["selfHarm"],
        "stages": [["a"], ["a", "b"]],
        "metricProbes": [
            {"name": "far", "askedFrom": "a", "failure": "cannot connect"},
            {
                "name": "errors",
                "askedFrom": "a",
                "intervalSeconds": 60,
                "windowSeconds": 300,
                "ageSeconds": 12,
                "maxAbortDelaySeconds": 61,
                "tooCoarse": "shorten",
            },
        ],
    }
    render(*preview_parts(msgspec.convert(preview, PreviewResponse)))
    text = capsys.readouterr().out
    for word in (
        "a, b",
        "stage 1 on a",
        "1 of 3",
        "maxPercent 50",
        "latencyMs 100",
        "first 2 available",
        "1 GiB of /dev/sda",
        "halted",
        "selfHarm",
        "lag is unknown",
        "every 60 s",
        "up to 61 s",
        "too coarse",
    ):
        assert word in text, word


@pytest.mark.parametrize(
    ("arguments", "output"),
    [
        (["status", "-o", "json"], "json"),
        (["status", "--output=json"], "json"),
        (["-ojson"], "json"),
        (["status", "-o", "yaml", "json"], "yaml"),
        (["run", "-o"], "table"),
        (["run", "json"], "table"),
    ],
)
def test_the_output_format_is_read_from_the_arguments(arguments: list[str], output: str) -> None:
    assert requested_output_format(arguments) == output


def test_an_error_as_data() -> None:
    problem = NoQuorum("2 peers are missing").problem()
    assert problem["code"] == "no-quorum"
    assert problem["hadNoEffect"] is True
    assert problem["detail"] == "2 peers are missing"


def test_every_error_has_an_exit_code_of_the_documented_ones() -> None:
    assert {error.spec.exit_code for error in error_classes_by_code().values()} <= {1, 2, 3, 4, 5, 6}


@pytest.mark.parametrize(
    ("value", "text"),
    [
        (300.0, "300"),
        (0.05, "0.05"),
        (["a", "b"], "a, b"),
        ({"zone": "eu"}, "zone=eu"),
        (True, "true"),
        (None, ""),
        (3, "3"),
    ],
)
def test_values_are_shown_as_people_write_them(value: object, text: str) -> None:
    assert format_value(value) == text


def test_times_and_brackets() -> None:
    assert format_age(0, 10_000) == "-"
    assert format_age(9_000, 10_000) == "1 s"
    assert format_age(1, 600_001) == "10 min"
    assert format_age(1, 36_000_001) == "10 h"
    assert format_age(1, 864_000_001) == "10 d"
    assert escape(None) == "-"
    assert escape("[red]x") == r"\[red]x"


def test_the_bar_of_the_task_grows_with_its_runs() -> None:
    steps = [step(run(activeMs=1_000), durationSeconds=10.0), step(durationSeconds=5.0, delayBeforeSeconds=5.0)]
    view = task(steps=steps, progress=0.2, nowMs=2_000, targets=["node-1", "node-2"])
    assert task_progress(view, 2_000) == 0.2
    # This is 4 of 10 seconds, in a step that takes half of the time, on one of two nodes.
    assert task_progress(view, 6_000) == pytest.approx(0.2 + 0.4 / 2 / 2)
    assert task_progress(view, 60_000) == pytest.approx(0.2 + 0.9 / 2 / 2)
    assert task_progress(task(run(), progress=0.7), 9_000) == 0.7  # its steps are not known
    assert task_progress(replace(view, coordination_mode=CoordinationMode.LEADER_ASSIGNED, progress=0.9), 60_000) == 1.0


def test_active_runs_take_precedence_when_the_screen_is_full() -> None:
    ended_runs = [(step(), run(id=f"e{n}", endedMs=1)) for n in range(8)]
    active_runs = [(step(), run(id=f"g{n}")) for n in range(3)]
    visible, hidden_count = select_visible_runs([*ended_runs, *active_runs], 6)
    assert [run_view.id for _, run_view in visible] == ["e5", "e6", "e7", "g0", "g1", "g2"]
    assert hidden_count == 5
    assert select_visible_runs(active_runs, 6) == (active_runs, 0)
    assert len(select_visible_runs([*active_runs] * 30, 1)[0]) == 5


def test_a_list_without_entries_says_so(capsys: pytest.CaptureFixture[str]) -> None:
    render(table("task", "status"))
    assert capsys.readouterr().out == "none\n"


def test_a_narrow_terminal_folds_no_status(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftchaos.cli.views.output.output_width", lambda: 80)
    ended_run = run(
        status="revertFailed", endedMs=11_200, effects=[{"affected": 7, "requests": 9}], reason="long " * 20
    )
    render(*task_parts(task(ended_run)))
    text = capsys.readouterr().out
    assert "revertFailed" in text
    assert "node-1" in text
    assert "requests 9" not in text
    assert max(len(line) for line in text.splitlines()) <= 80


def test_the_dropped_parts_of_an_ended_task_are_named(capsys: pytest.CaptureFixture[str]) -> None:
    render(*task_parts(task(omittedFields=["runs", "node effects"])))
    assert "runs, node effects: see `raftchaos report" in capsys.readouterr().out


@pytest.mark.parametrize("width", [50, 80, 160])
def test_no_address_is_broken_in_a_narrow_terminal(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch, width: int
) -> None:
    """Users copy addresses from the table."""
    monkeypatch.setattr(output, "output_width", lambda: width)
    rows = table("proxy", "listens on", "upstream", "labels", "connections")
    address = "[2001:db8:1234:5678::1]:9001"  # Some renderers treat `:1234:` as an emoji.
    rows.add_row("payments", "127.0.0.1:9101", address, "zone=eu-1, rack=b, floor=2, room=17", "12")
    render(rows)
    text = capsys.readouterr().out
    assert all(word in text for word in ("127.0.0.1:9101", address, "connections"))


@pytest.mark.parametrize(
    ("text", "seconds"), [("90", 90), ("1.5m", 90), ("30s", 30), ("250ms", 0.25), ("2d", 172_800), ("1m30s", 90)]
)
def test_durations_are_parsed(text: str, seconds: float) -> None:
    assert duration_seconds(text) == seconds


@pytest.mark.parametrize("text", ["", "-5", "5 parsecs", "1e9", "s", "nan", "1m-30s", "5 5"])
def test_invalid_durations_are_refused(text: str) -> None:
    with pytest.raises(click.BadParameter, match="expected seconds"):
        duration_seconds(text)


@pytest.mark.parametrize("arguments", [("task", "ls"), ("proxy", "rm"), ("fault", "recover"), ("version",)])
def test_command_aliases_are_known(arguments: tuple[str, ...], capsys: pytest.CaptureFixture[str]) -> None:
    assert main([*arguments, "--help"]) == 0
    assert "Example" in capsys.readouterr().out


def test_a_lasting_effect_is_shown_with_its_confidence_interval() -> None:
    """-25.7 ms alone looks as if the fault had made the service faster."""
    impact = Impact("latency_p95", "ms", Estimate(270.0), "interruptedTimeSeries", "+270 ms p95")
    assert format_lasting_effect(impact) == ""
    assert (
        format_lasting_effect(replace(impact, lasting_effect=Estimate(-25.7, -60.0, 9.0)))
        == "-25.7 ms (95 % CI: -60 to 9)"
    )
    assert (
        format_lasting_effect(replace(impact, lasting_effect=Estimate(-87.0)))
        == "-87 ms (too little data for an interval)"
    )


@pytest.mark.parametrize(
    ("availability", "errors", "expected"),
    [
        (1.0, 0.6, "20 of 100 in the last minute"),
        (1.0, 1.0, "20 of 100"),
        (0.0, 1.0, "20 of 100, no responses for 9 s"),
    ],
)
def test_a_health_score_names_the_period_that_it_covers(availability: float, errors: float, expected: str) -> None:
    """A service that recovered seconds ago still has a low score."""
    measured = {"availability": availability, "errors": errors, "waiting": 9.0}
    factors = tuple(HealthFactor(name, value, 0.0, 0.3, 0.0) for name, value in measured.items())
    assert format_health(HealthScore("n1", 20.0, factors, (), covers_service=True)) == expected


def test_a_task_that_lost_a_step_is_not_called_failed_beside_its_verdict(capsys: pytest.CaptureFixture[str]) -> None:
    render(*task_parts(task(status="failed", verdict="inconclusive")))
    text = capsys.readouterr().out
    assert ": incomplete\n" in text
    assert "failed" not in text


@pytest.mark.parametrize(
    ("values", "text"),
    [
        ([229.513, 241.8, None], "229.5"),
        ([1_234_567.8, 900_000], "1,234,568"),
        ([0.000_123_456, 0.000_9], "0.000123"),
        ([180.0, 180.0 + 1e-12], "180.00"),
        ([0.0, 0.0], "0.00"),
    ],
)
def test_the_precision_of_a_series_follows_its_range(values: list[float], text: str) -> None:
    assert series_format(values)(values[0]) == text


@pytest.mark.parametrize("cause", ["disk_full", "recovering"])
def test_a_voter_that_cannot_vote_does_not_count(capsys: pytest.CaptureFixture[str], cause: str) -> None:
    voters = ("a", "b", "c")
    quorum = replace(Quorum(voters, voters, has_quorum=True, missing=0), **{cause: ("c",)})
    render(*status_parts(cluster_status(quorum)))
    assert re.search("quorum +2 of 3 voters can vote, not c", capsys.readouterr().out)


def node_view(name: str, role: str, status: NodeStatus) -> NodeView:
    return NodeView(
        name=name,
        incarnation=1,
        directory_id="",
        raft_address="",
        api_address="",
        status=status,
        drained=False,
        labels={},
        capabilities=(),
        proxies=(),
        recently_used_proxies=(),
        version="",
        failed_index=0,
        reasons=(),
        notifiers=(),
        environment="",
        role=role,
        leader=False,
        voter=role == "voter",
        reachable=status is not NodeStatus.FAILED,
        lag_entries=0,
        live_runs=(),
    )


@pytest.mark.parametrize("gone_count", [2, 20])
def test_replaced_hosts_are_counted_apart_and_listed_last(capsys: pytest.CaptureFixture[str], gone_count: int) -> None:
    gone = tuple(f"gone-{number}" for number in range(gone_count))
    voters = ("voter-1", "voter-2", "voter-3")
    status = cluster_status(Quorum(voters, voters, has_quorum=True, missing=0))
    nodes = [
        *(node_view(name, "observer", NodeStatus.FAILED) for name in gone),
        node_view("slow", "observer", NodeStatus.DEGRADED),
        *(node_view(name, "voter", NodeStatus.ACTIVE) for name in voters),
    ]
    status = replace(status, observers=(*gone, "slow"), failed_observers=gone)
    render(*status_parts(status), *nodes_summary(nodes, (), {}))
    text = capsys.readouterr().out
    assert re.search(f"observers +1, and {gone_count} failed", text)
    assert re.findall(r"voter-\d|slow|gone-\d+", text)[:5] == [*voters, "slow", "gone-0"]


@pytest.mark.parametrize("zone", ["CET-1", "UTC", "XXX+12", "XXX-14"])
def test_the_end_of_the_calendar_is_shown_in_every_time_zone(monkeypatch: pytest.MonkeyPatch, zone: str) -> None:
    with monkeypatch.context() as patch:
        patch.setenv("TZ", zone)
        time.tzset()
        try:
            texts = [output.format_local(wall_ms) for wall_ms in (253_402_300_740_000, 2**53 - 1)]
        finally:
            patch.undo()
            time.tzset()
    assert texts == ["9999-12-31 23:59:00Z", "after the year 9999"]
