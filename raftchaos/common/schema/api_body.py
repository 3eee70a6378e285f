"""The base classes of all API requests and responses, and the field types that several requests share."""

from typing import Annotated, Final

from msgspec import UNSET, Meta, Struct, UnsetType

from raftchaos.common import limits
from raftchaos.common.schema.names import NAME_PATTERN, NAME_RULE


class ApiRequestBody(Struct, frozen=True, rename="camel", omit_defaults=True, forbid_unknown_fields=True):
    """The body of a request.

    If a field is invalid, the error message is "found X in the field Y, expected Z", where Z is the field's
    description.
    """


class EmptyBody(ApiRequestBody, frozen=True):
    """The body of a request that has no fields."""


class ApiObject(Struct, frozen=True, rename="camel"):
    """An object that is nested in a response."""


class MissingNode(ApiObject, frozen=True):
    """A node that did not contribute its part of a response."""

    name: str
    reason: str


class ApiResponse(Struct, frozen=True, kw_only=True, rename="camel", omit_defaults=True):
    """The body of a response.

    When a subclass appears as a list item within another response, it omits `index`, `stale` and `staleReason`.
    """

    index: int = 0
    """The Raft index of the state that the response shows."""
    stale: bool | UnsetType = UNSET
    """Whether that state may be older than the cluster's current state. Responses to writes omit this field."""
    stale_reason: str = ""


END_OF_TEXT: Final = r"$(?!\n)"
"""The end of the text in a regular expression. `$` alone would allow a trailing line break."""

Flag = Annotated[bool, Meta(description="true or false")]
Reason = Annotated[
    str,
    Meta(max_length=limits.MAX_REASON_LENGTH, description=f"a string of at most {limits.MAX_REASON_LENGTH} characters"),
]
Name = Annotated[
    str, Meta(max_length=limits.MAX_NAME_LENGTH, pattern=f"^{NAME_PATTERN}{END_OF_TEXT}", description=NAME_RULE)
]
ShortText = Annotated[
    str, Meta(max_length=limits.MAX_NAME_LENGTH, description=f"a string of at most {limits.MAX_NAME_LENGTH} characters")
]
Address = Annotated[str, Meta(max_length=300, description="HOST:PORT")]
CertificateRequestPem = Annotated[
    str,
    Meta(
        max_length=limits.MAX_PEM_LENGTH,
        description=f"a certificate request in PEM format, at most {limits.MAX_PEM_LENGTH} bytes",
    ),
]
