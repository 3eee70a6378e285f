"""The requests that `--url` declares."""

import pytest

from raftchaos.common.errors import UsageError
from raftchaos.probes.catalog.http_requests import SequenceRequest
from raftchaos.scan.inputs.declared_requests import FORM_MEDIA_TYPE, parse_url_options, with_unique_names

ORIGIN = "http://localhost:8000"


def test_a_url_option_has_an_optional_method_and_body() -> None:
    texts = ["localhost:8000/cart?token=x", 'put /orders/1 {"item": "a b"}', "/notes text=hello", "/cart?page=2"]
    requests = with_unique_names(parse_url_options(texts, {"X-Shop": "1"}))
    assert [(request.name, request.writes) for request in requests] == [
        ("GET /cart?token", False),
        ("PUT /orders/1", True),
        ("POST /notes", True),
        ("GET /cart?page=2", False),
    ]
    assert {request.origin for request in requests} == {ORIGIN}
    assert requests[0].steps == (SequenceRequest(path="/cart?token=x", headers={"X-Shop": "1"}),)
    assert requests[1].steps[0].body == '{"item": "a b"}'
    assert requests[2].steps[0].headers == {"X-Shop": "1", "Content-Type": FORM_MEDIA_TYPE}


@pytest.mark.parametrize("text", ["", "/cart", "ftp://shop/x", "http://shop:port/", "http://ada:hunter2@shop/"])
def test_a_malformed_url_option_is_refused_without_quoting_it(text: str) -> None:
    with pytest.raises(UsageError) as raised:
        parse_url_options([text], {})
    assert "hunter2" not in raised.value.message


def test_names_show_what_differs_but_no_secret() -> None:
    names = {
        f"{ORIGIN}/wiki?title=A&action=edit&key=hunter2": "GET /wiki?action=edit",
        "/wiki?title=A&key=hunter3": "GET /wiki",
        "/wiki?title=A&key=hunter4": "GET /wiki (2)",
        '/api {"query": "{ orders { id } }"}': "POST /api (orders)",
        '/api {"query": "mutation Pay($id: ID) { pay(id: $id) }"}': "POST /api (Pay)",
        '/api {"query": "query ($id: ID) { user(id: $id) }"}': "POST /api (user)",
    }
    assert [request.name for request in with_unique_names(parse_url_options(names, {}))] == list(names.values())
