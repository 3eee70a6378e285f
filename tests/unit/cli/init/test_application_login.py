"""Tests of `raftchaos init` against a real application behind a login."""

import io
import shlex
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml

from raftchaos.cli.passwords import PASSWORD_VARIABLE
from raftchaos.common.system import portability
from raftchaos.node.config import load_settings
from tests.support.cli import CliResult
from tests.support.services.order_service import API_TOKEN, PASSWORD, USER, OrderService, order_service

Init = Callable[..., CliResult]
UNHEALTHY = "the service is not healthy"


@pytest.fixture
def application() -> Iterator[OrderService]:
    with order_service() as server:
        yield server


@pytest.fixture
def init(raftchaos: Callable[..., CliResult], monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Init:
    """A function that runs `init` in an empty project, with the right password in the environment."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    monkeypatch.setenv(PASSWORD_VARIABLE, PASSWORD)
    # Listing the sockets takes long on a machine that other tests have left with thousands of closed connections.
    monkeypatch.setattr(portability, "tcp_connections", list)
    return lambda *options: raftchaos("init", *options)


def written_application(result: CliResult) -> dict[str, Any]:
    """Return the spec of the written Application, after checking that its probes passed and that it has no secret."""
    assert result.code == 0, result.err
    assert UNHEALTHY not in result.err
    texts = [result.out, result.err, *(file.read_text() for file in Path("chaos").rglob("*.yaml"))]
    for file in secret_files():
        assert file.stat().st_mode & 0o777 == 0o600
        assert not any(file.read_text() in text for text in texts)
    assert not any(credential in text for credential in (PASSWORD, API_TOKEN, "stale") for text in texts)
    spec: dict[str, Any] = yaml.safe_load(Path("chaos/application.yaml").read_text())["spec"]
    return spec


def secret_files() -> list[Path]:
    return list(load_settings(Path("chaos/peer.yaml")).secret_dir.glob("*/*"))


@pytest.mark.parametrize(("path", "is_advised"), [("/orders", True), ("/login", False)])
def test_a_login_is_advised_unless_the_login_page_itself_was_requested(
    init: Init, application: OrderService, path: str, is_advised: bool
) -> None:
    result = init("--url", f"{application.url}{path}")
    assert ("asks for a login" in result.err) == is_advised, result.err


@pytest.mark.parametrize("login_option", [(), ("--login", "/login")])
def test_a_login_form_is_read_and_filled_in(init: Init, application: OrderService, login_option: tuple[str]) -> None:
    spec = written_application(init("--url", f"{application.url}/", "--user", USER, *login_option))
    page, submission = spec["login"]
    assert page["capture"] == {"csrf": {"formField": "_csrf"}}
    assert submission["form"] == {
        "_csrf": "${csrf}",
        "next": "/orders",
        "name": USER,
        "code": {"valueFrom": "password"},
        "action": "login",
    }
    (request,) = spec["requests"]
    assert request["path"] == "/orders", "the redirect is followed to the page that uses the dependencies"
    assert list(request["expect"]) == ["maxLatencyMs"]
    assert request["expect"]["maxLatencyMs"] > 1000


def test_the_suggested_command_logs_in(init: Init, raftchaos: Init, application: OrderService) -> None:
    suggestion = init("--url", f"{application.url}/orders").err.splitlines()[-1]
    assert written_application(raftchaos(*shlex.split(suggestion.replace("NAME", USER))[1:]))["login"]


@pytest.mark.parametrize(("path", "option"), [("/api/orders", "--header"), ("/admin", "--force --user NAME")])
def test_a_401_leads_to_a_suggestion(init: Init, application: OrderService, path: str, option: str) -> None:
    assert option in init("--url", application.url + path).err


def test_a_wrong_password_is_reported_before_anything_is_written(
    init: Init, application: OrderService, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(b"wrong\n")))
    form = init("--url", f"{application.url}/orders", "--user", USER, "--password-stdin")
    assert form.code == 5
    assert not Path("chaos").exists()


def test_a_login_that_does_not_open_a_page_is_reported(init: Init, application: OrderService) -> None:
    result = init("--url", f"{application.url}/api/orders", "--login", "/login", "--user", USER)
    assert (result.code, "/api/orders returned 401" in result.err) == (5, True)


def test_the_token_of_a_login_and_its_header_are_found(init: Init, application: OrderService) -> None:
    spec = written_application(init("--url", f"{application.url}/api/orders", "--login", "/api/login", "--user", USER))
    _, login = spec["login"]
    assert login["capture"] == {"token": {"jsonPath": '$.data["auth-token"]'}}
    assert spec["headers"] == {"Authorization": "Token ${token}"}


def test_several_pages_share_a_header(init: Init, application: OrderService) -> None:
    pages = ("--url", f"{application.url}/api/orders", "--url", "/api/orders?page=2")
    spec = written_application(init(*pages, "--header", f"Authorization: Token {API_TOKEN}", "--status", "200"))
    assert spec["headers"] == {"Authorization": {"valueFrom": "authorization"}}
    assert [request["name"] for request in spec["requests"]] == ["api-orders", "api-orders-2"]
    assert all(request["expect"]["status"] == 200 for request in spec["requests"])


@pytest.mark.parametrize("paths", [["/admin"], ["/status"], ["/health", "/admin"]])
def test_basic_authentication_is_used_where_it_works(init: Init, application: OrderService, paths: list[str]) -> None:
    pages = [f"--url={application.url}{path}" for path in paths]
    spec = written_application(init(*pages, "--user", USER))
    assert spec["headers"] == {"Authorization": {"valueFrom": "authorization"}}


def test_basic_authentication_is_not_guessed_if_it_does_not_work(init: Init, application: OrderService) -> None:
    result = init("--url", f"{application.url}/api/orders", "--user", USER)
    assert (result.code, Path("chaos").exists()) == (2, False)


def test_the_cookie_of_a_browser_becomes_a_secret(init: Init, application: OrderService) -> None:
    application.sessions.add("open-session")
    spec = written_application(init("--url", f"{application.url}/orders", "--header", "Cookie: session=open-session"))
    assert spec["headers"] == {"Cookie": {"valueFrom": "cookie"}}


def test_a_possible_credential_in_a_path_is_pointed_out(init: Init, application: OrderService) -> None:
    notes = init("--url", f"{application.url}/login?page=2&sid=0123").err
    assert "parameter sid" in notes
    assert "parameter page" not in notes


def test_credentials_are_not_sent_to_another_machine_without_tls(init: Init) -> None:
    result = init("--url", "http://shop.invalid/", "--user", USER)
    assert (result.code, Path("chaos").exists()) == (2, False)


def test_a_form_is_sent_with_the_csrf_token_of_the_current_session(init: Init, application: OrderService) -> None:
    spec = written_application(init("--url", f"POST {application.url}/orders _csrf=stale&item=book", "--user", USER))
    _, submission = spec["requests"][0]["sequence"]
    assert submission["form"] == {"_csrf": "${csrf}", "item": "book"}
    assert application.order_count > 0


def test_repeating_init_keeps_the_application(init: Init, raftchaos: Init, application: OrderService) -> None:
    spec = written_application(init("--url", f"{application.url}/orders", "--user", USER))
    assert written_application(raftchaos("init", "--force")) == spec
