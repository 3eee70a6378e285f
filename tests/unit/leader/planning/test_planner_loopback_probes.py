"""Tests of where a probe without `from` runs."""

from typing import Any

import pytest
from msgspec.structs import replace

from raftchaos.cluster.state.probe_assignment import assigned_nodes, load_senders, place_loopback_probes
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.experiments.validation.loader import parse_submission
from tests.support.core.state_machine_driver import StateMachineDriver

LOCAL_PAGE = {"type": "http", "parameters": {"url": "http://127.0.0.1:8080/"}}


def experiment(*probes: dict[str, Any], **fields: Any) -> ResolvedOrchestration:
    spec = {
        "targetNodes": {"names": ["n1"]},
        "steadyState": [{"name": f"probe {number}", **probe} for number, probe in enumerate(probes)],
        "steps": [{"name": "slow", "scenario": "latency", "durationSeconds": 20}],
        **fields,
    }
    document = {"apiVersion": "raftchaos.io/v1", "kind": "ChaosOrchestration", "metadata": {"name": "t"}, "spec": spec}
    return parse_submission(document, "test")


def nodes_of_first_probe(driver: StateMachineDriver) -> list[str]:
    task = driver.state.tasks["t"]
    return assigned_nodes(task.probes[0].source_nodes, task, driver.state.nodes)


@pytest.mark.parametrize(
    ("probe", "is_one_host", "node"),
    [
        (LOCAL_PAGE, False, "n1"),
        ({"type": "tcp", "parameters": {"address": "[::1]:5432"}}, False, "n1"),
        ({**LOCAL_PAGE, "from": "one"}, False, "n2"),
        ({"type": "http", "parameters": {"url": "http://shop.example/"}}, False, "n2"),
        (LOCAL_PAGE, True, "n2"),
    ],
)
def test_a_loopback_address_means_the_host_of_the_target(probe: dict[str, Any], is_one_host: bool, node: str) -> None:
    driver = StateMachineDriver(2)
    if is_one_host:
        for port, name in enumerate(driver.nodes, start=7481):
            driver.nodes[name].incarnation += 1
            driver.must(driver.registration(name, raft_address=f"127.0.0.1:{port}"))
    driver.accept("t", place_loopback_probes(experiment(probe), driver.state.nodes))
    assert nodes_of_first_probe(driver) == [node]
    # A submission that is repeated with its ID has to match the task.
    assert driver.state.tasks["t"].orchestration.digest == experiment(probe).digest


def test_a_loopback_address_follows_a_service_that_is_no_target() -> None:
    driver = StateMachineDriver(3)
    service = {"type": "service", "parameters": {"service": "shop"}, "from": {"names": ["n3"]}}
    driver.accept("t", place_loopback_probes(experiment(LOCAL_PAGE, service), driver.state.nodes))
    assert nodes_of_first_probe(driver) == ["n3"]


@pytest.mark.parametrize(("host", "node"), [("127.0.0.1", "n1"), ("shop.example", "n2")])
def test_a_load_on_a_loopback_address_follows_the_watched_instance(host: str, node: str) -> None:
    driver = StateMachineDriver(2)
    service = {"type": "service", "parameters": {"service": "shop"}, "from": "one"}
    written = experiment(service, load=[{"name": "orders", "url": f"http://{host}/", "requestsPerSecond": 1}])
    watcher, *others = written.steady_state
    driver.accept("t", replace(written, steady_state=(replace(watcher, preferred_nodes=("n1",)), *others)))
    assert load_senders(written.load[0], driver.state.tasks["t"], driver.state.nodes) == [node]
