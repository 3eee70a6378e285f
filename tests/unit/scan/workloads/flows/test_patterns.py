"""How the steps of a program are recognized in further runs."""

import pytest

from raftchaos.probes.catalog.http_requests import SequenceRequest
from raftchaos.scan.inputs.declared_requests import looks_like_webhook
from raftchaos.scan.workloads.flows.patterns import RequestPattern, StepCounter, common_patterns, display_name


def run(*lines: str) -> list[RequestPattern]:
    requests = (line.split(" ", 2) for line in lines)
    return [
        RequestPattern.of(SequenceRequest(method=method, path=path, body="".join(body)))
        for method, path, *body in requests
    ]


def names(patterns: list[RequestPattern]) -> list[str]:
    return [display_name(pattern, patterns) for pattern in patterns]


def test_what_differs_between_two_runs_is_a_value() -> None:
    first = run("GET /projects/new", "POST /projects/apple/bills", "POST /projects/apple/members", "GET /bills/7")
    second = run("GET /projects/new", "POST /projects/pear/members", "POST /projects/pear/bills", "GET /bills/8")
    assert names(common_patterns(first, second)) == [
        "GET /projects/new",
        "GET /bills/*",
        "POST /projects/*/members",
        "POST /projects/*/bills",
    ]


def test_a_request_of_only_one_run_is_no_step() -> None:
    patterns = common_patterns(run("POST /users", "GET /cart"), run("GET /cart"))
    assert StepCounter(patterns).count(*run("POST /users")) is None


def test_the_most_specific_pattern_takes_a_request_in_any_order() -> None:
    counter = StepCounter(
        common_patterns(run("GET /shops/apple", "GET /shops/new"), run("GET /shops/pear", "GET /shops/new"))
    )
    keys = [counter.count(request) for request in run("GET /shops/new", "GET /shops/plum", "GET /shops/plum")]
    assert [(str(pattern), number) for pattern, number in keys] == [
        ("GET /shops/new", 1),
        ("GET /shops/*", 1),
        ("GET /shops/*", 2),
    ]


def test_a_query_or_an_operation_tells_requests_to_one_path_apart_without_its_values() -> None:
    requests = run(
        "POST /?_task=login&_token=abc",
        "POST /?_task=settings&_token=abc",
        'POST /graphql {"query": "mutation Pay { pay }"}',
        'POST /graphql {"query": "{ cart }"}',
    )
    assert names(common_patterns(requests, requests)) == [
        "POST /?_task=login",
        "POST /?_task=settings",
        "POST /graphql (Pay)",
        "POST /graphql (cart)",
    ]


def test_calls_of_different_methods_are_never_one_step() -> None:
    poll, pay, ship = run(*(f'POST /rpc {{"jsonrpc": "2.0", "method": "{name}"}}' for name in ("poll", "pay", "ship")))
    patterns = common_patterns([poll, pay], [pay, ship])
    assert names(patterns) == ["POST /rpc (pay)"]
    assert StepCounter(patterns).count(poll) is None


@pytest.mark.parametrize(
    ("method", "path", "header", "expected"),
    [
        ("POST", "/stripe/webhook/", "Accept", True),
        ("POST", "/events", "Stripe-Signature", True),
        ("POST", "/events", "X-GitHub-Delivery", True),
        ("POST", "/events", "Authorization", False),
        ("POST", "/shipnotes?next=/webhook", "Accept", False),
        ("GET", "/webhooks", "Accept", False),
    ],
)
def test_a_webhook_is_known_by_its_path_or_its_headers(method: str, path: str, header: str, expected: bool) -> None:
    assert looks_like_webhook(SequenceRequest(method=method, path=path, headers={header: "x"})) is expected
