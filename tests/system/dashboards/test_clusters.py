"""What numbers say of clusters that are not as plain as the one of the story: made series, asked of `promtool`."""

from __future__ import annotations

import json
import shutil
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from grafana.source.__main__ import built
from tests.support.dashboards import lint

PANELS = {
    (name.removeprefix("raftchaos-").removesuffix(".json"), panel["title"]): panel["targets"][0]["expr"]
    for name, text in built().items()
    for panel in lint.panels(json.loads(text))
}
Samples = dict[str, float]
"""A number by the labels that it is shown for, as `{job="east"}`."""


def expression(dashboard: str, title: str) -> str:
    """What a panel asks, with all chosen in every variable."""
    text = PANELS[dashboard, title]
    for name, value in {"$__rate_interval": "1m", "$__range": "5m", "$job": ".+", "$instance": ".+"}.items():
        text = text.replace(name, value)
    return text.replace("$node", ".+").replace("$task", ".+")


@pytest.fixture
def says(require: Callable[[bool, str], None], tmp_path: Path) -> Callable[..., None]:
    """Fails unless the panels say so of series that stand still for five minutes, and are scraped each 5 s."""
    require(shutil.which("promtool") is not None, "promtool (Debian: prometheus)")

    def check(series: dict[str, str], wanted: dict[tuple[str, str], Samples]) -> None:
        asked = [
            {
                "expr": expression(*panel),
                "eval_time": "5m",
                "exp_samples": [{"labels": labels, "value": value} for labels, value in samples.items()],
            }
            for panel, samples in wanted.items()
        ]
        given = [{"series": name, "values": values} for name, values in series.items()]
        test: dict[str, Any] = {"interval": "5s", "input_series": given, "promql_expr_test": asked}
        file = tmp_path / "test.yml"
        file.write_text(json.dumps({"evaluation_interval": "5s", "tests": [test]}))
        done = subprocess.run(["promtool", "test", "rules", str(file)], capture_output=True, text=True, timeout=60)
        assert done.returncode == 0, done.stdout + done.stderr

    return check


def of_peers(job: str, peers: int, extra: str = "", health: float = 95, **values: float) -> dict[str, str]:
    """Series of so many peers, with the same value at each; `leads` at the first only."""
    found = {}
    for number in range(peers):
        target = f'job="{job}", instance="{job}-{number}"' + (f', {extra}="{job}-{number}"' if extra else "")
        found[f"raftchaos_is_leader{{{target}}}"] = f"{int(number == 0)}x60"
        found[f"raftchaos_raft_applied_index{{{target}}}"] = "70x60"
        found[f'raftchaos_health_score{{{target}, component="total"}}'] = f"{health}x60"
        for name, value in values.items():
            found[f"raftchaos_{name}{{{target}}}"] = f"{value}x60"
        for node in range(peers):
            for status in ("active", "failed"):
                labels = f'{target}, node="node-{node}", status="{status}"'
                found[f"raftchaos_node_status{{{labels}}}"] = f"{int(status == 'active')}x60"
    return found


WELL = {"raft_quorum": 1, "halted": 0, "active_faults": 0, "orphaned_faults": 0, "raft_quorum_margin": 1}


def test_targets_with_labels_of_their_own_are_one_cluster(says: Callable[..., None]) -> None:
    """As Kubernetes' pods have: each peer exports what all do, and it counts once."""
    says(
        of_peers("k8s", 3, "pod", **WELL),
        {
            ("distributed", "Active nodes"): {"{}": 3},
            ("distributed", "Nodes by status"): {'{status="active"}': 3, '{status="failed"}': 0},
            ("overview", "Safe to start"): {"{}": 1},
        },
    )


def test_nothing_is_started_while_a_service_answers_nobody(says: Callable[..., None]) -> None:
    says(of_peers("j", 3, health=59, **WELL), {("overview", "Safe to start"): {"{}": 0}})


def test_nothing_is_started_while_faults_are_on(says: Callable[..., None]) -> None:
    says(of_peers("j", 3, **{**WELL, "active_faults": 1}), {("overview", "Safe to start"): {"{}": 0}})


