"""Responses under a fault are compared with the good responses before it."""

import gzip
import json
from collections.abc import Sequence
from compression import zstd
from functools import reduce

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer
from multidict import CIMultiDict

from raftchaos.common import limits
from raftchaos.common.network.http_client import http_session
from raftchaos.common.records.record import MAX_INT64, pack, unpack
from raftchaos.measurements.probe_failures import (
    CompletenessUnknown,
    ErrorInResponse,
    IncompleteBody,
    MediaTypeChanged,
    RedirectChanged,
    ResponseFailure,
    UnexpectedStatus,
)
from raftchaos.probes.access.interface import ProbeUnavailableError
from raftchaos.probes.catalog.http_requests import BodyExpected, ResponseExpected
from raftchaos.probes.http.response import HttpResponse, decode_response, read_response
from raftchaos.probes.http.response_checks import ResponseChecker
from raftchaos.probes.http.response_shape import shape_of
from raftchaos.probes.results import response_shapes
from raftchaos.probes.results.response_shapes import BodyShape, ResponseBaseline, ResponseShape, TaskBaselines

NO_EXPECTATION = ResponseExpected()
JSON = "application/json"
HTML = "text/html"
ANSWER = "Do not delete the backups"


def page(text: str, media_type: str = "text/plain", status: int = 200) -> HttpResponse:
    return HttpResponse(status, CIMultiDict({"Content-Type": f"{media_type}; charset=utf-8"}), text, True)


def data(document: object) -> HttpResponse:
    return page(json.dumps(document), JSON)


def redirect(location: str, status: int = 303) -> HttpResponse:
    return HttpResponse(status, CIMultiDict(Location=location), "", True)


def events(*blocks: str) -> HttpResponse:
    return page("".join(f"{block}\r\n\r\n" for block in blocks), "text/event-stream")


def lines(*documents: object) -> HttpResponse:
    return page("".join(f"{json.dumps(document)}\n" for document in documents), "application/x-ndjson")


def compare(
    before: Sequence[HttpResponse], during: HttpResponse, expected: ResponseExpected = NO_EXPECTATION
) -> ResponseFailure | None:
    """Collect a baseline, pass it through its stored form to another checker, and check a response there."""
    collector = ResponseChecker()
    for response in [*before] * 3:
        assert collector.check(expected, response, method="POST") is None
    checker = ResponseChecker()
    checker.baseline = unpack(pack(collector.take_new_shapes()), ResponseBaseline)
    failure = checker.check(expected, during, method="POST")
    assert not checker.take_new_shapes()
    return failure


def html(title: str, body: str = "") -> HttpResponse:
    return page(f"<html><title>{title}</title><body>{body}</body></html>", HTML)


PASSWORD_FIELD = "<INPUT name=secret type='password'>"
WORD = 'data: {"text": "a"}'
START = "event: message_start\ndata: {}"
DELTA = "event: content_block_delta\ndata: {}"
STOP = "event: message_stop\ndata: {}"
CHANGES = {
    "login": (page("drafts"), redirect("/login?next=/a", 302), UnexpectedStatus(302, ("2xx",), "/login", ("200",))),
    "401": (page("drafts"), page("no", status=401), UnexpectedStatus(401, ("2xx",), baseline=("200",))),
    "form shown again": (redirect("/orders"), page("form"), UnexpectedStatus(200, ("3xx",), baseline=("303",))),
    "form to login": (redirect("/orders"), redirect("/login", 302), RedirectChanged(302, "/login", ("/orders",))),
    "id to word": (redirect("/17"), redirect("/login"), RedirectChanged(303, "/login", ("/{id}",))),
    "id to page": (redirect("/a/7"), redirect("/a/failed"), RedirectChanged(303, "/a/failed", ("/a/{id}",))),
    "other host": (redirect("/"), redirect("https://id.example/"), RedirectChanged(303, "id.example/", ("/",))),
    "error parameter": (redirect("/orders"), redirect("/orders?error=db"), ErrorInResponse(303, "?error")),
    "error page": (data([]), page("<html></html>", HTML), MediaTypeChanged(HTML, (JSON,))),
    "empty": (page("drafts"), page("\n"), IncompleteBody("empty")),
    "no content": (data([]), page("", status=204), IncompleteBody("empty")),
    "half JSON": (data([1, 2]), page("[1,", JSON), IncompleteBody("invalidJson")),
    "half page": (page("<html>a</html>", HTML), page("<html>", HTML), IncompleteBody("missingEnd", "</html>")),
    "half answer": (page(ANSWER), page("Do not delete"), IncompleteBody("prefix")),
    "half long answer": (page(ANSWER * 99), page(ANSWER * 50), IncompleteBody("prefix")),
    "no sentinel": (events(WORD, "data: [DONE]"), events(WORD), IncompleteBody("missingEnd", "[DONE]")),
    "no final event": (
        events(START, DELTA, STOP),
        events(START, DELTA),
        IncompleteBody("missingEnd", "event: message_stop"),
    ),
    "no final line": (
        lines({"done": False}, {"done": True}),
        lines({"done": False}),
        IncompleteBody("missingEnd", '"done":true'),
    ),
    "error event": (events(DELTA, STOP), events(DELTA, "event: error"), ErrorInResponse(200, "event: error")),
    "errors": (data({"data": 1}), data({"data": None, "errors": ["db"]}), ErrorInResponse(200, '"errors"')),
    "not ok": (data({"ok": True}), data({"ok": False}), ErrorInResponse(200, '"ok": false')),
}


