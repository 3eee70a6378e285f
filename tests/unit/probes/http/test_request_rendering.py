"""Tests that values from a response are captured, stored and inserted safely."""

import json
from typing import Any
from urllib.parse import parse_qs

import pytest
from multidict import CIMultiDict
from yarl import URL

from raftchaos.probes.catalog.http_requests import Capture, RequestPlan, SequenceRequest
from raftchaos.probes.http.captures import CapturedValue, capture_value
from raftchaos.probes.http.cookies import CookieStore
from raftchaos.probes.http.redaction import redact_location
from raftchaos.probes.http.request_rendering import RequestRenderer
from raftchaos.probes.http.response import HttpResponse
from raftchaos.probes.http.service_client import HttpRequest

ORIGIN = "http://shop:8080"
AWKWARD = 'a&b=c/d?e#f "g" %41+${value}\\é'


def render(value: CapturedValue, **fields: Any) -> HttpRequest:
    request = SequenceRequest(**{"path": "/", **fields})
    return RequestRenderer(RequestPlan(ORIGIN, {}, (), (request,)), {"value": value}, {}).render(
        request, {}, f"{ORIGIN}/a/b"
    )


def response(text: str = "", **headers: str) -> HttpResponse:
    return HttpResponse(200, CIMultiDict(headers), text, is_complete=True)


def test_a_value_is_encoded_for_its_place() -> None:
    url = URL(render(AWKWARD, path="/carts/${value}?id=${value}").url)
    assert url.parts == ("/", "carts", AWKWARD)
    assert dict(url.query) == {"id": AWKWARD}
    assert parse_qs(render(AWKWARD, form={"id": "${value}"}).body) == {"id": [AWKWARD]}
    assert json.loads(render(AWKWARD, body='{"id": "#${value}"}').body or "") == {"id": f"#{AWKWARD}"}
    form_type = {"Content-Type": "application/x-www-form-urlencoded"}
    assert parse_qs(render(AWKWARD, body="id=${value}", headers=form_type).body) == {"id": [AWKWARD]}


def test_a_captured_number_stays_a_number_in_json() -> None:
    assert json.loads(render(7, body='["${value}", "#${value}"]').body or "") == [7, "#7"]


@pytest.mark.parametrize(
    ("link", "path"),
    [
        ("/orders/7?a=b", "/orders/7?a=b"),
        ("c", "/a/c"),
        ("https://other.example/c", "/c"),
        ("//other.example/c", "/c"),
        ("mailto:@other.example", "/@other.example"),
        ("http://[", "/http%3A%2F%2F%5B"),
    ],
)
def test_a_captured_link_stays_on_the_origin(link: str, path: str) -> None:
    assert render(link, path="${value}").url == ORIGIN + path


@pytest.mark.parametrize("body", ['{"a": "x\\r\\nHost: y"}', '{"a": ""}', '{"a": null}', '{"a": {}}', "{}", '"a"', "<"])
def test_an_unusable_value_is_not_captured(body: str) -> None:
    assert capture_value(Capture(json_path="$.a"), response(body), CookieStore()) is None


@pytest.mark.parametrize(
    ("regex", "expected"),
    [(r'token: "(\w+)"', "a1"), (r"/orders/\d+", "/orders/7"), ("absent", None), ("(x)?token", None)],
)
def test_a_regular_expression_captures_its_first_group_or_its_match(regex: str, expected: str | None) -> None:
    page = response('<script>start({token: "a1", next: "/orders/7"})</script>')
    assert capture_value(Capture(regex=regex), page, CookieStore()) == expected


def test_a_form_field_is_found_in_an_input_or_meta_element() -> None:
    page = "<input name='token2' value='no'><INPUT\nvalue='a&amp;b' name='token'/><meta name=\"csrf\" content=\"c\">"
    values = [capture_value(Capture(form_field=name), response(page), CookieStore()) for name in ("token", "csrf", "x")]
    assert values == ["a&b", "c", None]


def test_cookies_follow_their_path_and_can_be_deleted() -> None:
    cookies = CookieStore()
    cookies.receive(f"{ORIGIN}/admin/login", ['a="1=="; Path=/; Secure', "b=2", "c=3; path=/", "d=4; Path=/", "junk"])
    cookies.receive(ORIGIN, ["c=; Max-Age=0", "d=x; Expires=Thu, 01-Jan-1970 00:00:00 GMT"])
    assert cookies.header_for(f"{ORIGIN}/admin/users") == 'b=2; a="1=="'
    assert cookies.header_for(f"{ORIGIN}/administrator") == 'a="1=="'
    assert capture_value(Capture(cookie="a"), response(), cookies) == "1=="


def test_a_redirect_target_loses_its_captured_values() -> None:
    redacted = redact_location(response(Location="/invite/otter/accept"), ["otter"])
    assert redacted.headers["Location"] == "/invite/***/accept"


def test_a_captured_cookie_is_percent_decoded_but_sent_unchanged() -> None:
    cookies = CookieStore()
    cookies.receive("http://shop/", ["XSRF-TOKEN=a+b%3D"])
    assert cookies.get("XSRF-TOKEN") == "a+b="
    assert cookies.header_for("http://shop/") == "XSRF-TOKEN=a+b%3D"
