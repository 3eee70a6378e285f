"""Tests of the parameters of network faults: which are accepted, and how the others are reported."""

import json
from typing import Any

import pytest

from raftchaos.common.errors import InvalidDocument
from raftchaos.common.records.record import pack, unpack
from raftchaos.common.schema.validator import parse_model_or_raise
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.experiments.validation.loader import load_documents, resolve
from raftchaos.faults.spec.registry import FAULTS

HEAD = "apiVersion: raftchaos.io/v1\nkind: ChaosOrchestration\nmetadata: {name: test}\nspec:\n"
NETWORK_FAULTS = ("partition", "packet_loss", "packet_reject", "network_bandwidth", "network_delay", "dns_failure")


def document(fault: str, parameters: dict[str, Any], safety: str = "{}") -> str:
    step = {"name": "one", "scenario": fault, "parameters": parameters}
    return f"{HEAD}  safety: {safety}\n  steps:\n    - {json.dumps(step)}\n"


def problems_of(fault: str, parameters: dict[str, Any]) -> list[tuple[str, str]]:
    """Return the path and the expectation of each problem."""
    with pytest.raises(InvalidDocument) as caught:
        load_documents(document(fault, parameters), "test.yaml")
    return [
        (str(problem["path"]).removeprefix("spec.steps[0].parameters."), str(problem["expected"]))
        for problem in caught.value.details["problems"]
    ]


@pytest.mark.parametrize(
    ("fault", "parameters", "path", "expected"),
    [
        ("partition", {"hosts": "10.0.0.5/24"}, "hosts", "10.0.0.0/24 for the whole network, or 10.0.0.5"),
        ("partition", {"hosts": ["a.test", "2001:db8::5/64"]}, "hosts[1]", "2001:db8::/64 for the whole"),
        ("partition", {"hosts": "10.0.0"}, "hosts", "an IP address, a network such as"),
        ("partition", {"hosts": "a b"}, "hosts", "a host name"),
        ("partition", {"hosts": "fe80::1%eth0 }\nflush ruleset"}, "hosts", "an IP address, a network such as"),
        ("packet_loss", {"percent": 5, "hosts": "fe80::1%eth0"}, "hosts", "an IP address, a network such as"),
        ("partition", {"hosts": []}, "hosts", "at least one"),
        ("partition", {"ports": 0}, "ports", "a port from 1 to 65535"),
        ("partition", {"ports": [80, "90-80"]}, "ports[1]", "a range such as 8000-8010"),
        ("partition", {"localPorts": "http"}, "localPorts", "a port from 1"),
        ("partition", {"ports": True}, "ports", "a port from 1"),
        ("partition", {"protocol": "icmp", "ports": 80}, "", "no ports when protocol is icmp"),
        ("partition", {"interface": 'eth0"; drop'}, "interface", "the name of a network interface"),
        ("partition", {"interface": "a" * 16}, "interface", "at most 15"),
        ("partition", {"namespace": {"name": "../etc"}}, "namespace.name", "the name of a network namespace"),
        ("partition", {"namespace": {"name": "a", "pid": 1}}, "namespace", "one of name, pid and container"),
        ("partition", {"namespace": {"container": "a", "pid": 1}}, "namespace", "one of name, pid"),
        ("partition", {"namespace": {"pid": 0}}, "namespace.pid", "at least 1"),
        ("partition", {"direction": "up"}, "direction", "incoming"),
        ("packet_loss", {"percent": 150}, "percent", "100"),
        ("packet_loss", {"percent": 0}, "percent", "0"),
        ("dead_connections", {"hosts": "10.0.0.1"}, "", "dependency, externalHost or ports"),
        ("dead_connections", {"ports": 53, "protocol": "udp"}, "", "selects TCP connections"),
        ("frozen_server", {"ports": 5432, "interface": "eth0", "resetOpenConnections": True}, "", "without interface"),
        ("packet_reject", {"rejectWith": "tcpReset", "protocol": "udp"}, "", "an ICMP message"),
        ("network_bandwidth", {"kilobytesPerSecond": -1}, "kilobytesPerSecond", "1"),
        ("network_delay", {"delayMs": -5}, "delayMs", "0"),
        ("network_delay", {"delayMs": 0}, "", "otherwise nothing would happen"),
        ("network_delay", {"delayMs": 0, "corruptPercent": 1, "reorderPercent": 5}, "", "delayMs above 0"),
        ("clock_offset", {"command": ["../sh"]}, "command", "the name of a file in the peer's plug-in folder"),
        ("clock_offset", {"command": ["x"], "offsetSeconds": 0}, "offsetSeconds", "other than 0"),
    ],
)
def test_an_invalid_parameter_is_refused_with_what_was_expected(
    fault: str, parameters: dict[str, Any], path: str, expected: str
) -> None:
    problems = problems_of(fault, parameters)
    assert any(problem_path.startswith(path) and expected in text for problem_path, text in problems), problems


@pytest.mark.parametrize("fault", NETWORK_FAULTS)
def test_unknown_parameters_name_the_nearest(fault: str) -> None:
    with pytest.raises(InvalidDocument) as caught:
        load_documents(document(fault, {"interfaces": "eth0"}), "test.yaml")
    problems = caught.value.details["problems"]
    assert ("unknown-field", "interface") in [(problem["code"], problem["suggestion"]) for problem in problems]


def test_one_value_stands_for_a_list() -> None:
    complete = parse_model_or_raise(FAULTS["partition"].parameters, {"hosts": "a.test", "ports": "80-90"}).to_document()
    assert (complete["hosts"], complete["ports"]) == (["a.test"], ["80-90"])
    assert parse_model_or_raise(FAULTS["partition"].parameters, complete).to_document() == complete


def resolve_partition(parameters: dict[str, Any], safety: str) -> ResolvedOrchestration:
    text = document("partition", parameters, safety)
    (experiment,) = resolve(load_documents(text, "test.yaml"))
    return experiment


def test_a_disabled_safeguard_is_recorded_in_each_step() -> None:
    experiment = resolve_partition({"interface": "eth0"}, "{disableSafeguards: [selfHarm]}")
    (step,) = experiment.steps
    assert step.disabled_safeguards == ("selfHarm",)
    assert unpack(pack(experiment), ResolvedOrchestration) == experiment
    with pytest.raises(InvalidDocument, match="selfHarm"):
        resolve_partition({"ports": 80}, "{disableSafeguards: [everything]}")
