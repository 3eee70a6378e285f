"""graphql: responses to GraphQL operations carry errors, or a field that is null."""

from __future__ import annotations

import re
from typing import Annotated

from msgspec import Meta

from raftchaos import limits
from raftchaos.model.parameters.proxied import ProxyFaultType, RequestFaultParameters
from raftchaos.model.part import Rule
from raftchaos.model.values import Globs
from raftchaos.model.violations import FieldConflict, Violation

_PATH = re.compile(r"[_A-Za-z][_0-9A-Za-z]*(\.[_A-Za-z][_0-9A-Za-z]*)*")
_Path = Annotated[
    str,
    Meta(max_length=limits.MATCH_TEXT),
    Rule(_PATH.fullmatch, "names of fields with dots between them, as user.orders.total"),
]


class GraphqlParameters(RequestFaultParameters):
    """Changes the responses to GraphQL operations (JSON over HTTP). The service has carried the operation out."""

    operation: Annotated[
        Globs | None, "Name of an operation, or a list; * is any characters; absent: all, also those without one."
    ] = None
    null_field: Annotated[
        _Path | None,
        "Path of a field that is null in the response, as user.orders.total (in a list, of each entry); absent: "
        "the response carries an error and no data.",
    ] = None
    message: Annotated[
        str, Meta(max_length=limits.HEADER_VALUE), "Text of the error; default: a line that names raftchaos."
    ] = "raftchaos: this error was injected by an experiment"
    code: Annotated[
        Annotated[str, Meta(max_length=limits.NAME)] | None,
        "extensions.code of the error, e.g. INTERNAL_SERVER_ERROR; absent: none.",
    ] = None

    def validate(self) -> Violation | None:
        both = self.null_field is not None and self.code is not None
        return FieldConflict("nullField or code: a null field comes without an error") if both else None


FAULT = ProxyFaultType(
    type="graphql",
    parameters=GraphqlParameters,
    protocol="http",
    summary="GraphQL operations are answered with errors, or with a field that is null",
    shows="wrong",
    deed="while its operations failed",
    example={"operation": "Checkout"},
)
