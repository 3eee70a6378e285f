"""The names of a program's steps."""

from raftchaos.probes.catalog.http_requests import SequenceRequest
from raftchaos.scan.history.serializability.baselines import route_of
from raftchaos.scan.workloads.flows.patterns import RequestPattern, StepCounter, common_patterns
from raftchaos.scan.workloads.flows.step_names import name_steps
from tests.support.scan_traces import profile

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
    assert {route_of(profile(name, [])) for name in names[:3]} == {"PUT /REST/2.0/ticket/*"}


def test_a_name_has_no_value() -> None:
    def run(price: str, key: str) -> list[SequenceRequest]:
        path = f"/prices/{price}"
        return [put(path, f'{{"{key}": 1, "user17": 1}}'), put(path, "hunter=="), put(path, "hunter==", FORM)]

    names = names_of(run("1.50", "ann"), run("2.50", "bob"))
    assert names == ["PUT /prices/*", "PUT /prices/* (2)", "PUT /prices/* (3)"]
