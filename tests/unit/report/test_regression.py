"""Tests that a weak spot's experiment affects a request as the search did, for every fault and protocol."""

from __future__ import annotations

import contextlib
import json
from collections.abc import Callable, Sequence
from typing import Any

import pytest
from h2.exceptions import ProtocolError

from raftchaos.cli.views.output import as_yaml
from raftchaos.model.explore.findings import Findings, HeaderPropagation, ProxyReach
from raftchaos.model.faults.proxy.explore import PER_REQUEST_TYPES
from raftchaos.model.loader import load_documents, resolve
from raftchaos.proxy.engine.commands import DOWNSTREAM, UPSTREAM
from raftchaos.proxy.engine.toxic import FAULTS, TrafficFault
from raftchaos.report.regression import regression_experiment
from tests.support.protocols.grpc_wire import GrpcDriver
from tests.support.proxy.engine_driver import EngineDriver
from tests.support.proxy.exploration_driver import NOW, OK, explore, get, trial_token
from tests.support.report.exploration_reports import EXPLORATION_DOCUMENT, exploration_report, weak_spot

FAULT_CASES: list[tuple[str, dict[str, Any]]] = [
    ("blackhole", {}),
    ("grpc", {}),
    ("grpc", {"status": "RESOURCE_EXHAUSTED", "delayMs": 1500}),
    ("grpc", {"action": "delay"}),
    ("grpc", {"action": "abort"}),
    ("http_abort", {"afterBytes": 1}),
    ("http_abort", {"afterBytes": 0, "ending": "stall"}),
    ("http_error", {"statusCode": 429}),
    ("http_error", {"statusCode": 504, "delayMs": 1500}),
    ("http_modify", {"statusCode": 500}),
    ("latency", {"latencyMs": 1500}),
    ("reset_peer", {"afterMs": 200}),
]
Observations = list[object]
"""The state of a client's response after each second."""


def request(faults: Sequence[TrafficFault]) -> Observations:
    driver = EngineDriver(list(faults), NOW)
    observations = Observations()
    driver.client(get(f"baggage: {trial_token(1, 0)}"))
    if driver.sent[UPSTREAM] and driver.over is None:
        driver.service(OK)
    for _ in range(3):
        observations.append((driver.sent[DOWNSTREAM], driver.over))
        driver.advance(1)
    return observations


def call(faults: Sequence[TrafficFault]) -> Observations:
    wire = GrpcDriver()
    observations = Observations()
    wire.driver.set_faults(*faults)
    with contextlib.suppress(ProtocolError):  # The service learns that the call was aborted.
        wire.unary(baggage=trial_token(1, 0))
    for _ in range(3):
        response = wire.got[0][1]
        status = "14" if wire.driver.over else (response.head | response.trailers).get("grpc-status")
        observations.append((status, response.reset))
        wire.driver.advance(1)
        wire.pump()
    return observations


@pytest.mark.parametrize(("client", "calls"), [(request, 0), (call, 9), (request, 5), (call, 4)])
@pytest.mark.parametrize(("type_", "parameters"), FAULT_CASES)
def test_a_client_observes_the_same_in_the_search_and_in_the_experiment(
    type_: str, parameters: dict[str, Any], client: Callable[[Sequence[TrafficFault]], Observations], calls: int
) -> None:
    assert {type_ for type_, _ in FAULT_CASES} == {*PER_REQUEST_TYPES}
    faults_json = json.dumps([{"name": "it", "type": type_, "parameters": parameters}])
    findings = Findings(
        weak_spots=(weak_spot(0),), reach=(ProxyReach("prices", HeaderPropagation.ARRIVES, 9, 9, calls),)
    )
    report = exploration_report(
        findings, EXPLORATION_DOCUMENT.replace("known: [[mail.slow]]", f"faults: {faults_json}")
    )
    assert report.task.exploration is not None
    in_the_search = client(explore("prices", report.task.exploration.candidates[0]).active_parts(NOW))
    (experiment,) = resolve(load_documents(as_yaml([regression_experiment(report, 1).document]), "again.yaml"))
    in_the_experiment = client(
        [FAULTS[fault.type].from_parameters(fault.parameters, 1) for fault in experiment.steps[0].faults]
    )
    assert in_the_search != client([])
    # A single call has no connection of its own that could be reset later.
    if (type_, client) == ("reset_peer", call):
        del in_the_experiment[0], in_the_search[0]
    assert in_the_experiment == in_the_search
