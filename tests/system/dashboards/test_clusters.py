"""Tests of panel expressions on clusters that are more complex than the scenario's, with synthetic series and
`promtool`.
"""

import json
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from grafana.source.__main__ import built
from tests.support.dashboards import lint
from tests.support.dashboards.promql import ALL_SELECTED, expand_variables
from tests.support.requirements import require_programs

PANELS = {
    (name.removeprefix("raftchaos-").removesuffix(".json"), panel["title"]): panel["targets"][0]["expr"]
    for name, text in built().items()
    for panel in lint.panels(json.loads(text))
}
Samples = dict[str, float]
"""Values by their label set, such as `{job="east"}`."""


def expression(dashboard: str, title: str) -> str:
    """Return a panel's expression, with "All" selected in every variable."""
    return expand_variables(PANELS[dashboard, title], {**ALL_SELECTED, "$__rate_interval": "1m", "$__range": "5m"})


@pytest.fixture
def check_panels(tmp_path: Path) -> Callable[..., None]:
    """Return a function that asserts what panels show for five minutes of series that are scraped every 5 s."""
    require_programs("promtool")

    def check(series: dict[str, str], expected: dict[tuple[str, str], Samples]) -> None:
        queries = [
            {
                "expr": expression(*panel),
                "eval_time": "5m",
                "exp_samples": [{"labels": labels, "value": value} for labels, value in samples.items()],
            }
            for panel, samples in expected.items()
        ]
        inputs = [{"series": name, "values": values} for name, values in series.items()]
        test: dict[str, Any] = {"interval": "5s", "input_series": inputs, "promql_expr_test": queries}
        file = tmp_path / "test.yml"
        file.write_text(json.dumps({"evaluation_interval": "5s", "tests": [test]}))
        promtool = subprocess.run(["promtool", "test", "rules", str(file)], capture_output=True, text=True, timeout=60)
        assert promtool.returncode == 0, promtool.stdout + promtool.stderr

    return check


def peer_series(
    job: str, peers: int, extra: str = "", health: float = 95, lost_runs: float = 0, **values: float
) -> dict[str, str]:
    """Return series with the same values on each peer. Only the first peer is the leader."""
    series = {}
    for number in range(peers):
        target = f'job="{job}", instance="{job}-{number}"' + (f', {extra}="{job}-{number}"' if extra else "")
        series[f"raftchaos_is_leader{{{target}}}"] = f"{int(number == 0)}x60"
        series[f"raftchaos_is_voter{{{target}}}"] = "1x60"
        series[f"raftchaos_raft_applied_index{{{target}}}"] = "70x60"
        series[f'raftchaos_health_score{{{target}, component="total"}}'] = f"{health}x60"
        series[f'raftchaos_unconfirmed_reverts{{{target}, status="nodeLost"}}'] = f"{lost_runs}x60"
        for name, value in values.items():
            series[f"raftchaos_{name}{{{target}}}"] = f"{value}x60"
        for node in range(peers):
            for status in ("active", "failed"):
                labels = f'{target}, node="node-{node}", status="{status}"'
                series[f"raftchaos_node_status{{{labels}}}"] = f"{int(status == 'active')}x60"
    return series


HEALTHY = {
    "limit_warning": 1,  # A warning about a later time is no reason to wait.
    "raft_quorum": 1,
    "halted": 0,
    "active_faults": 0,
    "orphaned_faults": 0,
    "raft_quorum_margin": 1,
}


def test_targets_with_labels_of_their_own_are_one_cluster(check_panels: Callable[..., None]) -> None:
    """Kubernetes pods have such labels. A value that every peer exports must count once."""
    check_panels(
        peer_series("k8s", 3, "pod", **HEALTHY),
        {
            ("distributed", "Active nodes"): {"{}": 3},
            ("distributed", "Nodes by status"): {'{status="active"}': 3, '{status="failed"}': 0},
            ("overview", "Safe to start"): {"{}": 1},
        },
    )


def test_it_is_not_safe_to_start_while_a_service_is_unhealthy(check_panels: Callable[..., None]) -> None:
    peers = peer_series("j", 3, health=59, **HEALTHY)
    availability = 'raftchaos_health_score{job="j", instance="j-0", component="availability"}'
    check_panels(peers | {availability: "50x60"}, {("overview", "Safe to start"): {"{}": 0}})
    check_panels(peers | {availability: "_x60 NaN"}, {("overview", "Safe to start"): {"{}": 1}})


