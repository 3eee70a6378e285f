"""Lists the ways in which a user's credentials may log in, according to the security schemes of a document.

A document is often vague here. It may declare a bearer token without saying which operation issues it, or an API key
whose prefix is only in prose. So there are several candidates, and the service's responses decide among them.
"""

import base64
import contextlib
import json
import re
import time
from collections.abc import Iterator
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Any, Final, NamedTuple
from urllib.parse import urljoin

from raftchaos.probes.catalog.base import is_url
from raftchaos.probes.catalog.http_requests import SequenceRequest, split_origin
from raftchaos.scan.inputs.openapi.document import (
    Document,
    Json,
    Operation,
    UnusableDefinitionError,
    as_list,
    as_mapping,
)
from raftchaos.scan.inputs.openapi.drafts import body_description
from raftchaos.scan.inputs.openapi.nouns import words_of

PASSWORD_VARIABLE: Final = "RAFTCHAOS_LOGIN_PASSWORD"
TOKEN_VARIABLE: Final = "RAFTCHAOS_LOGIN_TOKEN"
CLIENT_ID_VARIABLE: Final = "RAFTCHAOS_LOGIN_CLIENT_ID"
CLIENT_SECRET_VARIABLE: Final = "RAFTCHAOS_LOGIN_CLIENT_SECRET"
_LOGIN_PATH: Final = re.compile(r"\b(log ?in|sign ?in|tokens?|jwt|sessions?|auth|authenticate|authentication)\b")
_OTHER_THAN_LOGIN: Final = re.compile(r"\b(sign ?up|regist\w+|reset|change|forgot|recover\w*|verify|delete|invit\w+)\b")
_USER_WORDS: Final = frozenset(["username", "user", "login", "email", "identifier", "identity", "name", "account"])
_TOKEN_KEYS: Final = ("accesstoken", "token", "access", "jwt", "authtoken", "sessiontoken", "apikey", "key", "idtoken")
_MAX_TOKEN_DEPTH: Final = 3
_PREFIX_IN_PROSE: Final = re.compile(r"\b(Bearer|Token|JWT|ApiKey|Apikey|Api-Key|Key)\b")


@dataclass(frozen=True)
class Credentials:
    """The name and the secrets with which the user wants the scan to log in."""

    user: str | None = None
    password: str | None = field(default=None, repr=False)
    token: str | None = field(default=None, repr=False)
    """A bearer token or an API key."""
    client_id: str | None = None
    client_secret: str | None = field(default=None, repr=False)

    def __bool__(self) -> bool:
        return bool(self.user or self.token or self.client_id)

    @property
    def secrets(self) -> list[str]:
        """The values that no report may show."""
        return [secret for secret in (self.password, self.token, self.client_secret) if secret]


class SchemeKind(StrEnum):
    """The kinds of security scheme that the scan can satisfy."""

    PASSWORD = "password"
    """The password grant of OAuth 2.0 (RFC 6749, section 4.3)."""
    CLIENT_CREDENTIALS = "clientCredentials"
    BASIC = "basic"
    TOKEN = "token"
    """A bearer token or an API key, which also stands for the grants that need a browser."""


class Placement(NamedTuple):
    """The place of a token in each request."""

    location: str
    """`header`, `query` or `cookie`."""
    name: str
    prefix: str = ""


_BEARER: Final = Placement("header", "Authorization", "Bearer ")


class Scheme(NamedTuple):
    """A security scheme, or one flow of an OAuth scheme."""

    kind: SchemeKind
    placements: tuple[Placement, ...]
    """The places where the service may expect the token, the most likely first."""
    token_url: str = ""
    scopes: tuple[str, ...] = ()


class TokenRequest(NamedTuple):
    """A request that exchanges credentials for a token."""

    url: str
    fields: dict[str, str]
    is_json: bool = False
    authorization: str | None = None
    user_fields: tuple[str, ...] = ()
    password_field: str | None = None
    envelope: str | None = None
    """The member of a JSON body that has the fields, if they are not at its top."""

    def as_step(self, user: str | None = None, password: str | None = None) -> SequenceRequest:
        """Return the request without its origin, optionally for another account."""
        fields = dict(self.fields)
        if user is not None and password is not None and self.password_field is not None:
            fields |= {**dict.fromkeys(self.user_fields, user), self.password_field: password}
        return SequenceRequest(
            path=split_origin(self.url)[1] or "/",
            method="POST",
            headers={"Authorization": self.authorization} if self.authorization else {},
            form=None if self.is_json else dict(fields),
            body=json.dumps({self.envelope: fields} if self.envelope else fields) if self.is_json else None,
        )


class LoginMethod(NamedTuple):
    """A way to get a token, and the places in which the service may expect that."""

    source: str | TokenRequest
    """The token itself, or the request for it."""
    placements: tuple[Placement, ...]


