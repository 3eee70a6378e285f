"""Tests of which requests appear destructive, and are therefore sent only if the user names them."""

import pytest

from raftchaos.probes.spec.destructive_requests import appears_destructive


def test_the_method_counts_even_if_a_header_names_it() -> None:
    assert not appears_destructive("GET", "/cart", {}, None)
    assert appears_destructive("DELETE", "/cart", {}, None)
    assert appears_destructive("POST", "/cart/1", {"X-HTTP-Method-Override": "DELETE"}, None)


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
        ("?action=clear", None),
        ("", "token=1&_method=DELETE"),
        ("/graphql", '{"query": "mutation { removeItem(id: 1) { id } }"}'),
        ("", "bulk_action=delete"),
        ("", "action=cart%2Fclear"),
        ("", "user%5B_destroy%5D=1"),
        ("", '--x\r\nContent-Disposition: form-data; name="_method"\r\n\r\nDELETE\r\n--x--'),
        ("", "<methodCall><methodName>deletePost</methodName></methodCall>"),
    ],
)
def test_a_destructive_action_is_recognized_however_it_is_written(path: str, body: str | None) -> None:
    assert appears_destructive("POST", "/cart" + path, {}, body)


@pytest.mark.parametrize(
    "body",
    [
        "note=drop+at+the+door",
        '{"stop": ["."], "deleted": false, "transaction": "bus stop", "note": "please remove the label"}',
        '{"query": "mutation { addTrip(stop: 1) { stop deletedAt } }"}',
    ],
)
def test_the_data_of_a_request_is_not_taken_for_its_action(body: str) -> None:
    assert not appears_destructive("POST", "/cart", {}, body)
