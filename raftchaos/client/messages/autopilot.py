"""The API's requests and responses for the autopilot, and for a peer that asks to rejoin its cluster."""

from typing import Annotated

from msgspec import Meta

from raftchaos.cluster.state.autopilot import ChangeAction, ChangeReason, RejoinOutcome
from raftchaos.common import limits
from raftchaos.common.network.address import parse_address
from raftchaos.common.schema.api_body import END_OF_TEXT, Address, ApiObject, ApiRequestBody, ApiResponse, Name

DirectoryId = Annotated[
    str, Meta(pattern=f"^[0-9a-f]{{32}}{END_OF_TEXT}", description="the id of a data directory: 32 hexadecimal digits")
]


class MemberChangeView(ApiObject, frozen=True):
    """A promotion, demotion, automatic removal or return of a node."""

    node: str
    action: ChangeAction
    reason: ChangeReason
    wall_ms: int


class AutopilotView(ApiResponse, frozen=True):
    """The autopilot's settings, and what has been changed."""

    enabled: bool
    """Whether the leader changes the members by itself."""
    voters: int
    """The wanted number of voters."""
    remove_after_seconds: float
    """The time for which an observer must have been failed before it is removed."""
    changes: tuple[MemberChangeView, ...]
    """The latest changes, oldest first."""


class AutopilotBody(ApiRequestBody, frozen=True):
    """A request to change the autopilot's settings. An omitted field keeps its value."""

    enabled: Annotated[bool | None, Meta(description="true or false")] = None
    voters: Annotated[Annotated[int, Meta(ge=1, le=max(limits.VOTER_COUNTS))] | None, Meta(description="3, 5 or 7")] = (
        None
    )
    remove_after_seconds: Annotated[
        Annotated[float, Meta(ge=limits.MIN_REMOVE_AFTER, le=limits.MAX_REMOVE_AFTER)] | None,
        Meta(description=f"a number of seconds, from {limits.MIN_REMOVE_AFTER:g} to ten years"),
    ] = None


class RejoinBody(ApiRequestBody, frozen=True):
    """The request of a peer that has lost contact with its cluster. Its TLS certificate proves who it is."""

    name: Name
    directory_id: DirectoryId
    raft_address: Address
    api_address: Address

    def __post_init__(self) -> None:
        parse_address(self.raft_address, what="the field 'raftAddress'")
        parse_address(self.api_address, what="the field 'apiAddress'")


class RejoinResponse(ApiResponse, frozen=True):
    """The answer to a `RejoinBody`."""

    outcome: RejoinOutcome
    certificate: str | None = None
    """A new chain in PEM format, if the peer has missed a rotation of the CA. It must then ask again with that."""
