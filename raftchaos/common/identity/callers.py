"""The identity of an API caller, which is stored in the Raft log with each command that the caller sends.

A caller is a user, a program or another peer.
"""

from contextvars import ContextVar
from typing import Annotated, Any, Final

from msgspec import Meta

from raftchaos.common import limits
from raftchaos.common.identity.roles import ASSIGNABLE_ROLES, Role
from raftchaos.common.records.record import Record, from_plain

# The authentication methods; see `Caller.auth_method`.
SOCKET: Final = "socket"
CERTIFICATE: Final = "certificate"
INSECURE: Final = "insecure"
TOKEN: Final = "token"
SERVICE_ACCOUNT: Final = "service-account"
KUBERNETES: Final = "kubernetes"
AUTOPILOT: Final = "autopilot"


_Text = Annotated[str, Meta(max_length=limits.MAX_CALLER_LENGTH)]


class Caller(Record, frozen=True):
    """A caller of the API, as authenticated by the peer that received the request."""

    name: _Text
    """The name of the user, token or certificate."""
    role: _Text
    """The caller's role; see `raftchaos.common.identity.roles`."""
    address: _Text
    """The caller's network address, or empty for the local Unix socket."""
    auth_method: _Text
    """The authentication method, which is one of the following:

    - `socket`: the caller used the local Unix socket.
    - `token:ID`: the caller presented the API token with this ID.
    - `certificate:ID`: the caller presented a client certificate, which is registered as the API token with this ID.
    - `certificate`: the caller is a peer, and presented its own certificate.
    - `service-account`: the caller is a pod, and Kubernetes has confirmed its service account.
    - `kubernetes`: the caller logged in with a kubeconfig. The name is that of the Kubernetes user.
    - `insecure`: the caller was not authenticated.
    - `autopilot`: the leader acted by itself. The address is then the leader's name.
    """

    @property
    def token(self) -> str:
        """The token ID in `auth_method`, or an empty string if there is none."""
        method, _, token_id = self.auth_method.partition(":")
        return token_id if method in (TOKEN, CERTIFICATE) else ""

    @property
    def key(self) -> str:
        """A string that distinguishes this caller from the peer's other callers."""
        return f"{self.auth_method} {self.name}"

    def allows(self, required: Role) -> bool:
        """Return whether the caller has at least the required role."""
        return Role(self.role).allows(required)


def parse_forwarded_caller(fields: Any) -> Caller | None:
    """Parse the caller in a request that another peer has forwarded.

    Returns None if the caller is missing, or if this release of raftchaos does not support its fields or its role. Such
    a caller must not enter the Raft log, because every peer would fail to decode the command and would exit.
    """
    try:
        caller = from_plain(fields, Caller)
    except ValueError:
        return None
    return caller if caller.role in ASSIGNABLE_ROLES else None


CALLER: ContextVar[Caller | None] = ContextVar("CALLER", default=None)
"""The caller of the current request, or None if the peer acts on its own.

The API sets it for each request, and code that proposes a command on the caller's behalf reads it.
"""


def caller_queue_class() -> tuple[bool, str]:
    """Return the pair by which the HTTP server's fair queuing classifies the current request.

    The first item says whether the caller has permission to write, and the second is the caller's key.
    """
    caller = CALLER.get()
    return caller is None or caller.allows(Role.OPERATOR), caller_key()


def caller_key() -> str:
    """Return `Caller.key` for the current caller, or an empty string if no caller has been identified."""
    caller = CALLER.get()
    return "" if caller is None else caller.key
