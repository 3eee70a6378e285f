"""The proof with which a Kubernetes user logs in to the peers, whatever kind of credentials the kubeconfig has.

A client certificate cannot be passed on, and a user's token must not be, because its receiver could act as the user.
So the API server vouches for the user instead. It writes the identity of whoever creates a CertificateSigningRequest
into that resource, where nobody can set or change it. The client invents a secret, and creates such a request, named
after the secret's hash. A peer that is shown the secret reads the request of that name. Nothing is ever signed, and
Kubernetes deletes the request after a day.
"""

import hashlib
import secrets
from typing import Final

LOGIN_PREFIX: Final = "rck_"
"""The start of a login's secret, which is sent as a bearer token."""
LOGIN_SECONDS: Final = 3600.0
"""The lifetime of a login. The user's groups are fixed for that long, but their rights are not."""
SIGNER_NAME: Final = "raftchaos.io/login"
SIGNING_REQUESTS_PATH: Final = "/apis/certificates.k8s.io/v1/certificatesigningrequests"
NAMESPACE_HEADER: Final = "Raftchaos-Namespace"
"""The header that limits a request to a namespace. Any caller may send it."""
DEFAULT_NAMESPACE_HEADER: Final = "Raftchaos-Default-Namespace"
"""The header with the namespace of a user's context, which applies if the user lacks rights in the whole cluster."""


def new_login_secret() -> str:
    """Return a random secret for a new login."""
    return LOGIN_PREFIX + secrets.token_urlsafe(32)


def signing_request_name(secret: str) -> str:
    """Return the name of the CertificateSigningRequest of a login. The name does not reveal the secret."""
    return f"raftchaos-login-{hashlib.sha256(secret.encode(errors='replace')).hexdigest()}"
