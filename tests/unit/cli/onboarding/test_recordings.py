"""Tests of how `raftchaos init` reads curl commands and HAR files, and which of their requests it keeps."""

from __future__ import annotations

import json

import pytest

from raftchaos.cli.onboarding.browser import Page
from raftchaos.cli.onboarding.credentials import Secrets, move_credentials_to_headers
from raftchaos.cli.onboarding.curl import parse_curl
from raftchaos.cli.onboarding.har import parse_har
from raftchaos.cli.onboarding.recorded import FORM_MEDIA_TYPE, RecordedRequest
from raftchaos.cli.onboarding.replay import describe_request
from raftchaos.cli.onboarding.selection import MAX_SELECTED_REQUESTS, select_requests
from raftchaos.common.errors import UsageError

URL = "http://shop:8080/cart"
CHROME_COMMAND = r"""curl 'http://shop:8080/cart?ids\[\]=1' \
  -H 'Content-Type: application/json' \
  -H 'X-Empty;' \
  -b 'a=1; b=2' \
  --data-raw $'{"note":"it\'s \u0021\\n \ud83d\ude00"}' \
  --insecure"""


def test_a_command_from_chrome_is_parsed() -> None:
    headers = {"Content-Type": "application/json", "Cookie": "a=1; b=2"}
    body = '{"note":"it\'s !\\n \U0001f600"}'
    assert parse_curl(CHROME_COMMAND) == [RecordedRequest(f"{URL}?ids[]=1", "POST", headers, body, verify=False)]


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ("--compressed -X PUT -H 'Cookie: a=1'", RecordedRequest(URL, "PUT", {"Cookie": "a=1"})),
        ("-sSXDELETE", RecordedRequest(URL, "DELETE")),
        ("-G -d a=1 --data-urlencode 'b=x y'", RecordedRequest(f"{URL}?a=1&b=x%20y")),
        ("-u a:b", RecordedRequest(URL, headers={"Authorization": "Basic YTpi"})),
        (r"--data-raw $'a=\041\x21'", RecordedRequest(URL, "POST", {"Content-Type": FORM_MEDIA_TYPE}, "a=!!")),
        ('-H "A: $(id) \\"`id`\\""', RecordedRequest(URL, headers={"A": '$(id) "`id`"'})),
    ],
)
def test_the_options_of_curl_are_translated(options: str, expected: RecordedRequest) -> None:
    assert parse_curl(f"curl {URL} {options}") == [expected]


def test_several_commands_are_parsed() -> None:
    assert [request.path for request in parse_curl(f"curl '{URL}' ;\r\ncurl '{URL}/1'\n")] == ["/cart", "/cart/1"]


@pytest.mark.parametrize(
    "text",
    ["", f"curl {URL}; id", f"curl '{URL}", "curl", f"curl {URL} -H", f"curl {URL} -d @file", f"curl {URL} -F a=1"],
)
def test_a_command_that_cannot_be_translated_is_refused(text: str) -> None:
    with pytest.raises(UsageError):
        parse_curl(text)


@pytest.mark.parametrize("data", [b"", b"[]", b'{"log": {}}', b"\xff"])
def test_a_file_that_is_no_archive_is_refused(data: bytes) -> None:
    with pytest.raises(UsageError):
        parse_har(data, "session.har")


def test_the_selection_is_bounded_and_has_each_endpoint_once() -> None:
    paths = ["/orders/1", "/orders/2", *(f"/page-{number}" for number in range(20))]
    selection = select_requests([RecordedRequest(f"http://shop{path}") for path in paths], None, allow_writes=False)
    assert [request.path for request in selection.requests[:2]] == ["/orders/1", "/page-0"]
    assert (len(selection.requests), selection.omitted_excess_count) == (MAX_SELECTED_REQUESTS, 13)


def test_the_api_of_a_single_page_application_is_preferred_to_its_page_and_to_third_parties() -> None:
    urls = ["http://shop:3000/", "http://shop:8080/a", "http://shop:8080/b", *["https://analytics.example/"] * 3]
    selection = select_requests([RecordedRequest(url) for url in urls], None, allow_writes=False)
    assert {request.origin for request in selection.requests} == {"http://shop:8080"}


@pytest.mark.parametrize(
    ("url", "authorization"),
    [("http://a:b@shop/cart?page=1", "Basic YTpi"), ("http://shop/cart?access_token=abc&page=1", "Bearer abc")],
)
def test_credentials_leave_the_url(url: str, authorization: str) -> None:
    expected = RecordedRequest("http://shop/cart?page=1", headers={"Authorization": authorization})
    assert move_credentials_to_headers(RecordedRequest(url)) == expected


