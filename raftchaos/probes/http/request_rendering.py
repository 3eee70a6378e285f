"""Turns a request of a document into the request that is sent, by inserting captured values and secrets.

Captured values come from an untrusted response. Each is encoded for the place where it is inserted, so that it cannot
change the host or add a query parameter, form field or JSON member. Inserted text is never searched for placeholders.
"""

import json
from collections.abc import Callable, Mapping
from typing import Any, Final
from urllib.parse import quote, quote_plus, urlencode, urljoin, urlsplit

from multidict import CIMultiDict

from raftchaos.probes.catalog.base import SecretReference
from raftchaos.probes.catalog.http_requests import (
    PLACEHOLDER,
    SECRET_KEY,
    RequestPlan,
    SequenceRequest,
    parse_json_body,
)
from raftchaos.probes.http.captures import CapturedValue, as_text
from raftchaos.probes.http.service_client import HttpRequest

_FORM_MEDIA_TYPE: Final = "application/x-www-form-urlencoded"
_JSON_MEDIA_TYPE: Final = "application/json"


class RequestRenderer:
    """Renders one request."""

    def __init__(self, plan: RequestPlan, values: Mapping[str, CapturedValue], secrets: Mapping[str, str]) -> None:
        self._plan = plan
        self._values = values
        self._secrets = secrets
        self.used_secrets: set[str] = set()
        """The secrets that the rendered request contains."""

    def render(self, request: SequenceRequest, default_headers: Mapping[str, str], previous_url: str) -> HttpRequest:
        """Return the request to send.

        Args:
            default_headers: The headers that apply unless the document sets them.
            previous_url: The URL against which a captured relative link is resolved.
        """
        document = parse_json_body(request.body)
        headers = CIMultiDict(default_headers)
        if document is not None:
            headers["Content-Type"] = _JSON_MEDIA_TYPE
        for name, value in self._plan.headers.items():
            if not self._awaits_capture(value):
                headers[name] = self._render_value(value)
        if request.form is not None:
            headers["Content-Type"] = _FORM_MEDIA_TYPE
        for name, value in (request.headers or {}).items():
            headers[name] = self._render_value(value)

        body = request.body
        if request.form is not None:
            body = urlencode({name: self._render_value(value) for name, value in request.form.items()})
        elif document is not None:
            rendered_document = self._render_json(document)
            if rendered_document != document:  # Otherwise the text is sent exactly as it was written.
                body = json.dumps(rendered_document)
        elif body is not None:
            body = self._insert_values(body, _encoder_for(headers.get("Content-Type", "")))
        url = self._plan.origin + self._render_path(request.path, previous_url)
        return HttpRequest(request.method, url, headers, body)

    def _awaits_capture(self, value: str | SecretReference) -> bool:
        """Return whether a header needs a value that a later request captures, such as the token during a login."""
        if isinstance(value, SecretReference):
            return False
        missing_names = set(PLACEHOLDER.findall(value)) - self._values.keys()
        return bool(missing_names) and not missing_names.isdisjoint(self._plan.capture_names())

    def _insert_values(self, template: str, encode: Callable[[str], str] = str) -> str:
        return PLACEHOLDER.sub(
            lambda match: encode(as_text(self._values[match[1]])) if match[1] in self._values else match[0], template
        )

    def _whole_value(self, template: str) -> CapturedValue | None:
        """Return the captured value if the template is nothing but its placeholder."""
        match = PLACEHOLDER.fullmatch(template)
        return None if match is None else self._values.get(match[1])

    def _use_secret(self, name: str) -> str:
        self.used_secrets.add(self._secrets[name])
        return self._secrets[name]

    def _render_value(self, value: str | SecretReference) -> str:
        if isinstance(value, SecretReference):
            return self._use_secret(value.value_from)
        return self._insert_values(value)

    def _render_json(self, value: Any) -> Any:
        if isinstance(value, dict) and SECRET_KEY in value:
            return self._use_secret(value[SECRET_KEY])
        if isinstance(value, dict):
            return {self._insert_values(key): self._render_json(member) for key, member in value.items()}
        if isinstance(value, list):
            return [self._render_json(element) for element in value]
        if not isinstance(value, str):
            return value
        whole_value = self._whole_value(value)  # A captured number stays a number.
        return self._insert_values(value) if whole_value is None else whole_value

    def _render_path(self, template: str, previous_url: str) -> str:
        link = self._whole_value(template)
        if link is None:
            return self._insert_values(template, _encode_url_component)
        # Only the path and query of a link are used. Its host is ignored, whichever it is.
        try:
            parts = urlsplit(urljoin(previous_url, as_text(link)))
        except ValueError:
            return "/" + _encode_url_component(as_text(link))
        path = "/" + parts.path.removeprefix("/")
        return f"{path}?{parts.query}" if parts.query else path


def _encode_url_component(text: str) -> str:
    return quote(text, safe="")


def _encoder_for(content_type: str) -> Callable[[str], str]:
    """Return the function that encodes a value for a body that was written as text."""
    if _FORM_MEDIA_TYPE in content_type.lower():
        return quote_plus
    if "json" in content_type.lower():
        return lambda text: json.dumps(text)[1:-1]
    return str