def test_two_clusters_are_told_apart(says: Callable[..., None]) -> None:
    """One is under its blast radius, with another state at the same index; both are well."""
    east = {**WELL, "raft_state_hash_index": 60, "raft_state_hash": 111, "leader_changes_total": 1}
    west = {**WELL, "raft_state_hash_index": 60, "raft_state_hash": 222, "leader_changes_total": 1}
    says(
        of_peers("east", 3, blast_radius_nodes=2, blast_radius_limit_nodes=2, **east)
        | of_peers("west", 5, blast_radius_nodes=0, blast_radius_limit_nodes=5, **west),
        {
            ("overview", "Safe to start"): {"{}": 1},
            ("distributed", "Leaders"): {'{job="east"}': 1, '{job="west"}': 1},
            ("distributed", "Active nodes"): {"{}": 8},
            ("distributed", "Different states at one index"): {"{}": 0},
            ("orchestration", "Blast radius used"): {"{}": 1},
        },
    )


def test_states_that_differ_are_told(says: Callable[..., None]) -> None:
    peers = of_peers("east", 3, raft_state_hash_index=60, raft_state_hash=111)
    peers['raftchaos_raft_state_hash{job="east", instance="east-2"}'] = "115x60"
    says(peers, {("distributed", "Different states at one index"): {"{}": 4}})


def test_a_voter_that_is_cut_off_does_not_speak_for_the_cluster(says: Callable[..., None]) -> None:
    """Four of five reach each other and may lose one more; the fifth, which is scraped, reaches itself alone."""
    peers = of_peers("east", 5, raft_quorum_margin=1)
    peers['raftchaos_raft_quorum_margin{job="east", instance="east-4"}'] = "-2x60"
    says(peers, {("overview", "Voters to spare"): {"{}": 1}, ("distributed", "Quorum margin"): {"{}": 1}})


def test_a_peer_that_is_cut_off_does_not_tell_what_was(says: Callable[..., None]) -> None:
    """It was so until the others went on without it: it failed, and the task that it knows has ended."""
    peers = of_peers("east", 3)
    peers |= {name: "0x60" for name in peers if 'node="node-2", status="active"' in name}
    peers |= {name: "1x60" for name in peers if 'node="node-2", status="failed"' in name}
    east_2 = 'job="east", instance="east-2"'
    peers[f"raftchaos_raft_applied_index{{{east_2}}}"] = "60x60"
    peers[f'raftchaos_node_status{{{east_2}, node="node-2", status="active"}}'] = "1x60"
    peers[f'raftchaos_node_status{{{east_2}, node="node-2", status="failed"}}'] = "0x60"
    for name in ("east-0", "east-1", "east-2"):
        count = int(name == "east-2")
        peers[f'raftchaos_tasks{{job="east", instance="{name}", status="running"}}'] = f"{count}x60"
    says(
        peers,
        {
            ("distributed", "Active nodes"): {"{}": 2},
            ("distributed", "Nodes by status"): {'{status="active"}': 2, '{status="failed"}': 1},
            ("distributed", "Running tasks"): {"{}": 0},
        },
    )


def test_a_cluster_that_is_not_scraped_is_not_said_to_be_well(says: Callable[..., None]) -> None:
    """It was well until it was gone: Prometheus marks what a target does not tell any more as stale."""
    peers = {name: values.removesuffix("x60") + "x30 stale" for name, values in of_peers("east", 3, **WELL).items()}
    nothing: Samples = {}
    says(peers, {("overview", "Safe to start"): nothing, ("distributed", "Leader"): nothing})


def test_a_fault_that_touched_nothing_is_shown_with_0(says: Callable[..., None]) -> None:
    """And one that was not put on is not shown."""
    peers = {}
    for fault, put_on in (("latency", "0x30 1x30"), ("partition", "0x60")):
        labels = f'job="east", instance="east-0", fault="{fault}"'
        peers[f"raftchaos_fault_injections_total{{{labels}}}"] = put_on
        peers[f"raftchaos_fault_effect_total{{{labels}}}"] = "0x60"
    says(peers, {("orchestration", "Effect of each fault"): {'{fault="latency"}': 0}})


def test_a_time_that_nobody_has_taken_yet_is_nothing(says: Callable[..., None]) -> None:
    """Not a number would be drawn as an empty chart."""
    labels = 'job="east", instance="east-0"'
    peers = {f'raftchaos_revert_seconds_bucket{{{labels}, le="{bound}"}}': "0x60" for bound in ("1", "+Inf")}
    nothing: Samples = {}
    says(peers, {("orchestration", "Time to revert"): nothing})