def test_headers_that_may_be_credentials_become_secrets() -> None:
    plain = {"Accept": "application/vnd.shop.v3+json", "X-Tenant": "acme", "X-Auth": "Bearer ${token}"}
    credentials = {"X-Api-Key": "a", "Private-Token": "b", "Cookie": "c=1", "X-Shop": "0123456789abcdef0123"}
    secrets = Secrets()
    protected = secrets.protect_headers(plain | credentials)
    assert protected == plain | {name: {"valueFrom": name.lower()} for name in credentials}
    assert sorted(secrets.values.values()) == sorted(credentials.values())


@pytest.mark.parametrize(
    "body",
    [
        json.dumps({"query": 'mutation { login(name: "alice", password: "hunter2") { token } }'}),
        json.dumps({"user": "alice", "password": {"digest": "hunter2"}}),
        "data=%7B%22password%22%3A%22hunter2%22%7D",
    ],
)
def test_a_password_inside_a_value_becomes_a_secret(body: str) -> None:
    secrets = Secrets()
    step = describe_request(RecordedRequest(URL, "POST", {"Content-Type": FORM_MEDIA_TYPE}, body), secrets)
    assert "hunter2" not in json.dumps(step)
    assert "hunter2" in secrets.values["password"]


def test_data_that_curl_only_labels_as_a_form_stays_as_it_is() -> None:
    (query,) = parse_curl(f"curl {URL} -d 'SELECT 1 WHERE a = 2'")
    assert describe_request(query, Secrets())["body"] == "SELECT 1 WHERE a = 2"
    (login,) = parse_curl(f"curl {URL} -d '<password>hunter2</password>'")
    with pytest.raises(UsageError):
        move_credentials_to_headers(login)


def test_a_malformed_redirect_is_not_followed() -> None:
    assert Page(URL, 302, {"Location": "http://[shop/"}, "", 1).redirect_url is None


def test_recorded_requests_that_appear_destructive_are_not_selected() -> None:
    destructive = [
        RecordedRequest(URL, "DELETE"),
        RecordedRequest(f"{URL}?action=clear"),
        RecordedRequest(URL, "POST", body="token=1&_method=DELETE"),
        RecordedRequest(f"{URL}/1", "POST", {"X-HTTP-Method-Override": "DELETE"}),
        RecordedRequest(f"{URL}/graphql", "POST", body='{"query": "mutation { removeItem(id: 1) { id } }"}'),
    ]
    harmless = [RecordedRequest(URL), RecordedRequest(URL, "POST", body="note=drop+at+the+door")]
    selection = select_requests([*destructive, *harmless], None, allow_writes=True)
    assert selection.requests == harmless
    assert selection.omitted_destructive == destructive


@pytest.mark.parametrize(
    ("path", "body"),
    [
        ("/1/cancellation", None),
        ("/revocation", None),
        ("/resetpassword", None),
        ("/cancelorder", None),
        ("/dropindex", None),
        ("/clearlogs", None),
        ("", r'{"query": "\nmutation {\nclearCart }"}'),
        ("", '{"query": "mutation { touch(id: 1) { id } deleteUser(id: 1) { id } }"}'),
        ("", '{"actions": ["delete"]}'),
        ("", '{"delete": {"query": "*"}}'),
        ("", "bulk_action=delete"),
        ("", "action=cart%2Fclear"),
        ("", "user%5B_destroy%5D=1"),
        ("", '--x\r\nContent-Disposition: form-data; name="_method"\r\n\r\nDELETE\r\n--x--'),
        ("", "<methodCall><methodName>deletePost</methodName></methodCall>"),
    ],
)
def test_a_destructive_action_is_recognized_however_it_is_written(path: str, body: str | None) -> None:
    request = RecordedRequest(URL + path, "POST", body=body)
    assert select_requests([request], None, allow_writes=True).omitted_destructive == [request]


@pytest.mark.parametrize(
    "body",
    [
        '{"stop": ["."], "deleted": false, "transaction": "bus stop", "note": "please remove the label"}',
        '{"query": "mutation { addTrip(stop: 1) { stop deletedAt } }"}',
    ],
)
def test_the_data_of_a_request_is_not_taken_for_its_action(body: str) -> None:
    request = RecordedRequest(URL, "POST", body=body)
    assert select_requests([request], None, allow_writes=True).requests == [request]
