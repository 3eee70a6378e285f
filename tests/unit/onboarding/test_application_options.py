"""Tests of reading the options of `init` back from an Application document."""

from pathlib import Path

import pytest

from raftchaos.common.errors import UsageError
from raftchaos.onboarding.application_options import StoredSecrets, criteria_options, header_options, request_options
from raftchaos.onboarding.credentials import write_secrets
from raftchaos.onboarding.http_request import Json

ORIGIN = "https://shop.example"
SECRET = {"valueFrom": "password"}


@pytest.mark.parametrize(
    ("request_fields", "body"),
    [
        ({"form": {"name": "a b", "pin": SECRET}}, "name=a+b&pin=1%26%222"),
        ({"body": {"id": "${unique}", "pin": SECRET}}, '{"id": "${unique}", "pin": "1&\\"2"}'),
    ],
)
def test_a_request_gets_its_secret_back_in_the_format_of_its_body(
    tmp_path: Path, request_fields: Json, body: str
) -> None:
    steps = [{"path": "/form"}, {"path": "/orders", "method": "POST", **request_fields}]
    (option,) = request_options({"baseUrl": ORIGIN, "requests": [{"sequence": steps}]})
    write_secrets(tmp_path / "secrets", ORIGIN, {"password": '1&"2'})
    assert StoredSecrets(tmp_path / "secrets", ORIGIN).fill_in_request(option) == f"POST {ORIGIN}/orders {body}"
    with pytest.raises(UsageError, match="needs the secret password"):
        StoredSecrets(tmp_path / "secrets", "https://other.example").fill_in_request(option)


def test_only_the_users_own_headers_are_options() -> None:
    headers = {"Content-Type": "application/json", "X-Auth-Token": "${token}", "X-Tenant": "a"}
    spec = {"headers": headers, "requests": [{"headers": {"Authorization": {"valueFrom": "authorization"}}}]}
    assert header_options(spec) == ["X-Tenant: a", "Authorization: <secret:authorization>"]


@pytest.mark.parametrize(
    ("expectations", "expected"),
    [
        ([{"maxLatencyMs": 1100}], {}),
        ([{"maxLatencyMs": 1200}, {"maxLatencyMs": 1300, "status": "3xx"}], {}),
        ([{"maxLatencyMs": 500, "status": 404}] * 2, {"max-latency-ms": "500", "status": "404"}),
    ],
)
def test_criteria_are_those_that_init_would_not_have_chosen(expectations: list[Json], expected: Json) -> None:
    assert criteria_options({"requests": [{"expect": expect} for expect in expectations]}) == expected
