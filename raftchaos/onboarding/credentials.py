"""Separation of credentials from requests, so that the generated documents can be committed.

Each credential is replaced by a reference, `{valueFrom: NAME}`, and stored as a *secret*: a private file of the peer
that sends the requests.
"""

import base64
import itertools
import re
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final
from urllib.parse import parse_qsl, unquote_plus, urlsplit

from raftchaos.common.errors import HostEnvironmentError, UsageError
from raftchaos.common.system.files import write_atomically
from raftchaos.onboarding.http_request import PASSWORD_NAME, HttpRequest, Json, path_of
from raftchaos.probes.catalog.http_requests import PLACEHOLDER, SECRET_KEY
from raftchaos.probes.runtime.secret_files import secret_folder_name

_CREDENTIAL_NAME: Final = re.compile(
    r"auth(?!or(?!iz))|cookie|token|secret|session|signature|credential|jwt|[cx]srf|(api|access|master|private).?key"
    r"|(?<![a-z])key$",
    re.IGNORECASE,
)
_TOKEN_PARAMETER: Final = re.compile(r"((access|api|auth|private)[-_]?)?token|api[-_]?key|jwt", re.IGNORECASE)
"""The names of query parameters that carry an access token."""
_RANDOM_TEXT: Final = re.compile(r"(?!https?:|application/|text/)(?=.*[0-9])(?=.*[A-Za-z])[\w.:+=-][\w.:+/=-]{19,}")
_EMBEDDED_PASSWORD: Final = re.compile(rf"""(?:{PASSWORD_NAME.pattern})\w{{0,20}}["']?\s*[:=]\s*["']""", re.IGNORECASE)
"""The pattern for a password within a text, such as a GraphQL query or JSON in a form field."""
_PATH_PARAMETER: Final = re.compile(r"[?&;]([^?&;=]+)=([^&;]+)")
_SHORT_CREDENTIAL_NAME: Final = re.compile(r"sid|sig|code|.*sessid", re.IGNORECASE)
_URL_PASSWORD: Final = re.compile(r":(?!//)[^\s@]+@")
_SETTING: Final = re.compile(r"([\w.-]+)=\S|(?<!\S)(--?[\w.-]+) +[^\s-]")
"""The pattern for `NAME=VALUE` and `--name VALUE` in a command. It captures the name."""
_HEADER_OR_FIELD: Final = re.compile(r"""([\w-]+)(?:: (?:Bearer |Basic |Token )?+|": ?")[^\s'",}]""")
"""The pattern for `Name: VALUE` and `"name": "VALUE"` in a command. It captures the name."""
_CURL_PASSWORD: Final = re.compile(r"""\bcurl\b.* (-u ?|--user )['"]?[^\s:]+:[^\s'"]""")
_SHELL_VARIABLE: Final = re.compile(r"\"?\$(\w+|\{\w+\})\"?")
_MAX_SECRET_NAME_LENGTH: Final = 50  # A number may be appended, and a secret's name has at most 63 characters.


def looks_random(value: str) -> bool:
    """Return whether a value looks like a generated token: at least 20 characters, with both letters and digits."""
    return _RANDOM_TEXT.fullmatch(value) is not None


def basic_authorization(user_and_password: str) -> str:
    """Return the value of the Authorization header for `USER:PASSWORD` (RFC 7617)."""
    return "Basic " + base64.b64encode(user_and_password.encode()).decode()


def move_credentials_to_headers(request: HttpRequest) -> HttpRequest:
    """Return a request whose URL has no credentials, because a URL cannot refer to a secret.

    A token in the query becomes a bearer token. RFC 6750 requires every server that accepts a token in the query to
    accept it in that form too.

    Raises:
        UsageError: A password is in the query, or in a body whose format cannot refer to a secret.
    """
    parts = urlsplit(request.url)
    if any(PASSWORD_NAME.search(name) for name, _ in parse_qsl(parts.query)):
        raise UsageError(
            f"the query of {parts.path} contains a password, which cannot be kept out of the written files",
            hint="send it in the body of a POST request",
        )
    if request.form is None and request.json is None and PASSWORD_NAME.search(request.body or ""):
        raise UsageError(
            f"the body for {parts.path} seems to contain a password, but is neither JSON nor a URL-encoded form",
            hint="for a login form, use --login URL --user NAME",
        )
    authorization = ""
    kept_parameters = []
    for parameter in parts.query.split("&"):
        name, _, value = parameter.partition("=")
        if value and _TOKEN_PARAMETER.fullmatch(name):
            authorization = f"Bearer {unquote_plus(value)}"
        else:
            kept_parameters.append(parameter)
    url = request.origin + path_of(parts._replace(query="&".join(kept_parameters)).geturl())
    if not authorization:
        return request._replace(url=url)
    return request._replace(url=url, headers={**request.headers, "Authorization": authorization})


