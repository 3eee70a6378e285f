"""The base classes of all API requests and responses, and the field types that several requests share."""

from __future__ import annotations

from typing import Annotated, Final

from msgspec import UNSET, Meta, Struct, UnsetType

from raftchaos import limits
from raftchaos.model.names import NAME_LETTERS, NAME_RULE


class Body(Struct, frozen=True, rename="camel", omit_defaults=True, forbid_unknown_fields=True):
    """The body of a request.

    The description of a field completes the error message "found X in the field Y, expected ...".
    """


class Nothing(Body, frozen=True):
    """The body of a request that has no fields."""


class Part(Struct, frozen=True, rename="camel"):
    """An object that is nested in a response."""


class MissingNode(Part, frozen=True):
    """A node that did not contribute its part of a response."""

    name: str
    reason: str


class Answer(Struct, frozen=True, kw_only=True, rename="camel", omit_defaults=True):
    """The body of a response. When such an object is an element of a list, it omits the fields below."""

    index: int = 0
    """The Raft index of the state that the response shows."""
    stale: bool | UnsetType = UNSET
    """Whether that state may be older than the cluster's current state. Responses to writes omit this field."""
    stale_reason: str = ""


END: Final = r"$(?!\n)"
"""The end of the text in a regular expression. `$` alone would allow a trailing line break."""

Flag = Annotated[bool, Meta(description="true or false")]
Reason = Annotated[str, Meta(max_length=limits.REASON, description=f"a text of at most {limits.REASON} characters")]
Name = Annotated[str, Meta(max_length=limits.NAME, pattern=f"^{NAME_LETTERS}{END}", description=NAME_RULE)]
Word = Annotated[str, Meta(max_length=limits.NAME, description=f"a text of at most {limits.NAME} characters")]
Address = Annotated[str, Meta(max_length=300, description="HOST:PORT")]
Request = Annotated[
    str,
    Meta(max_length=limits.AUTHORITY, description=f"a certificate request, PEM, of at most {limits.AUTHORITY} bytes"),
]