@pytest.mark.parametrize(("before", "during", "failure"), CHANGES.values(), ids=CHANGES)
def test_a_changed_shape_is_a_failure(before: HttpResponse, during: HttpResponse, failure: ResponseFailure) -> None:
    assert compare([before], before) is None
    assert compare([before], during) == failure


DISGUISED_ERRORS = {
    "title": (html("Shop"), html("Database Error")),
    "heading": (html("Shop", "<h1>Cart</h1>"), html("Shop", '<h1 class="big">Something went wrong</h1>')),
    "heading without a media type": (page("<h1>Tea</h1>", ""), page("<h1>Error</h1>", "")),
    "login page": (html("Shop"), html("Shop", PASSWORD_FIELD)),
    "error page with the usual login box": (html("Shop", PASSWORD_FIELD), html("Error", PASSWORD_FIELD)),
    "text": (page("17 orders"), page("ERROR: could not connect")),
    "code": (data({"code": 0, "msg": "ok", "data": [1]}), data({"code": 50001, "msg": "busy", "data": None})),
    "error code": (data({"errcode": 0, "errmsg": "ok"}), data({"errcode": -1, "errmsg": "busy"})),
    "capitals": (data({"Success": True}), data({"Success": False})),
    "health": (data({"status": "UP"}), data({"status": "DOWN"})),
    "only a message": (data({"items": []}), data({"message": "Internal server error"})),
    "beside a usual sign": (data({"ok": True, "errors": 3}), data({"ok": False, "errors": 3})),
}


@pytest.mark.parametrize(("before", "during"), DISGUISED_ERRORS.values(), ids=DISGUISED_ERRORS)
def test_an_error_with_the_usual_status_and_type_is_a_failure(before: HttpResponse, during: HttpResponse) -> None:
    assert isinstance(compare([before], during), ErrorInResponse)
    assert compare([before, during], during) is None
    assert compare([before], during, ResponseExpected(body=BodyExpected(matches="."))) is None


HARMLESS = {
    "same class": ([data({})], data({})._replace(status=202)),
    "other id": ([redirect("/orders/17?token=a")], redirect("/orders/xKfjeUa/?token=b", 302)),
    "id without digits": ([redirect("/orders/a7k2p0")], redirect("/orders/qhzkwe")),
    "other replica": ([redirect("http://10.0.0.1:80/orders")], redirect("http://10.0.0.2:80/orders")),
    "other slug": ([redirect(f"/posts/{word}") for word in ("ant", "bee", "cat", "dog")], redirect("/posts/eel")),
    "note about a fallback": ([html("Shop")], html("Shop", "<h1>Shop</h1><p>Error: no recommendations</p>")),
    "login box as usual": ([html("Shop", PASSWORD_FIELD)], html("Cart", PASSWORD_FIELD)),
    "page about errors": ([html("Error tracker")], html("Error tracker: no entries")),
    "fallback with a message": ([data({"items": [1]})], data({"items": [], "message": "database error"})),
    "queued": ([data({"id": 1})], data({"message": "queued"})),
    "code that is data": ([data({"code": 212})], data({"code": 503})),
    "second shape": ([data([]), redirect("/orders")], redirect("/orders")),
    "fallback": ([page(ANSWER)], page("Please ask again")),
    "fallback at the end": ([page(ANSWER * 9 + "similar: ant, bee, cat")], page(ANSWER * 9 + "similar: none")),
    "shorter JSON list": ([data(["ant", "bee", "cat"])], data([])),
    "shorter text list": ([page("first line\nsecond line\n")], page("first line\n")),
    "shorter JSON lines": ([lines({"done": True}, {"done": True})], lines({"done": False})),
    "shorter page": ([page("<html>ant, bee</html>", HTML)], page("<html>ant</html>", HTML)),
    "text that varied": ([page(ANSWER), page("Do not delete it")], page("Do not delete")),
    "sometimes empty": ([page(ANSWER), page("")], page("")),
    "shorter stream": ([events(START, DELTA, DELTA, STOP)], events(START, STOP, ": ping")),
    "stream without an end": ([events(DELTA, DELTA)], events(DELTA)),
    "no errors": ([data({"data": 1})], data({"data": 2, "errors": [], "error": None})),
    "errors as usual": ([data({"errors": 3})], data({"errors": 4})),
    "too large to read": ([data([1])], page("[1,", JSON)._replace(is_complete=False)),
}


