"""Creation, parsing and verification of API tokens and join tokens.

An API token has the form `rct_ID_SECRET`. The cluster stores only the SHA-256 digest of the 256-bit secret.

A join token has the form `rcj1.FINGERPRINT.SECRET`. Its secret is the seed of an Ed25519 key (RFC 8032). The cluster
stores only the public key, so the stored data does not allow anyone to join.
"""

import base64
import hashlib
import hmac
import json
import re
import secrets
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

lazy from cryptography.exceptions import InvalidSignature
lazy from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey

from raftchaos.common.errors import UsageError
from raftchaos.common.hints import InspectWith
from raftchaos.common.schema.names import is_name

API_PREFIX: Final = "rct"
JOIN_PREFIX: Final = "rcj1"
SECRET_BYTES: Final = 32
_API_TOKEN_PATTERN: Final = re.compile(r"rct_([0-9a-f]{16})_([A-Za-z0-9_-]{43})")
_SIGNATURE_CONTEXT: Final = b"raftchaos join v1\n"
"""The prefix of every signed join request. It keeps a signature from being valid for any other purpose."""


@dataclass(frozen=True, slots=True)
class ApiToken:
    """A new API token. `text` is shown to the user once, and only `id` and `digest` are stored."""

    text: str
    id: str
    digest: bytes

    def __repr__(self) -> str:
        return f"ApiToken({self.id})"


def new_api_token() -> ApiToken:
    """Create an API token with a random 256-bit secret."""
    token_id = secrets.token_hex(8)
    secret = secrets.token_urlsafe(SECRET_BYTES)
    return ApiToken(f"{API_PREFIX}_{token_id}_{secret}", token_id, secret_digest(secret))


def secret_digest(secret: str) -> bytes:
    """Return the digest to store for a secret. Secrets are random, so a slow password hash is unnecessary."""
    return hashlib.sha256(secret.encode()).digest()


def parse_api_token(text: str) -> tuple[str, str] | None:
    """Return the id and the secret of an API token, or None if the text is not an API token."""
    match = _API_TOKEN_PATTERN.fullmatch(text)
    return (match[1], match[2]) if match else None


def token_reference(text: str) -> str:
    """Return a name or id by which the cluster can look up a token.

    `text` is the token's name, its id, or the whole token. A name or id is returned unchanged, and a whole token is
    reduced to its id.

    Raises:
        UsageError: The text is none of these. The error does not quote the text, which may be a secret.
    """
    token_text, _, _ = text.partition("@")  # A token may be followed by @ and the fingerprint of the cluster's CA.
    api_token = parse_api_token(token_text)
    if api_token is not None:
        token_id, _ = api_token
        return token_id
    if text.startswith(f"{JOIN_PREFIX}."):
        return parse_join_token(text).id
    if not is_name(text):
        raise UsageError(
            "expected the name or id of a token (the given text is not shown because it may be a secret)",
            hint=InspectWith("raftchaos token list", "names and ids"),
        )
    return text


def verify_secret(secret: str, digest: bytes) -> bool:
    """Return whether a secret matches a stored digest. The comparison takes constant time."""
    return hmac.compare_digest(secret_digest(secret), digest)


@dataclass(frozen=True, slots=True)
class JoinToken:
    """The credential with which a new peer joins a cluster."""

    fingerprint: str
    """The hexadecimal SHA-256 fingerprint of the cluster's CA certificate."""
    seed: bytes
    """The token's secret, from which the Ed25519 key is derived."""

    def __repr__(self) -> str:
        return f"JoinToken({self.id})"

    @property
    def text(self) -> str:
        """The token in the form that users copy."""
        return f"{JOIN_PREFIX}.{self.fingerprint}.{base64.urlsafe_b64encode(self.seed).decode().rstrip('=')}"

    @property
    def public_key(self) -> bytes:
        """The Ed25519 public key, which the cluster stores."""
        return Ed25519PrivateKey.from_private_bytes(self.seed).public_key().public_bytes_raw()

    @property
    def id(self) -> str:
        """The token's id, as `raftchaos token list` shows it."""
        return join_token_id(self.public_key)

    def sign_request(self, server_certificate: bytes, request: Mapping[str, object]) -> bytes:
        """Sign a join request. The signature is valid only for this request and this server certificate (DER).

        A man in the middle therefore gains nothing: it cannot use the signature with its own certificate or for another
        request, and the signature does not reveal the secret.
        """
        return Ed25519PrivateKey.from_private_bytes(self.seed).sign(_signed_message(server_certificate, request))


def new_join_token(fingerprint: str) -> JoinToken:
    """Create a join token for the cluster whose CA has this fingerprint."""
    return JoinToken(fingerprint, secrets.token_bytes(SECRET_BYTES))


def join_token_id(public_key: bytes) -> str:
    """Return the id of the join token with this public key."""
    return hashlib.sha256(public_key).hexdigest()[:16]


def parse_join_token(text: str) -> JoinToken:
    """Parse a join token. Raises UsageError, which does not quote the text."""
    invalid_token_error = UsageError(
        "invalid join token, expected rcj1.FINGERPRINT.SECRET",
        hint="run `raftchaos token create --join` on a peer's machine to get a token",
    )
    parts = text.strip().split(".")
    if len(parts) != 3:
        raise invalid_token_error
    prefix, fingerprint, encoded_seed = parts
    if prefix != JOIN_PREFIX or not re.fullmatch(r"[0-9a-f]{64}", fingerprint):
        raise invalid_token_error
    padding = "=" * (-len(encoded_seed) % 4)
    try:
        seed = base64.b64decode(encoded_seed + padding, altchars=b"-_", validate=True)
    except ValueError:
        raise invalid_token_error from None
    if len(seed) != SECRET_BYTES:
        raise invalid_token_error
    return JoinToken(fingerprint, seed)


def verify_join_proof(
    public_key: bytes, proof: bytes, server_certificate: bytes, request: Mapping[str, object]
) -> bool:
    """Return whether `proof` is a valid signature from `JoinToken.sign_request`.

    The signature must match the token's public key, the server's certificate (DER) and the request.
    """
    try:
        Ed25519PublicKey.from_public_bytes(public_key).verify(proof, _signed_message(server_certificate, request))
    except InvalidSignature, ValueError:
        return False
    return True


def _signed_message(server_certificate: bytes, request: Mapping[str, object]) -> bytes:
    body = json.dumps(request, sort_keys=True, separators=(",", ":"), ensure_ascii=True).encode()
    return _SIGNATURE_CONTEXT + hashlib.sha256(server_certificate).digest() + hashlib.sha256(body).digest()
