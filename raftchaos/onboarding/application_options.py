"""Reads the options of `raftchaos init` back from the Application document that they have described.

The document is thus the only place of the requests and the headers, and a repeated `init` can add to them. In an
option, `<secret:NAME>` stands for a credential, until `fill_in_request` or `fill_in_header` reads it from its file.
"""

import base64
import contextlib
import json
import re
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final
from urllib.parse import quote_plus, urlencode, urlsplit

from raftchaos.common.errors import UsageError
from raftchaos.common.system.files import read_regular_file
from raftchaos.onboarding.application import latency_limit_ms
from raftchaos.onboarding.http_request import FORM_MEDIA_TYPE, Json
from raftchaos.onboarding.login import COMMON_TOKEN_HEADERS
from raftchaos.probes.catalog.http_requests import PLACEHOLDER, SECRET_KEY, parse_json_body
from raftchaos.probes.runtime.secret_files import MAX_SECRET_LENGTH, secret_folder_name

_SECRET_MARK: Final = re.compile(r"<secret:([a-z0-9][a-z0-9-]*)>")
_IMPLIED_HEADERS: Final = (
    *COMMON_TOKEN_HEADERS,
    ("Content-Type", "application/json"),
    ("Content-Type", FORM_MEDIA_TYPE),
)
"""The headers that `init` adds by itself."""
_BASIC_PREFIX: Final = "Basic "


def request_options(spec: Json) -> list[str]:
    """Return the values of `--url` for an application's requests."""
    options = []
    for step in _last_steps(spec):
        words = [step.get("method", "GET"), spec["baseUrl"].rstrip("/") + step.get("path", "/")]
        if step.get("form") is not None:
            words.append(urlencode(_with_marks(step["form"]), safe="<>:${}"))
        elif step.get("body") is not None:
            body = _with_marks(step["body"])
            words.append(body if isinstance(body, str) else json.dumps(body))
        options.append(" ".join(words))
    return options


def header_options(spec: Json) -> list[str]:
    """Return the values of `--header` for an application's headers, including a token that was in a URL's query."""
    headers = dict(spec.get("headers") or {})
    for step in _last_steps(spec):
        if "Authorization" in (step.get("headers") or {}):
            headers.setdefault("Authorization", step["headers"]["Authorization"])
    return [f"{name}: {value}" for name, value in _with_marks(headers).items() if (name, value) not in _IMPLIED_HEADERS]


def login_options(spec: Json) -> dict[str, str]:
    """Return the values of `--login` and `--user` for an application's login form, or nothing if it has none."""
    step = (spec.get("login") or [{}])[-1]
    user = None
    for value in (step.get("form") or {}).values():
        if isinstance(value, dict):  # The password follows the user's name.
            page = urlsplit(str((step.get("headers") or {}).get("Referer", ""))).path or step.get("path", "/")
            return {} if user is None else {"login": page, "user": user}
        if value and not PLACEHOLDER.search(str(value)):
            user = str(value)
    return {}


def criteria_options(spec: Json) -> dict[str, Any]:
    """Return the values of `--status` and `--max-latency-ms` that all of an application's requests suggest.

    A measured limit looks like a given one, so this is only for a document whose options were not recorded.
    """
    expectations = [request.get("expect") or {} for request in spec.get("requests", ())]
    options = {}
    # Without the options, `init` expects a redirect of a form, and gives a fast request the lowest limit.
    for option, field, usual in (("status", "status", "3xx"), ("max-latency-ms", "maxLatencyMs", latency_limit_ms(1))):
        values = {str(expectation.get(field, usual)) for expectation in expectations}
        if len(values) == 1 and values.isdisjoint([str(usual), "None"]):
            options[option] = values.pop()
    return options


def _last_steps(spec: Json) -> list[Json]:
    """Return each request without the steps that fetch its CSRF token."""
    return [(request.get("sequence") or [request])[-1] for request in spec.get("requests", ())]


def _with_marks(data: Any) -> Any:
    if isinstance(data, dict):
        if SECRET_KEY in data:
            return f"<secret:{data[SECRET_KEY]}>"
        return {key: _with_marks(value) for key, value in data.items()}
    return list(map(_with_marks, data)) if isinstance(data, list) else data


class StoredSecrets:
    """The credentials that an earlier `init` has stored for one origin. Those of other origins are never read."""

    def __init__(self, secret_dir: Path | None, origin: str) -> None:
        self._folder = None if secret_dir is None else secret_dir / secret_folder_name(origin)
        self._origin = origin

    def fill_in_request(self, option: str) -> str:
        """Return a value of `--url` with its credentials. Raises `UsageError` if one is missing."""
        body = "".join(option.split(maxsplit=2)[2:])
        if _SECRET_MARK.fullmatch(body):
            return self._fill_in(option, "url", str)
        if parse_json_body(body) is None:
            return self._fill_in(option, "url", quote_plus)
        return self._fill_in(option, "url", lambda secret: json.dumps(secret)[1:-1])

    def fill_in_header(self, option: str) -> str:
        """Return a value of `--header` with its credential. Raises `UsageError` if that is missing."""
        return self._fill_in(option, "header", str)

    def password(self, spec: Json) -> str | None:
        """Return the password of an application's login form or Basic authentication, if this machine has it."""
        step = (spec.get("login") or [{}])[-1]
        for value in (step.get("form") or {}).values():
            if isinstance(value, dict) and str(value.get(SECRET_KEY)).startswith("password"):
                return self._read(_with_marks(value))
        authorization = self._read(str(_with_marks((spec.get("headers") or {}).get("Authorization")))) or ""
        if authorization.startswith(_BASIC_PREFIX):
            with contextlib.suppress(ValueError):
                return base64.b64decode(authorization.removeprefix(_BASIC_PREFIX)).decode().partition(":")[2]
        return None

    def _fill_in(self, text: str, option: str, escape: Callable[[str], str]) -> str:
        def secret_of(mark: re.Match[str]) -> str:
            secret = self._read(mark[0])
            if secret is None:
                raise UsageError(
                    f"an earlier --{option} needs the secret {mark[1]}, which is not stored here for {self._origin}",
                    hint=f"give that --{option} again, or add --forget {option}",
                )
            return escape(secret)

        return _SECRET_MARK.sub(secret_of, text)

    def _read(self, mark: str) -> str | None:
        if self._folder is not None and (match := _SECRET_MARK.fullmatch(mark)):
            with contextlib.suppress(OSError, UnicodeDecodeError):
                return read_regular_file(self._folder / match[1], MAX_SECRET_LENGTH).decode().rstrip("\r\n")
        return None
