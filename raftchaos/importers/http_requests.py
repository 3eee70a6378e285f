"""Translation of other tools' HTTP requests and expected status codes, for use in hooks and probes.

A *hook* is an action before or after the faults, and a *probe* is a repeated check of a service's health.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, Final
from urllib.parse import urlencode

from raftchaos.importers.source_document import SourceNode

_JSON_TYPE: Final = "application/json"
_FORM_TYPE: Final = "application/x-www-form-urlencoded"
_CONTENT_TYPE_HEADERS: Final = ("Content-Type", "content-type")


def translate_http_action(action: SourceNode) -> dict[str, Any]:
    """Translate an HTTP action of mockforge.io into the fields of a hook."""
    url = action.text("url")
    parameters: dict[str, Any] = {"url": url}
    method = action.text("method", default="GET").upper()
    if method != "GET":
        parameters["method"] = method
    headers = {name: str(value) for name, value in action.mapping("headers").items()}
    body = action.take("body")
    if body and method == "GET" and isinstance(body, Mapping):
        parameters["url"] = f"{url}{'&' if '?' in url else '?'}{urlencode(body)}"
    elif body:
        parameters["body"] = body
        if isinstance(body, Mapping) and _JSON_TYPE not in (headers.get(name) for name in _CONTENT_TYPE_HEADERS):
            # The body is a form unless it is declared as JSON.
            parameters["body"] = urlencode(body, doseq=True)
            headers.setdefault("Content-Type", _FORM_TYPE)
    if headers:
        parameters["headers"] = headers
    hook: dict[str, Any] = {"type": "http", "parameters": parameters}
    if seconds := action.seconds("timeout"):
        hook["timeoutSeconds"] = seconds
    return hook


def matching_statuses(is_expected: Callable[[int], object]) -> list[int | str]:
    """Return the HTTP status codes that satisfy a predicate.

    If all codes with the same first digit satisfy it, they are abbreviated to one string, such as `2xx`.
    """
    codes = [code for code in range(100, 600) if is_expected(code)]
    complete_classes = [digit for digit in range(1, 6) if set(range(100 * digit, 100 * digit + 100)) <= set(codes)]
    return [
        *(f"{digit}xx" for digit in complete_classes),
        *(code for code in codes if code // 100 not in complete_classes),
    ]