def test_it_is_not_safe_to_start_on_a_saturated_host_without_a_forecast(check_panels: Callable[..., None]) -> None:
    peers = peer_series("j", 3, **HEALTHY)
    peers['raftchaos_health_score{job="j", instance="j-0", component="saturation"}'] = "0x60"
    check_panels(peers, {("overview", "Safe to start"): {"{}": 0}})
    peers['raftchaos_limit_warning{job="j", instance="j-0", metric="cpu_percent"}'] = "0x60"
    check_panels(peers, {("overview", "Safe to start"): {"{}": 1}})


def test_it_is_not_safe_to_start_while_an_analyst_is_stuck(check_panels: Callable[..., None]) -> None:
    check_panels(peer_series("j", 3, analyst_stuck=1, **HEALTHY), {("overview", "Safe to start"): {"{}": 0}})


@pytest.mark.parametrize(("status", "is_safe"), [("ok", 1), ("unreachable", 0)])
def test_it_is_not_safe_to_start_while_an_objective_is_unknown(
    check_panels: Callable[..., None], status: str, is_safe: int
) -> None:
    peers = peer_series("j", 3, **HEALTHY)
    for index in range(3):
        peers[f'raftchaos_objective_series{{job="j", instance="j-{index}", objective="disks"}}'] = "2x60"
    peers[f'raftchaos_objective_status{{job="j", instance="j-1", objective="disks", status="{status}"}}'] = "1x60"
    check_panels(peers, {("overview", "Safe to start"): {"{}": is_safe}})


def test_it_is_not_safe_to_start_while_faults_are_active(check_panels: Callable[..., None]) -> None:
    check_panels(peer_series("j", 3, **{**HEALTHY, "active_faults": 1}), {("overview", "Safe to start"): {"{}": 0}})


def test_it_is_not_safe_to_start_while_a_revert_is_unconfirmed(check_panels: Callable[..., None]) -> None:
    check_panels(peer_series("j", 3, lost_runs=1, **HEALTHY), {("overview", "Safe to start"): {"{}": 0}})


@pytest.mark.parametrize(("reachable_voters", "is_safe"), [(3, 1), (2, 0)])
def test_a_failed_node_makes_starting_unsafe_only_while_it_votes(
    check_panels: Callable[..., None], reachable_voters: int, is_safe: int
) -> None:
    peers = peer_series("j", 3, raft_voters=3, raft_voters_reachable=reachable_voters, **HEALTHY)
    peers['raftchaos_node_status{job="j", instance="j-0", node="gone", status="failed"}'] = "1x60"
    check_panels(peers, {("overview", "Safe to start"): {"{}": is_safe}})


def test_it_is_not_safe_to_start_while_there_is_a_warning(check_panels: Callable[..., None]) -> None:
    peers = peer_series("j", 3, **{**HEALTHY, "limit_warning": 2})
    check_panels(peers, {("overview", "Safe to start"): {"{}": 0}})


def test_two_clusters_are_kept_separate(check_panels: Callable[..., None]) -> None:
    """Both are healthy. One has used up its blast radius."""
    east = {**HEALTHY, "raft_state_differs": 0, "leader_changes_total": 1}
    west = {**HEALTHY, "raft_state_differs": 0, "leader_changes_total": 1}
    check_panels(
        peer_series("east", 3, blast_radius_nodes=2, blast_radius_limit_nodes=2, **east)
        | peer_series("west", 5, blast_radius_nodes=0, blast_radius_limit_nodes=5, **west),
        {
            ("overview", "Safe to start"): {"{}": 1},
            ("distributed", "Leaders"): {'{job="east"}': 1, '{job="west"}': 1},
            ("distributed", "Active nodes"): {"{}": 8},
            ("distributed", "Peers whose state differs"): {"{}": 0},
            ("orchestration", "Blast radius used"): {"{}": 1},
        },
    )


def test_diverging_states_are_shown(check_panels: Callable[..., None]) -> None:
    peers = peer_series("east", 3, raft_state_differs=0, **HEALTHY)
    peers['raftchaos_raft_state_differs{job="east", instance="east-2"}'] = "1x60"
    check_panels(
        peers, {("distributed", "Peers whose state differs"): {"{}": 1}, ("overview", "Safe to start"): {"{}": 0}}
    )