@pytest.mark.parametrize(("before", "during"), HARMLESS.values(), ids=HARMLESS)
def test_other_content_is_not_a_failure(before: list[HttpResponse], during: HttpResponse) -> None:
    assert compare(before, during) is None


def test_an_expectation_overrides_only_its_own_aspect() -> None:
    status = ResponseExpected(status=[200, 204, "3xx", 503])
    assert compare([data([])], page("busy", status=503), status) is None
    assert compare([data([])], page("", status=204), status) is None
    assert compare([data([])], page("oops"), status) == MediaTypeChanged("text/plain", (JSON,))
    assert isinstance(compare([redirect("/orders")], redirect("/login", 302), status), RedirectChanged)

    location = ResponseExpected(headers={"location": ["/*"]})
    assert compare([redirect("/orders")], redirect("/queue"), location) is None

    media_type = ResponseExpected(headers={"Content-Type": ["*"]})
    assert compare([data([])], page("cached"), media_type) is None
    assert compare([data([])], page("[", JSON), media_type) == IncompleteBody("invalidJson")

    body = ResponseExpected(body=BodyExpected(contains="items"))
    assert compare([data({"items": []})], data({"items": [], "errors": ["no prices"]}), body) is None
    assert compare([data({"items": []})], page('{"items": [', JSON), body) == IncompleteBody("invalidJson")


@pytest.mark.parametrize(
    ("method", "response", "is_good"),
    [
        ("POST", redirect("/orders/17"), True),
        ("POST", redirect("/admin/auth/user/", 302), True),
        ("POST", redirect("/users/sign_in", 302), False),
        ("POST", redirect("https://shop.example/orders", 308), False),
        ("GET", redirect("/start", 302), False),
        ("GET", page("no", status=404), False),
    ],
)
def test_only_a_form_may_redirect_before_the_fault(method: str, response: HttpResponse, is_good: bool) -> None:
    checker = ResponseChecker()
    assert (checker.check(NO_EXPECTATION, response, method=method) is None) is is_good
    assert bool(checker.take_new_shapes()) is is_good


def test_a_redirect_that_first_appears_under_a_fault_confirms_nothing() -> None:
    assert compare([], redirect("/orders")) == UnexpectedStatus(303, ("2xx",), "/orders")


@pytest.mark.parametrize("target", ["/login", "/users/sign_in", "/error"])
def test_a_wildcard_matches_no_login_page_or_error_page(target: str) -> None:
    pastes = [redirect(f"/{word}") for word in ("ant", "bee", "cat", "dog")]
    assert compare(pastes, redirect("/eel")) is None
    assert compare(pastes, redirect(target)) == RedirectChanged(303, target, ("/*",))


@pytest.mark.parametrize(
    ("length", "failure"),
    [(0, IncompleteBody("empty")), (60, IncompleteBody("invalidJson")), (-4, IncompleteBody("unfinishedCompression"))],
)
async def test_a_compressed_body_that_ends_early_is_a_failure(length: int, failure: IncompleteBody) -> None:
    numbers = list(range(100))
    body = gzip.compress(json.dumps(numbers).encode())[:length]

    async def respond(_request: web.BaseRequest) -> web.Response:
        return web.Response(body=body, content_type=JSON, headers={"Content-Encoding": "gzip"})

    async with (
        RawTestServer(respond) as server,
        http_session(auto_decompress=False) as session,
        session.get(server.make_url("/")) as response,
    ):
        assert compare([data(numbers)], await read_response(response)) == failure


