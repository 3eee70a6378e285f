"""Tests of how `raftchaos init` keeps the credentials of requests out of the files that it writes."""

import json

import pytest

from raftchaos.common.errors import UsageError
from raftchaos.onboarding.browser import Page
from raftchaos.onboarding.correlation import describe_request
from raftchaos.onboarding.credentials import Secrets, move_credentials_to_headers
from raftchaos.onboarding.http_request import FORM_MEDIA_TYPE, HttpRequest

URL = "http://shop:8080/cart"


def test_a_token_leaves_the_url() -> None:
    expected = HttpRequest("http://shop/cart?page=1", headers={"Authorization": "Bearer abc"})
    assert move_credentials_to_headers(HttpRequest("http://shop/cart?access_token=abc&page=1")) == expected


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
    step = describe_request(HttpRequest(URL, "POST", {"Content-Type": FORM_MEDIA_TYPE}, body), secrets)
    assert "hunter2" not in json.dumps(step)
    assert "hunter2" in secrets.values["password"]


def test_data_that_is_only_labeled_as_a_form_stays_as_it_is() -> None:
    query = HttpRequest(URL, "POST", {"Content-Type": FORM_MEDIA_TYPE}, "SELECT 1 WHERE a = 2")
    assert describe_request(query, Secrets())["body"] == "SELECT 1 WHERE a = 2"
    login = query._replace(body="<password>hunter2</password>")
    with pytest.raises(UsageError):
        move_credentials_to_headers(login)


def test_a_malformed_redirect_is_not_followed() -> None:
    assert Page(URL, 302, {"Location": "http://[shop/"}, "", 1).redirect_url is None
