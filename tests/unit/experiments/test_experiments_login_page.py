"""Runs the examples of docs/guides/login.md against a shop that rotates its session cookie with every response."""

import re
import secrets
import textwrap
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from raftchaos.measurements.probe_failures import ProbeFailure, UnexpectedStatus
from raftchaos.probes.access.interface import ProbePolicy
from raftchaos.probes.runtime.runner import create_prober
from tests.support.doc_pages import read_page
from tests.support.documents import resolve_experiment

EXPERIMENT, TOKEN_LOGIN, SEQUENCE = re.findall(r"```yaml\n(.*?)```", read_page("guides/login"), re.DOTALL)
CREDENTIALS = {"user": "alice", "password": "the password"}


class Shop:
    """The application that the page describes."""

    def __init__(self, secret_dir: Path) -> None:
        self.secret_dir = secret_dir
        self.address = ""
        self.session = ""
        self.order_statuses: list[int] = []
        """The statuses of the next responses to a user who is logged in. Later ones have 200."""

    def _with_new_session(self, status: int, **headers: str) -> web.Response:
        self.session = secrets.token_hex()
        return web.Response(status=status, headers={"Set-Cookie": f"session={self.session}", **headers})

    async def handle(self, request: web.BaseRequest) -> web.Response:
        match request.method, request.path:
            case "GET", "/login":
                return web.Response(text='<input type="hidden" name="_csrf" value="c5rf">', content_type="text/html")
            case "POST", "/login" if dict(await request.post()) == {"_csrf": "c5rf", **CREDENTIALS}:
                return self._with_new_session(302, Location="/orders")
            case "GET", "/orders" if request.cookies.get("session") == self.session:
                return self._with_new_session(self.order_statuses.pop(0) if self.order_statuses else 200)
            case "POST", "/api/login" if await request.json() == CREDENTIALS:
                return web.json_response({"token": "t0ken"})
            case "GET", "/api/orders" if request.headers.get("Authorization") == "Bearer t0ken":
                return web.json_response([])
            case "POST", "/api/carts":
                return web.json_response({"id": 7}, status=201)
            case "POST", "/api/carts/7/checkout":
                return web.Response(status=303, headers={"Location": "/api/orders/8"})
            case "GET", "/api/orders/8":
                return web.json_response({"state": "paid"})
        return web.Response(status=401)

    async def check_three_times(self, experiment: str) -> list[ProbeFailure | None]:
        """Return the results of three checks of an experiment's probe."""
        (probe,) = resolve_experiment(experiment.replace("127.0.0.1:3000", self.address)).steady_state
        prober = create_prober(probe, ProbePolicy(secret_dir=self.secret_dir))
        try:
            await prober.prepare(30)
            return [await prober.check() for _ in range(3)]
        finally:
            await prober.close()


@pytest.fixture
async def shop(tmp_path: Path) -> AsyncIterator[Shop]:
    shop = Shop(tmp_path)
    async with RawTestServer(shop.handle, host="127.0.0.1") as server:
        shop.address = f"127.0.0.1:{server.port}"
        (tmp_path / shop.address).mkdir()
        (tmp_path / shop.address / "password").write_text("the password\n")
        yield shop


def with_parameters(parameters: str) -> str:
    """Return the page's experiment with other parameters for its probe."""
    start = EXPERIMENT.index("        url:")
    end = EXPERIMENT.index("  steps:")
    return EXPERIMENT[:start] + textwrap.indent(parameters, 8 * " ") + EXPERIMENT[end:]


@pytest.mark.parametrize(
    "experiment",
    [EXPERIMENT, with_parameters(TOKEN_LOGIN), with_parameters(SEQUENCE)],
    ids=["form", "token", "sequence"],
)
async def test_each_example_works(shop: Shop, experiment: str) -> None:
    assert await shop.check_three_times(experiment) == [None] * 3


async def test_a_session_cookie_that_is_replaced_in_a_server_error_stays_valid(shop: Shop) -> None:
    shop.order_statuses = [200, 500]
    assert await shop.check_three_times(EXPERIMENT) == [None, UnexpectedStatus(500, ("2xx",)), None]