def test_a_body_in_zstd_is_decoded_up_to_the_limit() -> None:
    def decode(body: bytes, is_complete: bool = True) -> tuple[str, bool, bool]:
        response = decode_response(200, CIMultiDict({"Content-Encoding": "zstd"}), body, is_complete)
        return response.text, response.is_complete, response.is_compression_unfinished

    frames = zstd.compress(b"one ") + zstd.compress(b"two", options={zstd.CompressionParameter.checksum_flag: True})
    longest = "x" * limits.MAX_PROBE_BODY_BYTES
    assert decode(frames) == ("one two", True, False)
    assert decode(frames, is_complete=False) == ("one two", False, False)
    assert decode(frames[:-1]) == ("one two", True, True)
    assert decode(zstd.compress(longest.encode())) == (longest, True, False)
    assert decode(zstd.compress(longest.encode() + b"x")) == (longest, False, False)
    assert decode(b"not compressed") == ("not compressed", True, False)


def test_a_shape_holds_no_secrets() -> None:
    responses = [
        redirect("https://alice:hunter@shop.example/reset/hunter2;sid=hunter?code=hunter#hunter"),
        page("the key is hunter"),
        data({"hunter": "hunter"}),
        events(WORD, "data: hunter"),
    ]
    assert b"hunter" not in pack([shape_of(response) for response in responses])


def test_a_good_body_is_measured_unless_the_user_says_what_it_holds() -> None:
    checker = ResponseChecker()

    def size_of(response: HttpResponse, expected: ResponseExpected = NO_EXPECTATION) -> int | None:
        checker.check(expected, response, method="POST")
        return checker.take_body_size()

    assert size_of(data([1, 2])) == 6
    assert checker.take_body_size() is None
    assert size_of(redirect("/orders")) is None
    assert size_of(data([1, 2]), ResponseExpected(body=BodyExpected(matches="1"))) is None
    checker.baseline = (shape_of(data([1, 2])),)
    assert size_of(data([])) == 2
    assert size_of(data({"error": "no database"})) is None


def test_a_shape_stays_small() -> None:
    varied = [redirect("/" + "/".join([letter * 15] * 9), 302) for letter in "abcdefgh"]
    varied += [page(ANSWER * 999, f"text/{'x' * 99}"), *(page("", f"a{n}/b", 200 + n) for n in range(99))]
    merged = reduce(ResponseShape.merged_with, map(shape_of, varied))
    assert unpack(pack(merged), ResponseShape) == merged

    label = "x" * response_shapes.MAX_LABEL_LENGTH
    labels = (label,) * response_shapes.MAX_VARIANTS
    body = BodyShape(labels, True, True, label, MAX_INT64, "0" * response_shapes.MAX_FINGERPRINT_LENGTH)
    largest = (ResponseShape(merged.statuses, labels, body, MAX_INT64, MAX_INT64),)
    assert (
        len(pack(TaskBaselines((largest, *[()] * limits.MAX_PROBES), ((),) * limits.MAX_LOADS)))
        <= response_shapes.MAX_SHAPE_BYTES
    )


@pytest.mark.parametrize("before", [[data({"answer": ANSWER})], [page("One answer."), page("Another answer.")]])
def test_a_body_that_must_be_complete_does_not_pass_without_evidence(before: list[HttpResponse]) -> None:
    with pytest.raises(ProbeUnavailableError) as caught:
        compare(before, before[0], ResponseExpected(body=BodyExpected(complete=True)))
    assert caught.value.failure == CompletenessUnknown()
    assert compare(before, before[0], ResponseExpected(body=BodyExpected(matches="answer"))) is None


def test_a_constant_text_or_a_final_event_shows_whether_a_body_is_complete() -> None:
    expected = ResponseExpected(body=BodyExpected(complete=True))
    assert compare([page(ANSWER)], page("Please ask again"), expected) is None
    assert compare([page(ANSWER)], page("Do not delete"), expected) == IncompleteBody("prefix")
    assert compare([events(START, DELTA, STOP)], events(START, STOP), expected) is None
