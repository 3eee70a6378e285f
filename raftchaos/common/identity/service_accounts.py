"""The credentials of a pod that authenticates to its cluster of peers with its Kubernetes service account.

Kubernetes vouches for both sides. The pod presents a token that the kubelet projects into it and keeps renewing. It
trusts the certificate authorities (CAs) that the peers have published in a ConfigMap, which only the voters may write.
`raftchaos.node.kubernetes.account_review` is the side that checks the token.

The published CAs take the place of a join token's fingerprint. The pod's token is a bearer token, which an impostor
could use, so the pod verifies the server before it sends the token.
"""

from dataclasses import dataclass
from pathlib import Path
from typing import Final

from raftchaos.common.errors import ApiServerFailed, HostEnvironmentError
from raftchaos.common.network.kubernetes import HTTP_NOT_FOUND, Kubernetes, in_cluster_url

AUDIENCE: Final = "raftchaos"
"""The audience of the projected token. The API server accepts no such token, and the peers accept no other."""
NAMESPACE: Final = "raftchaos"
"""The namespace of the voters, of the published CAs, and of the roles that grant access to the peers."""
# The ConfigMap is also the record that a cluster was founded, which keeps a first pod without data from founding
# another. The leader creates it, and not Helm, so that it outlasts `helm uninstall` as the volumes do.
AUTHORITIES_CONFIG_MAP: Final = "raftchaos-authorities"
AUTHORITIES_KEY: Final = "ca.crt"
JOIN_HEADER: Final = "Raftchaos-Service-Account-Token"
"""The header that carries the token of a joining pod. Such a token is good for nothing but that request."""

_TOKEN_FILE: Final = Path("/var/run/secrets/raftchaos.io/token")
_CONFIG_MAP_PATH: Final = f"/api/v1/namespaces/{NAMESPACE}/configmaps/{AUTHORITIES_CONFIG_MAP}"
_SERVER_SIDE_APPLY: Final = "application/apply-patch+yaml"


@dataclass(frozen=True, slots=True)
class PodAccount:
    """The service account of this pod. All methods block."""

    server: Kubernetes
    token_file: Path = _TOKEN_FILE

    @classmethod
    def of_this_pod(cls) -> PodAccount:
        """Return the account of the pod in which this process runs. Raises `UsageError` outside a pod."""
        return cls(Kubernetes(in_cluster_url()))

    def read_token(self) -> str:
        """Return the pod's current token for the peers. Raises `HostEnvironmentError`."""
        try:
            return self.token_file.read_text().strip()
        except OSError as error:
            raise HostEnvironmentError(
                f"{self.token_file} cannot be read: {error.strerror}",
                hint=f"project a service account token with the audience {AUDIENCE} there, as deploy/kubernetes does",
            ) from None

    def read_authorities(self) -> str | None:
        """Return the published CA certificates as PEM, or None if there are none. Raises `ApiServerFailed`."""
        try:
            config_map = self.server.get(_CONFIG_MAP_PATH)
        except ApiServerFailed as error:
            if error.status == HTTP_NOT_FOUND:
                return None
            raise
        authorities: str | None = config_map.get("data", {}).get(AUTHORITIES_KEY)
        return authorities or None

    def publish_authorities(self, authorities: str) -> None:
        """Create or update the ConfigMap with these CA certificates. Raises `ApiServerFailed`.

        This uses server-side apply, because RBAC can limit it to one name even when it creates the resource.
        """
        config_map = {
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "metadata": {"name": AUTHORITIES_CONFIG_MAP, "namespace": NAMESPACE},
            "data": {AUTHORITIES_KEY: authorities},
        }
        self.server.request("PATCH", f"{_CONFIG_MAP_PATH}?force=true", config_map, _SERVER_SIDE_APPLY)
