"""Encodes a draft as an HTTP request: its path, query and headers, and its body as JSON, a form or text."""

import json
import re
from collections.abc import Mapping
from typing import Any, Final
from urllib.parse import quote

from raftchaos.probes.catalog.http_requests import SequenceRequest
from raftchaos.scan.inputs.declared_requests import FORM_MEDIA_TYPE
from raftchaos.scan.inputs.openapi import values
from raftchaos.scan.inputs.openapi.document import PATH_VARIABLE, Document, Json, Operation, as_list, as_mapping
from raftchaos.scan.inputs.openapi.drafts import MULTIPART_MEDIA_TYPE, Draft, Reference, map_leaves
from raftchaos.scan.inputs.openapi.values import File, Generated

_BOUNDARY: Final = "raftchaos-boundary"


def to_request(
    document: Document, operation: Operation, path_values: Mapping[str, Any], draft: Draft
) -> SequenceRequest:
    """Return the request for a draft whose `Reference` and `Generated` values have been replaced by placeholders."""
    assert not any(isinstance(leaf, Reference | Generated) for leaf in draft.leaves()), "all values are filled in"
    path = PATH_VARIABLE.sub(lambda variable: _encode(_as_text(path_values[variable[1]])), operation.path)
    query = []
    for name, value in draft.fields["query"].items():
        parameter = operation.parameters["query", name]
        is_exploded = parameter.get("explode", not document.is_swagger) or parameter.get("collectionFormat") == "multi"
        query += _pairs({name: value}) if is_exploded else [(name, _as_text(value))]
    path += f"?{_encode_pairs(query)}" if query else ""
    headers = {name: _as_text(value) for name, value in draft.fields["header"].items()}
    body = None
    if draft.media_type is not None:
        has_file = any(isinstance(leaf, File) for leaf in draft.leaves())
        headers["Content-Type"], body = _serialize(draft.fields["body"][""], draft.media_type, has_file=has_file)
    return SequenceRequest(path=path, method=operation.method, headers=dict(headers), body=body)


def _serialize(body: Any, media_type: str, *, has_file: bool) -> tuple[str, str]:
    """Return the Content-Type and the text of a body."""
    if isinstance(body, dict) and (has_file or media_type == MULTIPART_MEDIA_TYPE):
        parts = []
        for name, value in body.items():
            for element in value if isinstance(value, list) else [value]:
                head = f'--{_BOUNDARY}\r\nContent-Disposition: form-data; name="{_encode(name)}"'
                if isinstance(element, File):
                    head += f'; filename="{values.UNIQUE}-{element.name}"\r\nContent-Type: {element.media_type}'
                parts.append(f"{head}\r\n\r\n{_as_text(element)}\r\n")
        return f"{MULTIPART_MEDIA_TYPE}; boundary={_BOUNDARY}", f"{''.join(parts)}--{_BOUNDARY}--\r\n"
    if media_type == FORM_MEDIA_TYPE:
        return media_type, _encode_pairs(_pairs(as_mapping(body)))
    return media_type, _as_json(body) if "json" in media_type else _as_text(body)


def _pairs(fields: Json) -> list[tuple[str, str]]:
    """Return the fields of a form or a query, with one for each element of an array and each member of an object."""
    pairs = []
    for name, value in fields.items():
        members = (
            value.items() if isinstance(value, dict) else [(name, element) for element in as_list(value) or [value]]
        )
        pairs += [(key, _as_text(member)) for key, member in members]
    return pairs


def _encode_pairs(pairs: list[tuple[str, str]]) -> str:
    return "&".join(f"{_encode(name)}={_encode(value)}" for name, value in pairs)


def _as_json(value: Any) -> str:
    return json.dumps(map_leaves(value, lambda leaf: leaf.content if isinstance(leaf, File) else leaf), default=str)


def _as_text(value: Any) -> str:
    """Return a value as it is written in a URL, a header or a form."""
    if isinstance(value, list):
        return ",".join(map(_as_text, value))
    if isinstance(value, File):
        return value.content
    return value if isinstance(value, str) else _as_json(value)


def _encode(text: str) -> str:
    """Percent-encode a part of a URL, except for its placeholders."""
    return re.sub(r"%24%7B(\w+)%7D", r"${\1}", quote(text, safe=""))