def suspicious_parameters(path: str) -> list[str]:
    """Return the parameters in a path and its query that are named like credentials. They cannot be secrets."""
    names = (name for name, _ in _PATH_PARAMETER.findall(path))
    return [name for name in names if _CREDENTIAL_NAME.search(name) or _SHORT_CREDENTIAL_NAME.fullmatch(name)]


def command_has_credential(words: Sequence[str]) -> bool:
    """Return whether a command has a user with a password, or sets something that is named like a credential."""
    text = _SHELL_VARIABLE.sub("", " ".join(words))
    names = [variable or option for variable, option in _SETTING.findall(text)]
    names += _HEADER_OR_FIELD.findall(text)
    return bool(_URL_PASSWORD.search(text) or _CURL_PASSWORD.search(text)) or any(
        PASSWORD_NAME.search(name) or _CREDENTIAL_NAME.search(name) for name in names
    )


class Secrets:
    """The credentials that were taken out of an application's requests."""

    def __init__(self) -> None:
        self.values: dict[str, str] = {}
        """The value of each secret, by its name."""

    def add(self, field_name: str, value: str) -> Json:
        """Record a credential under a name that is derived from its field, and return the reference to it."""
        stem = re.sub(r"[^a-z0-9]+", "-", field_name.lower()).strip("-")[:_MAX_SECRET_NAME_LENGTH] or "secret"
        names = itertools.chain([stem], (f"{stem}-{number}" for number in itertools.count(2)))
        name = next(name for name in names if self.values.get(name, value) == value)
        self.values[name] = value
        return {SECRET_KEY: name}

    def protect_headers(self, headers: Mapping[str, str]) -> Json:
        """Return headers with references in place of the values that may be credentials."""
        return {
            name: self.add(name, value) if looks_random(value) else self.protect_data(value, name)
            for name, value in headers.items()
        }

    def protect_data(self, data: Any, field_name: str = "") -> Any:
        """Return form fields or JSON data with references in place of the values that are named like credentials."""
        is_password = PASSWORD_NAME.search(field_name) is not None
        if isinstance(data, dict) and SECRET_KEY in data:
            return data
        if isinstance(data, dict):
            # Every part of a password is secret, such as the digest in {"password": {"digest": ...}}.
            return {key: self.protect_data(child, field_name if is_password else key) for key, child in data.items()}
        if isinstance(data, list):
            return [self.protect_data(child, field_name) for child in data]
        if not isinstance(data, str) or not data:
            return data
        if is_password or _EMBEDDED_PASSWORD.search(data):
            return self.add("password", data)
        if _CREDENTIAL_NAME.search(field_name) and not PLACEHOLDER.search(data):
            return self.add(field_name, data)
        return data


def write_secrets(secret_dir: Path, url: str, values: Mapping[str, str]) -> Path:
    """Store secrets for requests to the host of `url`, readable only by this user, and return their folder.

    Raises:
        HostEnvironmentError: A file cannot be written.
    """
    folder = secret_dir / secret_folder_name(url)
    try:
        # `mkdir` does not apply its mode to the parents that it creates.
        for private_folder in (secret_dir.parent, secret_dir, folder):
            private_folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    except OSError as error:
        raise HostEnvironmentError(f"cannot create {folder}: {error.strerror}") from error
    write_atomically(secret_dir / ".gitignore", b"*\n")  # The peer's data may be inside the project.
    for name, value in values.items():
        write_atomically(folder / name, value.encode())
    return folder
