"""Creates the logins that `raftchaos.common.identity.kubernetes_login` describes, and shares them among commands."""

import base64
import contextlib
import hashlib
import json
import time
from pathlib import Path
from typing import Final

import msgspec

from raftchaos.client.kubernetes.kubectl import Json, Kubectl
from raftchaos.common.errors import HostEnvironmentError
from raftchaos.common.identity.kubernetes_login import (
    LOGIN_SECONDS,
    SIGNER_NAME,
    SIGNING_REQUESTS_PATH,
    new_login_secret,
    signing_request_name,
)
from raftchaos.common.identity.private_files import check_private_file
from raftchaos.common.system.files import write_atomically
lazy from raftchaos.common.identity.certificates import create_csr, new_key

_RENEWAL_SECONDS: Final = LOGIN_SECONDS * 0.75


class UserLogin(msgspec.Struct, frozen=True):
    """A secret that the peers accept as a Kubernetes user."""

    secret: str
    created_at: float
    """In seconds since the Unix epoch."""

    def __repr__(self) -> str:
        return "UserLogin(a secret)"

    @property
    def is_fresh(self) -> bool:
        """Whether the login is far from its expiry."""
        return 0 <= time.time() - self.created_at < _RENEWAL_SECONDS


def login_file(folder: Path, user_info: Json, authorities: str) -> Path:
    """Return the file for the login of a user to the peers that have these certificate authorities.

    The name depends on whom Kubernetes sees, and not on the context, whose plug-in may yield another user each time.
    """
    identity = [authorities, user_info["username"], user_info.get("uid"), sorted(user_info.get("groups") or ())]
    return folder / f"{hashlib.sha256(json.dumps(identity).encode()).hexdigest()}.json"


def read_login(file: Path) -> UserLogin | None:
    """Return the login that an earlier command has stored, or None if it is missing, damaged, exposed or old."""
    try:
        check_private_file(file)
        login = msgspec.json.decode(file.read_bytes(), type=UserLogin)
    except OSError, HostEnvironmentError, msgspec.DecodeError:
        return None
    return login if login.is_fresh else None


def store_login(file: Path, login: UserLogin) -> None:
    """Store a login if that is possible. Otherwise, the next command creates its own."""
    with contextlib.suppress(OSError, HostEnvironmentError):
        file.parent.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        file.parent.mkdir(mode=0o700, exist_ok=True)
        write_atomically(file, msgspec.json.encode(login))


def create_login(kubectl: Kubectl) -> UserLogin:
    """Have the API server record who the user is. Raises the errors of `Kubectl.run`."""
    login = UserLogin(new_login_secret(), time.time())
    signing_request = {
        "apiVersion": "certificates.k8s.io/v1",
        "kind": "CertificateSigningRequest",
        "metadata": {"name": signing_request_name(login.secret)},
        "spec": {
            "signerName": SIGNER_NAME,
            "usages": ["digital signature"],
            # The API server insists on a valid request. Its key is thrown away.
            "request": base64.b64encode(create_csr(new_key(), "raftchaos-login")).decode(),
        },
    }
    kubectl.run("create", f"--raw={SIGNING_REQUESTS_PATH}", "--filename=-", body=signing_request)
    return login
