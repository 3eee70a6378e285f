"""The API's requests and responses for tokens and certificates.

The classes that hold a secret override `__repr__` to omit it.
"""

from typing import Annotated, Literal

from msgspec import Meta

from raftchaos.cluster.state.problems import WorkKind
from raftchaos.common import limits
from raftchaos.common.schema.api_body import ApiObject, ApiRequestBody, ApiResponse, CertificateRequestPem, Flag, Name

_LifetimeSeconds = Annotated[
    Annotated[float, Meta(gt=0, le=limits.MAX_TOKEN_LIFETIME)] | None,
    Meta(description=f"a number of seconds, at most {limits.MAX_TOKEN_LIFETIME:.15g}"),
]
Role = Literal["viewer", "operator", "admin"]
_Role = Annotated[Role, Meta(description="one of viewer, operator, admin")]


class LinkBody(ApiRequestBody, frozen=True):
    """A request to sign in to `raftchaos console` with a sign-in link."""

    link: Annotated[str, Meta(max_length=limits.MAX_CALLER_LENGTH, description="the secret from a sign-in link")]

    def __repr__(self) -> str:
        return "LinkBody()"


class ConsoleLogin(ApiObject, frozen=True):
    """The result of signing in to `raftchaos console` with a link."""

    secret: str
    """The credential that the page sends with later requests, in the same way as a token."""

    def __repr__(self) -> str:
        return "ConsoleLogin()"


class SessionView(ApiResponse, frozen=True):
    """The identity of the caller."""

    name: str
    role: str
    node: str
    """The name of the responding peer."""
    cluster: str
    """The ID of the cluster."""
    expires_ms: int
    """The time at which the caller's token expires, or 0 if the caller has no token."""
    namespace: str | None = None
    """The Kubernetes namespace to which the caller's requests are limited. The field is omitted if there is none."""


class TokenBody(ApiRequestBody, frozen=True):
    """A request to issue an API token."""

    name: Name
    role: _Role
    ttl_seconds: _LifetimeSeconds = None
    """The lifetime of the token, or null for the default."""
    replaces: Name | None = None
    """The ID of a token that is revoked when the new one is first used."""


class CertificateBody(ApiRequestBody, frozen=True):
    """A request to issue a client certificate."""

    name: Name
    role: _Role
    csr: CertificateRequestPem
    """A certificate signing request."""
    ttl_seconds: _LifetimeSeconds = None
    """The lifetime of the certificate, or null for the default."""


class JoinTokenBody(ApiRequestBody, frozen=True):
    """A request to issue a token with which peers can join the cluster."""

    ttl_seconds: _LifetimeSeconds = None
    """The lifetime of the token, or null for the default."""
    single_use: Flag = False
    """Whether only one peer can use the token."""


class IssuedToken(ApiResponse, frozen=True):
    """A newly issued token."""

    id: str
    token: str
    """The secret token itself. The cluster does not store it."""
    expires_ms: int

    def __repr__(self) -> str:
        return f"IssuedToken({self.id})"


class IssuedCertificate(ApiResponse, frozen=True):
    """A newly issued certificate."""

    certificate: str
    """The certificate followed by its CA's certificate, in PEM format."""
    authorities: str
    """The certificates of the CAs to trust, in PEM format."""


class RevokedToken(ApiResponse, frozen=True):
    """The confirmation that a token was revoked."""

    revoked: str
    """The ID of the token."""


class OwnedWorkView(ApiObject, frozen=True):
    """A suite, a schedule or an objective that was last saved or resumed with a token."""

    kind: WorkKind
    name: str


class TokenView(ApiObject, frozen=True):
    """An API token, without its secret."""

    id: str
    name: str
    role: str
    created_ms: int
    expires_ms: int
    expired: bool
    """Whether the token has expired."""
    created_by: str
    owns: tuple[OwnedWorkView, ...] = ()
    """The work that continues after the token has expired, and that its revocation suspends."""


class JoinTokenView(ApiObject, frozen=True):
    """A join token, without its secret."""

    id: str
    single_use: bool
    """Whether only one peer can use the token."""
    created_ms: int
    expires_ms: int
    expired: bool
    """Whether the token has expired."""
    used_by: str
    """The peer that joined with this token, if the token is single-use."""
    created_by: str


class Tokens(ApiResponse, frozen=True):
    """All tokens that have not been revoked."""

    tokens: tuple[TokenView, ...]
    join_tokens: tuple[JoinTokenView, ...]


class AuthorityView(ApiObject, frozen=True):
    """A trusted certificate authority (CA)."""

    fingerprint: str
    certificate: str
    """The certificate of the CA, in PEM format."""
    is_signer: bool
    """Whether the cluster signs new certificates with this CA. It never does with one from `--tls-ca`."""


class Authorities(ApiResponse, frozen=True):
    """The trusted certificate authorities (CAs)."""

    authorities: tuple[AuthorityView, ...]
    pending_nodes: dict[str, str]
    """The nodes that have not yet switched to the newest CA, each with a description of what the node still lacks."""


class RotatedAuthority(ApiResponse, frozen=True):
    """The new certificate authority after a rotation."""

    fingerprint: str
