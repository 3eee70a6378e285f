"""Tests that a warning, or an unknown state, blocks only the experiments that could make it worse."""

from dataclasses import dataclass
from typing import Any

import pytest

from raftchaos.analytics.results.views import (
    InsightStatus,
    InsightWarning,
    ObjectiveSummary,
    UncheckedCause,
    UncheckedNode,
)
from raftchaos.cluster.state_machine.commands import SaveObjectives
from raftchaos.common.node_selection import TargetRule
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.faults.spec.resolved import ResolvedFault
from raftchaos.leader.schedule_warnings import obstacle_for
from tests.support.core.state_machine_driver import StateMachineDriver, orchestration, step
from tests.support.sample_objectives import objective

DISK = 'disk_percent{mountpoint="/archive"}'
FAULTS = ("partition", "connection_refused", "cpu_load", "memory_pressure", "process_restart", "disk_fill", "custom")


@dataclass
class Answers:
    warnings: tuple[InsightWarning, ...] = ()
    unchecked_nodes: tuple[UncheckedNode, ...] = ()
    unchecked_objectives: tuple[ObjectiveSummary, ...] = ()


def breach(metric: str, node: str = "n1", objective: str | None = None) -> Answers:
    return Answers((InsightWarning(node, metric, InsightStatus.BREACHED, 5, "Act now.", "", objective=objective),))


def on_n1(fault: str, **parameters: Any) -> ResolvedOrchestration:
    faults = (ResolvedFault(fault, parameters),)
    return orchestration("parallel", step("one", faults=faults), targets=TargetRule(names=("n1",)))


def blocked_faults(answers: Answers, cluster: StateMachineDriver, **parameters: Any) -> set[str]:
    return {fault for fault in FAULTS if obstacle_for(answers, cluster.state, on_n1(fault, **parameters))}


@pytest.mark.parametrize(
    ("metric", "expected"),
    [
        (DISK, {"disk_fill", "custom"}),
        ('inode_percent{mountpoint="/"}', {"disk_fill", "custom"}),
        ("cpu_percent", {"cpu_load", "disk_fill", "custom"}),
        ("memory_percent", {"memory_pressure", "process_restart", "disk_fill", "custom"}),
        ('error_ratio{proxy="web"}', set(FAULTS)),
    ],
)
def test_the_warning_of_a_host_blocks_the_faults_there_that_could_worsen_it(metric: str, expected: set[str]) -> None:
    cluster = StateMachineDriver()
    assert blocked_faults(breach(metric), cluster) == expected
    assert blocked_faults(breach(metric, node="n2"), cluster) == set()


@pytest.mark.parametrize(("proxies", "spared"), [((), {"partition", "connection_refused"}), (("web",), set())])
def test_an_unknown_node_blocks_what_its_warnings_could(proxies: tuple[str, ...], spared: set[str]) -> None:
    answers = Answers(unchecked_nodes=(UncheckedNode("n1", UncheckedCause.ANALYST_DOWN),))
    assert blocked_faults(answers, StateMachineDriver(proxies=proxies)) == set(FAULTS) - spared


@pytest.mark.parametrize(
    ("query", "labels", "expected"),
    [
        ("queue_length", '{service="shop"}', set(FAULTS)),
        ("queue_length", '{job="db",namespace="staging"}', set(FAULTS)),
        ('sum(queue_length{app="shop"})', "", set(FAULTS)),
        ("queue_length", '{service="shop",namespace="production"}', set()),
        ("queue_length", '{service="billing",queue="shop"}', set()),
        ("queue_length", "", set()),
        ("volume_used_ratio", '{service="shop"}', {"disk_fill", "custom"}),
        ("node_filesystem_used_ratio", '{instance="n1.example:9100"}', {"disk_fill", "custom"}),
        ("node_filesystem_used_ratio", '{instance="n2.example:9100"}', set()),
    ],
)
def test_an_objective_blocks_the_faults_that_hit_what_it_measures(query: str, labels: str, expected: set[str]) -> None:
    cluster = StateMachineDriver()
    cluster.must(SaveObjectives([objective("goal", query=query)]))
    answers = breach(f"goal{labels}", node="n3", objective="goal")
    assert blocked_faults(answers, cluster, service="staging/shop", dependency="db") == expected


@pytest.mark.parametrize(("service", "expected"), [("shop", set(FAULTS)), ("billing", set())])
def test_an_unknown_objective_blocks_the_faults_on_the_service_of_its_query(service: str, expected: set[str]) -> None:
    cluster = StateMachineDriver()
    cluster.must(SaveObjectives([objective("goal", query='queue_length{service="shop"}')]))
    answers = Answers(unchecked_objectives=(ObjectiveSummary(name="goal", node="n3"),))
    assert blocked_faults(answers, cluster, service=service) == expected
