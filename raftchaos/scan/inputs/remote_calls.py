"""Recognizes the requests of JSON-RPC and GraphQL, whose method and path are the same whatever they do.

Only identifiers of the API are taken from a request, never its arguments. Nothing here performs I/O.
"""

import re
from collections.abc import Iterator, Mapping
from typing import Any, Final, NamedTuple
from urllib.parse import parse_qsl

from raftchaos.probes.catalog.http_requests import PLACEHOLDER, SequenceRequest, parse_json_body

_NAME: Final = re.compile(r"[A-Za-z_$][\w$./:-]{0,79}", re.ASCII)
_VALUE_IN_NAME: Final = re.compile(
    r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}|[0-9a-f]{16,}|[0-9]{5,}|(?<=[./:])[0-9]+(?=[./:]|$)", re.IGNORECASE
)
"""An ID or a hash that a client has built into a name, as in `orders.17.pay`."""
_JSON_RPC_1_FIELDS: Final = frozenset({"id", "method", "params", "version"})
_DOCUMENT_ID_FIELDS: Final = ("documentId", "doc_id", "queryId")
_GRAPHQL_FIELDS: Final = frozenset({"query", "operationName", "variables", "extensions", "id", *_DOCUMENT_ID_FIELDS})
_DOCUMENT_ID_LENGTH: Final = 8
"""The number of characters from the end of a persisted query's hash that its name has. They tell it from the others."""
_MULTIPART_OPERATIONS: Final = re.compile(r'; name="operations"\r\n(?:[^\r\n]+\r\n)*\r\n(.*?)\r\n--', re.DOTALL)
"""The part of an upload that has the request (GraphQL multipart request specification)."""
_GRAPHQL_TOKEN: Final = re.compile(r'"""(?:\\"""|.)*?(?:"""|$)|"(?:\\.|[^"\\])*"?|#[^\r\n]*|(\w+|[^\s,])', re.DOTALL)
"""A token of a GraphQL document. Strings and comments match too, but leave the group empty."""
_OPERATION_TYPES: Final = ("query", "mutation", "subscription")
_MAX_NAMED_CALLS: Final = 3


class RemoteCall(NamedTuple):
    """What a request asks of a JSON-RPC or GraphQL API."""

    name: str
    """The method or the operation. For a batch, the distinct ones are sorted and joined by `+`."""
    writes: bool | None
    """Whether it may change data, or None if only the HTTP method can tell."""


def remote_call(request: SequenceRequest) -> RemoteCall | None:
    """Return the call that a request makes, or None if it belongs to neither protocol."""
    if request.method.upper() not in ("GET", "POST"):
        return None
    calls = [_json_rpc_call(message) or _graphql_call(message) for message in _messages(request)]
    names = sorted({call.name for call in calls if call is not None})
    if not names:
        return None
    name = "+".join(names[:_MAX_NAMED_CALLS]) + ("+more" if len(names) > _MAX_NAMED_CALLS else "")
    answers = {None if call is None else call.writes for call in calls}
    return RemoteCall(name, writes=None if None in answers else True in answers)


def _messages(request: SequenceRequest) -> list[Mapping[str, Any]]:
    """Return the fields of each call that a request may contain."""
    query = dict(parse_qsl(request.path.partition("?")[2]))
    body = PLACEHOLDER.sub("0", request.body or "")  # A placeholder for a number has no quotes.
    if upload := _MULTIPART_OPERATIONS.search(body):
        body = upload[1]
    document = parse_json_body(body)
    if isinstance(document, dict):
        return [document]
    if isinstance(document, list):
        return [each if isinstance(each, dict) else {} for each in document]
    headers = {name.lower(): str(value) for name, value in (request.headers or {}).items()}
    if headers.get("content-type", "").startswith("application/graphql"):
        return [{**query, "query": body}]
    return [request.form or (dict(parse_qsl(body)) if body else query)]


def _name_in(message: Mapping[str, Any], field: str) -> str | None:
    """Return the identifier in a field, with `*` for each value, or None if the field has anything else."""
    name = message.get(field)
    return _VALUE_IN_NAME.sub("*", name) if isinstance(name, str) and _NAME.fullmatch(name) else None


def _json_rpc_call(message: Mapping[str, Any]) -> RemoteCall | None:
    """Return the call of version 2.0, or of an earlier one. A field `method` alone may be data, as in a payment."""
    is_json_rpc = "jsonrpc" in message or ("params" in message and message.keys() <= _JSON_RPC_1_FIELDS)
    name = _name_in(message, "method")
    return RemoteCall(name, writes=None) if is_json_rpc and name else None


def _graphql_call(message: Mapping[str, Any]) -> RemoteCall | None:
    """Return the operation that a message selects. A persisted query has the same name with and without its text."""
    name = _name_in(message, "operationName")
    text = message.get("query")
    operations = list(_operations(text)) if isinstance(text, str) else []
    selected = [each for each in operations if each.name == name] or operations
    document_id = _document_id(message)
    if selected:
        # With other fields, this may be a request that stores a query.
        writes = any(each.writes for each in selected) if message.keys() <= _GRAPHQL_FIELDS else None
        return RemoteCall(name or document_id or selected[0].name, writes)
    if name and (document_id or "variables" in message):
        return RemoteCall(name, writes=None)
    return None if document_id is None else RemoteCall(document_id, writes=None)


def _document_id(message: Mapping[str, Any]) -> str | None:
    """Return a name for the document of a persisted query, such as `persisted-1a2b3c4d`, or None."""
    extensions = message.get("extensions")
    match parse_json_body(extensions) if isinstance(extensions, str) else extensions:
        case {"persistedQuery": {"sha256Hash": str(identifier)}}:
            pass
        case _:  # Other APIs have fields with these names too.
            identifiers = (str(message[field]) for field in _DOCUMENT_ID_FIELDS if field in message)
            identifier = next(identifiers, "") if "variables" in message else ""
    name = f"persisted-{identifier[-_DOCUMENT_ID_LENGTH:]}"
    return name if identifier and _NAME.fullmatch(name) else None


def _operations(document: str) -> Iterator[RemoteCall]:
    """Yield the operations of a GraphQL document. An anonymous one is named after its first field, not its alias."""
    tokens = [token for token in _GRAPHQL_TOKEN.findall(document) if token]
    start = 0
    depth = 0
    for index, token in enumerate(tokens):
        if token == "{" and depth == 0:
            kind, *header = tokens[start:index] or ["query"]
            if kind not in (*_OPERATION_TYPES, "fragment"):
                return
            first_words = [word for word in tokens[index + 1 : index + 5] if word != "."]
            field = first_words[2:3] if first_words[1:2] == [":"] else first_words[:1]
            name = next(filter(_is_word, (*header[:1], *field)), None)
            if kind != "fragment" and name is not None:
                yield RemoteCall(_VALUE_IN_NAME.sub("*", name), writes=kind == "mutation")
        if token in ("(", "{"):
            depth += 1
        elif token in (")", "}"):
            depth -= 1
        if token == "}" and depth == 0:
            start = index + 1


def _is_word(token: str) -> bool:
    return token.isidentifier() and _NAME.fullmatch(token) is not None