def test_a_voter_that_is_cut_off_does_not_speak_for_the_cluster(check_panels: Callable[..., None]) -> None:
    """Four of five voters reach each other and may lose one more. The fifth is scraped but reaches only itself."""
    peers = peer_series("east", 5, raft_quorum_margin=1)
    peers['raftchaos_raft_quorum_margin{job="east", instance="east-4"}'] = "-2x60"
    check_panels(peers, {("overview", "Voters to spare"): {"{}": 1}, ("distributed", "Quorum margin"): {"{}": 1}})


def test_the_stale_view_of_a_cut_off_peer_is_ignored(check_panels: Callable[..., None]) -> None:
    """The peer's view is stale: the others have since marked it as failed and finished the task that it knows."""
    peers = peer_series("east", 3)
    peers |= {name: "0x60" for name in peers if 'node="node-2", status="active"' in name}
    peers |= {name: "1x60" for name in peers if 'node="node-2", status="failed"' in name}
    east_2 = 'job="east", instance="east-2"'
    peers[f"raftchaos_raft_applied_index{{{east_2}}}"] = "60x60"
    peers[f'raftchaos_node_status{{{east_2}, node="node-2", status="active"}}'] = "1x60"
    peers[f'raftchaos_node_status{{{east_2}, node="node-2", status="failed"}}'] = "0x60"
    for name in ("east-0", "east-1", "east-2"):
        count = int(name == "east-2")
        peers[f'raftchaos_tasks{{job="east", instance="{name}", status="running"}}'] = f"{count}x60"
    check_panels(
        peers,
        {
            ("distributed", "Active nodes"): {"{}": 2},
            ("distributed", "Nodes by status"): {'{status="active"}': 2, '{status="failed"}': 1},
            ("distributed", "Running tasks"): {"{}": 0},
        },
    )


def test_an_observer_that_was_scraped_last_does_not_hide_the_other_nodes(check_panels: Callable[..., None]) -> None:
    """It has the highest index, and exports only its own node. Without any voter, that node is all that is known."""
    observer = 'job="east", instance="east-3"'
    own_series = {
        f"raftchaos_is_voter{{{observer}}}": "0x60",
        f"raftchaos_raft_applied_index{{{observer}}}": "71x60",
        f'raftchaos_node_status{{{observer}, node="node-3", status="active"}}': "1x60",
    }
    voters = {name: values for name, values in peer_series("east", 4).items() if observer not in name}
    check_panels(voters | own_series, {("distributed", "Active nodes"): {"{}": 4}})
    check_panels(own_series, {("distributed", "Active nodes"): {"{}": 1}})


def test_a_cluster_that_is_not_scraped_is_not_shown_as_healthy(check_panels: Callable[..., None]) -> None:
    """The cluster was healthy until it disappeared. Prometheus marks series that a target stops exporting as stale."""
    peers = {
        name: values.removesuffix("x60") + "x30 stale" for name, values in peer_series("east", 3, **HEALTHY).items()
    }
    nothing: Samples = {}
    check_panels(peers, {("overview", "Safe to start"): nothing, ("distributed", "Leader"): nothing})


def test_a_fault_that_touched_nothing_is_shown_with_0(check_panels: Callable[..., None]) -> None:
    """A fault that was never injected is not shown."""
    peers = {}
    for fault, injections in (("latency", "0x30 1x30"), ("partition", "0x60")):
        labels = f'job="east", instance="east-0", fault="{fault}"'
        peers[f"raftchaos_fault_injections_total{{{labels}}}"] = injections
        peers[f"raftchaos_fault_effect_total{{{labels}}}"] = "0x60"
    check_panels(peers, {("orchestration", "Effect of each fault"): {'{fault="latency"}': 0}})


def test_an_empty_histogram_yields_no_series(check_panels: Callable[..., None]) -> None:
    """NaN would be drawn as an empty chart."""
    labels = 'job="east", instance="east-0"'
    peers = {f'raftchaos_revert_seconds_bucket{{{labels}, le="{bound}"}}': "0x60" for bound in ("1", "+Inf")}
    nothing: Samples = {}
    check_panels(peers, {("orchestration", "Time to revert"): nothing})
