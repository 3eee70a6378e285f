"""The logins that the security schemes of an OpenAPI document describe, against a real HTTP server."""

import asyncio
import base64
import secrets
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from raftchaos.scan.inputs.openapi.document import OperationOptions
from raftchaos.scan.inputs.openapi.security import Credentials
from raftchaos.scan.inputs.plan import ScanNotStarted
from raftchaos.scan.model.cases import Gap
from tests.support.services.documented_api import TEXT, Call, DocumentedApi, Generation, Json, body_of

ANN = Credentials(user="ann@example.org", password="correct horse")
BEARER = {"type": "http", "scheme": "bearer"}
OPEN_PATHS = ("/", "/login", "/users/signup")


def oauth(flow: str, url: str = "/login") -> Json:
    return {"type": "oauth2", "flows": {flow: {"tokenUrl": url, "scopes": {}}}}


def basic(user: str, password: str) -> str:
    return "Basic " + base64.b64encode(f"{user}:{password}".encode()).decode()


class Accounts:
    """The users of an API with a collection of notes, and their tokens."""

    def __init__(self, folder: Path, scheme: Json) -> None:
        self.passwords = {ANN.user: ANN.password}
        self.users_by_token: dict[str, str] = {}
        self.token_fields: Json = {}
        self.api = DocumentedApi(folder)
        self.api.document |= {"components": {"securitySchemes": {"login": scheme}}, "security": [{"login": []}]}
        self.api.add_collection("/notes")
        self.api.add("POST /login", self._log_in, security=[], **body_of({"username": TEXT, "password": TEXT}))
        self.demand(lambda call: self.user_of(call) is not None)

    def demand(self, is_authorized: Callable[[Call], bool]) -> None:
        self.api.authorize = lambda call: None if call.request.path in OPEN_PATHS or is_authorized(call) else 401

    def user_of(self, call: Call) -> str | None:
        return self.users_by_token.get(call.request.headers.get("Authorization", "").removeprefix("Bearer "))

    def _log_in(self, call: Call) -> tuple[int, Any]:
        user = call.body.get("username")
        is_client = call.request.headers.get("Authorization") == basic("robot", "s3cret")
        if not (is_client or (user in self.passwords and call.body.get("password") == self.passwords[user])):
            return 401, {}
        token = secrets.token_hex()
        self.users_by_token[token] = user or "robot"
        return 200, {"access_token": token, **self.token_fields}


@pytest.mark.parametrize(
    ("scheme", "credentials"),
    [
        (oauth("password"), ANN),
        (oauth("password", "https://production.example/login"), ANN),
        (oauth("clientCredentials"), Credentials(client_id="robot", client_secret="s3cret")),
        (BEARER, ANN),
    ],
)
async def test_credentials_are_exchanged_for_a_token(tmp_path: Path, scheme: Json, credentials: Credentials) -> None:
    accounts = Accounts(tmp_path, scheme)
    accounts.api.document["servers"] = [{"url": "https://production.example"}]
    assert (await accounts.api.generate(credentials=credentials)).left_out == {"POST /login": Gap.OWN_ACCOUNT}
    assert len(accounts.users_by_token) == 1


@pytest.mark.parametrize(
    ("scheme", "part", "name", "value"),
    [
        (BEARER, "headers", "Authorization", "Bearer k3y"),
        ({"type": "apiKey", "in": "header", "name": "X-Key"}, "headers", "X-Key", "k3y"),
        ({"type": "apiKey", "in": "header", "name": "Authorization"}, "headers", "Authorization", "Token k3y"),
        ({"type": "apiKey", "in": "query", "name": "key"}, "query", "key", "k3y"),
        ({"type": "apiKey", "in": "cookie", "name": "session"}, "cookies", "session", "k3y"),
        ({"type": "http", "scheme": "basic"}, "headers", "Authorization", basic("ann@example.org", "correct horse")),
    ],
)
async def test_a_secret_goes_where_the_scheme_says(
    tmp_path: Path, scheme: Json, part: str, name: str, value: str
) -> None:
    accounts = Accounts(tmp_path, scheme)
    accounts.demand(lambda call: getattr(call.request, part).get(name) == value)
    credentials = ANN if value.startswith("Basic") else Credentials(token="k3y")
    assert "DELETE /notes/{note_id}" in (await accounts.api.generate(credentials=credentials)).scanned


async def test_a_prefix_that_gets_status_400_is_not_taken_for_the_right_one(tmp_path: Path) -> None:
    accounts = Accounts(tmp_path, {"type": "apiKey", "in": "header", "name": "Authorization"})
    statuses = {None: 401, "Token k3y": None}
    accounts.api.authorize = lambda call: statuses.get(call.request.headers.get("Authorization"), 400)
    assert "POST /notes" in (await accounts.api.generate(credentials=Credentials(token="k3y"))).scanned


@pytest.mark.parametrize("is_restarted", [False, True])
async def test_a_token_that_no_longer_works_is_renewed_once(tmp_path: Path, is_restarted: bool) -> None:
    accounts = Accounts(tmp_path, oauth("password"))

    async def expire_token(generation: Generation) -> None:
        request = generation.requests[0]
        accounts.users_by_token.clear()
        if is_restarted:
            request.session.expire()
        else:
            assert (await request.warm_up(30)).status == 401
        for _ in range(3):
            await request.prepare()
            assert (await request.warm_up(30)).is_good

    await accounts.api.generate(credentials=ANN, then=expire_token)
    assert len(accounts.api.bodies_of("POST /login")) == 2