def schemes_of(document: Document) -> list[Scheme]:
    """Return the schemes that a document declares, with those that most operations accept first."""
    content = document.content
    components = document.resolve_or_ignore(content.get("components"))
    declared = document.resolve_or_ignore(components.get("securitySchemes") or content.get("securityDefinitions"))
    requirements = [
        requirement for operation in document.operations for requirement in _requirements(document, operation)
    ]
    schemes = []
    for name in sorted(declared, key=lambda name: -sum(name in requirement for requirement in requirements)):
        scopes = dict.fromkeys(str(scope) for requirement in requirements for scope in as_list(requirement.get(name)))
        schemes += _read_scheme(document.resolve_or_ignore(declared[name]), tuple(scopes))
    return schemes


def _requirements(document: Document, operation: Operation) -> list[Json]:
    return list(map(as_mapping, as_list(operation.definition.get("security", document.content.get("security")))))


def is_protected(document: Document, operation: Operation) -> bool:
    """Return whether the document says that an operation needs a login."""
    requirements = _requirements(document, operation)
    return bool(requirements) and all(requirements)


def _read_scheme(definition: Json, scopes: tuple[str, ...]) -> list[Scheme]:
    scheme_type = str(definition.get("type"))
    http_scheme = str(definition.get("scheme", scheme_type))
    if scheme_type == "apiKey":
        plain = Placement(str(definition.get("in")), str(definition.get("name")))
        words = _PREFIX_IN_PROSE.findall(str(definition.get("description")))
        is_authorization = plain.name.lower() == "authorization"
        prefixes = [*(f"{word} " for word in words), "Bearer ", "Token ", ""] if is_authorization else [""]
        return [Scheme(SchemeKind.TOKEN, tuple(plain._replace(prefix=prefix) for prefix in dict.fromkeys(prefixes)))]
    if http_scheme.lower() == "basic":
        return [Scheme(SchemeKind.BASIC, (_BEARER._replace(prefix="Basic "),))]
    if scheme_type == "http":
        return [Scheme(SchemeKind.TOKEN, (_BEARER._replace(prefix=f"{http_scheme.capitalize()} "),))]
    flows = as_mapping(definition.get("flows")) or {str(definition.get("flow")): definition}
    kinds = {kind.value: kind for kind in SchemeKind} | {"application": SchemeKind.CLIENT_CREDENTIALS}
    return [
        Scheme(kinds.get(str(name), SchemeKind.TOKEN), (_BEARER,), str(as_mapping(flow).get("tokenUrl", "")), scopes)
        for name, flow in flows.items()
    ]


def login_methods(document: Document, origin: str, credentials: Credentials) -> Iterator[LoginMethod]:
    """Yield the ways in which the credentials may work. Basic, which checks a password each time, comes last."""
    declared = schemes_of(document)
    schemes = declared or [Scheme(SchemeKind.TOKEN, (_BEARER,)), *_read_scheme({"type": "basic"}, ())]
    placements = (
        placement for scheme in schemes if scheme.kind is not SchemeKind.BASIC for placement in scheme.placements
    )
    token_placements = tuple(sorted(dict.fromkeys(placements), key=lambda placement: placement.location == "cookie"))
    if credentials.token:
        yield LoginMethod(credentials.token, token_placements or (_BEARER,))
    kinds = {scheme.kind for scheme in schemes}
    for scheme in schemes:
        for url in _token_urls(document, origin, scheme.token_url):
            for request in _grants(url, scheme, credentials, has_password_grant=SchemeKind.PASSWORD in kinds):
                yield LoginMethod(request, scheme.placements)
    if credentials.user and credentials.password:
        if token_placements:
            for request in _login_operations(document, origin, credentials.user, credentials.password):
                yield LoginMethod(request, token_placements)
        for scheme in (declared_scheme for declared_scheme in schemes if declared_scheme.kind is SchemeKind.BASIC):
            yield LoginMethod(_base64(credentials.user, credentials.password), scheme.placements)


def accepts_password(document: Document) -> bool:
    """Return whether a document has any login for a user's name and password."""
    methods = login_methods(document, "http://localhost", Credentials("name", "password"))
    return bool(schemes_of(document)) and any(
        isinstance(method.source, str) or method.source.user_fields for method in methods
    )


def plain_authorization(credentials: Credentials) -> str | None:
    """Return the most common header for some credentials. It serves to download a document that needs a login."""
    if credentials.token:
        return f"Bearer {credentials.token}"
    return (
        f"Basic {_base64(credentials.user, credentials.password)}"
        if credentials.user and credentials.password
        else None
    )


def _token_urls(document: Document, origin: str, url: str) -> list[str]:
    """Return the URLs that a `tokenUrl` may mean. One at any of the document's servers means the scanned service."""
    if "://" in url:
        url_origin, path = split_origin(url)
        is_service = any(split_origin(server)[0] == url_origin for server in filter(is_url, document.server_urls))
        return [origin + path if is_service else url]
    # The URL is relative to the server's URL, but many documents mean the root.
    bases = (f"{origin}{document.base_path}/", f"{origin}/")
    return list(dict.fromkeys(urljoin(base, path) for path in (url, url.lstrip("/")) for base in bases)) if url else []


