"""The names of a program's steps, and what was stored under their former names."""

from __future__ import annotations

import pytest

from raftchaos.experiments.results.scan_report import AcceptedFinding
from raftchaos.probes.spec.http_requests import SequenceRequest
from raftchaos.scan.history.serializability.baselines import route_of
from raftchaos.scan.model.former_names import accepting_entry, with_former_step_names
from raftchaos.scan.model.trials import Trial
from raftchaos.scan.results.replay_id import Replay
from raftchaos.scan.workloads.flows.patterns import RequestPattern, StepCounter, common_patterns
from raftchaos.scan.workloads.flows.step_names import name_steps
from tests.support.scan_traces import RESET, bad, call, interrupted, profile

FORM = {"Content-Type": "application/x-www-form-urlencoded"}
OWNER = "PUT /REST/2.0/ticket/* (1, with Owner)"
CC = "PUT /REST/2.0/ticket/* (2, with Cc)"


def put(path: str, body: str = "", headers: dict[str, str] | None = None) -> SequenceRequest:
    return SequenceRequest(method="PUT", path=path, body=body, headers=headers or {})


def names_of(first_run: list[SequenceRequest], second_run: list[SequenceRequest]) -> list[str]:
    first_patterns = [RequestPattern.of(request) for request in first_run]
    patterns = common_patterns(first_patterns, [RequestPattern.of(request) for request in second_run])
    counter = StepCounter(patterns)
    keys = [counter.count(pattern) for pattern in first_patterns]
    requests = dict(zip(keys, zip(first_run, second_run, strict=True), strict=True))
    return list(name_steps(requests, patterns, ()).values())


def test_a_name_has_the_version_of_the_api_and_the_fields_that_tell_its_step_from_others() -> None:
    def run(ticket: int) -> list[SequenceRequest]:
        path = f"/REST/2.0/ticket/{ticket}"
        return [
            put(path, '{"Queue": 1, "Owner": "ann"}'),
            put(path, "Queue=1&Cc=bob", FORM),
            put(path, '{"Queue": 1}'),
            put(f"/REST/1.0/ticket/{ticket}", '{"Queue": 1}'),
        ]

    names = names_of(run(7), run(8))
    assert names == [OWNER, CC, "PUT /REST/2.0/ticket/* (3)", "PUT /REST/1.0/ticket/* (4)"]
    former_names = [f"PUT /REST/*/ticket/*{number}" for number in ("", " (2)", " (3)", " (4)")]
    assert list(map(with_former_step_names, names)) == former_names
    assert {route_of(profile(name, [])) for name in names[:3]} == {"PUT /REST/2.0/ticket/*"}


def test_a_name_has_no_value() -> None:
    def run(price: str, key: str) -> list[SequenceRequest]:
        path = f"/prices/{price}"
        return [put(path, f'{{"{key}": 1, "user17": 1}}'), put(path, "hunter=="), put(path, "hunter==", FORM)]

    names = names_of(run("1.50", "ann"), run("2.50", "bob"))
    assert names == ["PUT /prices/*", "PUT /prices/* (2)", "PUT /prices/* (3)"]


def trial_of(name: str) -> Trial:
    request = profile(name, [call("postgresql", "UPDATE tickets")])
    return interrupted(request, [call("postgresql", "UPDATE tickets", **RESET)], bad()).trial


@pytest.mark.parametrize(
    ("former_name", "name", "other_name"),
    [("PUT /REST/*/ticket/*", OWNER, CC), ("PUT /REST/*/ticket/* (2)", CC, OWNER)],
)
def test_a_former_entry_accepts_and_replays_only_its_own_step(former_name: str, name: str, other_name: str) -> None:
    entry = AcceptedFinding(f"unsafe_retry:{former_name}:repeated")
    assert accepting_entry(f"unsafe_retry:{name}:repeated", [entry]) is entry
    assert accepting_entry(f"unsafe_retry:{other_name}:repeated", [entry]) is None
    replay = Replay.parse(str(Replay.of("partial_write", trial_of(former_name), former_name)))
    for step, is_selected in ((name, True), (other_name, False)):
        assert replay.selects_site(trial_of(step).site) is is_selected
        assert replay.selects_trial(trial_of(step)) is is_selected
        assert replay.selects_cause(step) is is_selected