async def test_a_token_is_renewed_before_its_stated_lifetime_ends(tmp_path: Path) -> None:
    accounts = Accounts(tmp_path, oauth("password"))
    accounts.token_fields = {"expires_in": 1}

    async def prepare_until_renewed(generation: Generation) -> None:
        token_count = len(accounts.users_by_token)
        async with asyncio.timeout(30):
            while len(accounts.users_by_token) == token_count:
                await generation.requests[0].prepare()
                await asyncio.sleep(0.05)

    await accounts.api.generate(credentials=ANN, then=prepare_until_renewed)


async def test_a_read_at_the_address_of_the_login_gets_the_token(tmp_path: Path) -> None:
    accounts = Accounts(tmp_path, BEARER)
    accounts.api.add("GET /login", lambda call: (200 if accounts.user_of(call) else 401, {}))
    assert "GET /login" in (await accounts.api.generate(credentials=ANN)).scanned


async def test_a_token_in_a_refusal_is_masked(tmp_path: Path) -> None:
    accounts = Accounts(tmp_path, oauth("password"))
    accounts.api.add("GET /tenant", lambda call: (400, {"detail": f"none for {call.request.headers['Authorization']}"}))
    sentences = " ".join((await accounts.api.generate(credentials=ANN)).sentences)
    assert "none for" in sentences
    assert not any(token in sentences for token in accounts.users_by_token)


async def test_a_wrong_password_is_reported_without_the_password(tmp_path: Path) -> None:
    accounts = Accounts(tmp_path, oauth("password"))
    with pytest.raises(ScanNotStarted, match=r"POST \S+/login got 401") as raised:
        await accounts.api.generate(credentials=Credentials(user=ANN.user, password="hunter2"))
    assert "hunter2" not in f"{raised.value.message} {raised.value.hint}"
    assert len(accounts.api.bodies_of("POST /login")) <= 3, "more attempts might lock the account"


@pytest.mark.parametrize("scheme", [BEARER, {"type": "http", "scheme": "basic"}], ids=["bearer", "basic"])
async def test_a_login_without_declared_fields_is_blamed_and_not_the_password(tmp_path: Path, scheme: Json) -> None:
    accounts = Accounts(tmp_path, scheme)
    del accounts.api.document["paths"]["/login"]["post"]["requestBody"]
    with pytest.raises(ScanNotStarted, match="POST /login declares no fields") as raised:
        await accounts.api.generate(credentials=ANN)
    assert ("so Basic was tried" in raised.value.message) is (scheme != BEARER)
    assert "describe its body" in str(raised.value.hint)


async def test_a_password_is_not_sent_to_another_machine(tmp_path: Path) -> None:
    accounts = Accounts(tmp_path, oauth("password", "https://login.example/token"))
    del accounts.api.document["paths"]["/login"]
    with pytest.raises(ScanNotStarted, match=r"https://login\.example, which is not on this machine"):
        await accounts.api.generate(credentials=ANN)


@pytest.mark.parametrize(
    ("scheme", "advice"),
    [
        (oauth("password"), "add --user NAME"),
        (oauth("clientCredentials"), "RAFTCHAOS_LOGIN_CLIENT_SECRET"),
        ({"type": "apiKey", "in": "header", "name": "X-Key"}, "RAFTCHAOS_LOGIN_TOKEN"),
    ],
)
async def test_without_credentials_the_scan_says_which_it_needs(tmp_path: Path, scheme: Json, advice: str) -> None:
    generation = await Accounts(tmp_path, scheme).api.generate()
    assert generation.left_out["GET /notes"] is Gap.NEEDS_LOGIN
    assert advice in (generation.login_advice or "")


async def test_an_operation_for_another_role_needs_no_further_login(tmp_path: Path) -> None:
    accounts = Accounts(tmp_path, oauth("password"))
    accounts.api.add("GET /admin/statistics", lambda _: (403, {}))
    generation = await accounts.api.generate(credentials=ANN)
    assert generation.left_out["GET /admin/statistics"] is Gap.FORBIDDEN
    assert generation.login_advice is None
    assert len(accounts.users_by_token) == 1


@pytest.mark.parametrize("has_sign_up", [True, False])
async def test_only_a_new_account_is_changed(tmp_path: Path, has_sign_up: bool) -> None:
    accounts = Accounts(tmp_path, oauth("password"))
    api = accounts.api
    changed_users = []

    def sign_up(call: Call) -> tuple[int, Any]:
        accounts.passwords[call.body["email"]] = call.body["password"]
        return 201, {"email": call.body["email"]}

    def change(call: Call) -> tuple[int, Any]:
        changed_users.append(accounts.user_of(call))
        return 200, {}

    api.add("GET /users/me", lambda call: (200, {"email": accounts.user_of(call)}))
    api.add("PATCH /users/me", change, **body_of({}, {"full_name": TEXT}))
    api.add("DELETE /users/me", change)
    api.add("PUT /users/me/theme/{name}", change, parameters=[{"in": "path", "name": "name", "enum": ["dark"]}])
    if has_sign_up:
        api.add("POST /users/signup", sign_up, security=[], **body_of({"email": TEXT, "password": TEXT}))
    generation = await api.generate(credentials=ANN)
    assert ANN.user not in changed_users
    assert ({"PATCH /users/me", "DELETE /users/me"} <= generation.scanned) == has_sign_up
    if has_sign_up:
        assert ["POST /users/signup", "(POST /login)", "(GET /users/me)"] in generation.flows
        generation = await api.generate(credentials=ANN, operations=OperationOptions(included=("DELETE /users/me",)))
        set_up = ["(POST /users/signup)", "(POST /login)", "(POST /notes)"]
        assert generation.flows == [[*set_up, "DELETE /users/me", "(DELETE /notes/{note_id})"]]