def _grants(url: str, scheme: Scheme, credentials: Credentials, *, has_password_grant: bool) -> Iterator[TokenRequest]:
    """Yield the requests for an OAuth token. A client's secret is in the form or in a header (RFC 6749, 2.3.1)."""
    client_id = credentials.client_id
    client_secret = credentials.client_secret
    request = TokenRequest(url, {"scope": " ".join(scheme.scopes)} if scheme.scopes else {})
    if scheme.kind is SchemeKind.PASSWORD and credentials.user and credentials.password:
        grant = {"grant_type": "password", "username": credentials.user, "password": credentials.password}
        request = request._replace(user_fields=("username",), password_field="password")
    elif scheme.kind is SchemeKind.CLIENT_CREDENTIALS and not (has_password_grant and credentials.user):
        grant = {"grant_type": "client_credentials"}
        client_id = client_id or credentials.user
        client_secret = client_secret or credentials.password
        if client_id is None:
            return
    else:
        return
    client = {name: value for name, value in {"client_id": client_id, "client_secret": client_secret}.items() if value}
    yield request._replace(fields=request.fields | grant | client)
    if client_id and client_secret:
        yield request._replace(
            fields=request.fields | grant, authorization=f"Basic {_base64(client_id, client_secret)}"
        )


def unusable_logins(document: Document) -> list[Operation]:
    """Return the operations that appear to log a user in, but that declare no fields for a name and a password."""
    operations = filter(_appears_to_log_in, document.operations)
    return [
        each for each in operations if _token_request(document, each, "http://localhost", "name", "password") is None
    ]


def _login_operations(document: Document, origin: str, user: str, password: str) -> Iterator[TokenRequest]:
    """Yield a request for each operation that appears to exchange a name and a password for a token."""
    for operation in filter(_appears_to_log_in, document.operations):
        if (request := _token_request(document, operation, origin, user, password)) is not None:
            yield request


def _appears_to_log_in(operation: Operation) -> bool:
    words = " ".join(words_of(operation.path))
    if operation.method != "POST" or operation.variables or not _LOGIN_PATH.search(words):
        return False
    return not (_OTHER_THAN_LOGIN.search(words) or words.endswith("users"))


def _token_request(
    document: Document, operation: Operation, origin: str, user: str, password: str
) -> TokenRequest | None:
    """Return the request for a login operation, or None unless its body has fields for a name and a password."""
    try:
        media_type, description = body_description(document, operation)
        schema = document.flatten(description.get("schema"))
        envelope = next(iter(schema["properties"])) if len(schema["properties"]) == 1 else None
        schema = schema if envelope is None else document.flatten(schema["properties"][envelope])
    except UnusableDefinitionError:
        return None
    names = list(schema["properties"])
    password_fields = [name for name in names if "password" in "".join(words_of(name))]
    user_fields = [name for name in names if not _USER_WORDS.isdisjoint(words_of(name))]
    user_fields.sort(key=lambda name: ("mail" in name.lower()) != ("@" in user))
    user_fields = [name for name in user_fields if name in schema["required"]] or user_fields[:1]
    if len(password_fields) != 1 or not user_fields:
        return None
    return TokenRequest(
        url=origin + operation.path,
        fields={**dict.fromkeys(user_fields, user), password_fields[0]: password},
        is_json="json" in str(media_type),
        user_fields=tuple(user_fields),
        password_field=password_fields[0],
        envelope=envelope,
    )


def _base64(user: str, password: str) -> str:
    return base64.b64encode(f"{user}:{password}".encode()).decode()


class IssuedToken(NamedTuple):
    """The token in the response to a `TokenRequest`."""

    value: str
    json_path: str | None
    """The place of the token in the body, or None if it is in a cookie or a header."""
    lifetime_seconds: float | None


def find_token(body: str) -> IssuedToken | None:
    """Return the access token in a JSON body, with the lifetime that the body or the token states."""
    try:
        level: list[tuple[str, Any]] = [("$", json.loads(body))]
    except ValueError, RecursionError:
        return None
    if isinstance(text := level[0][1], str):
        return IssuedToken(text, "$", lifetime_of(text))
    for _ in range(_MAX_TOKEN_DEPTH):
        for path, members in ((path, as_mapping(content)) for path, content in level):
            keys = {"".join(words_of(key)): key for key in members}
            for key in filter(None, map(keys.get, _TOKEN_KEYS)):
                if isinstance(token := members[key], str) and token.isprintable() and token:
                    stated = str(members.get(keys.get("expiresin", "")))
                    lifetime = float(stated) if re.fullmatch(r"[1-9][0-9]*(\.[0-9]+)?", stated) else lifetime_of(token)
                    return IssuedToken(token, f"{path}[{json.dumps(key)}]", lifetime)
        level = [
            (f"{path}[{json.dumps(key)}]", member)
            for path, content in level
            for key, member in as_mapping(content).items()
        ]
    return None


def lifetime_of(token: str) -> float | None:
    """Return the seconds until a JSON Web Token expires (RFC 7519), or None for any other token."""
    with contextlib.suppress(ValueError, LookupError, TypeError, RecursionError):
        return float(json.loads(base64.urlsafe_b64decode(token.split(".")[1] + "=="))["exp"]) - time.time()
    return None
