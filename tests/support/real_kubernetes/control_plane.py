"""The programs, credentials and command lines of the Kubernetes control plane that the tests start."""

import json
import secrets
import shutil
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from raftchaos.common.identity.certificates import create_server_certificate
from raftchaos.common.network.address import format_address
from tests.applications.installation import install_server
from tests.support.real_kubernetes.addresses import IPV4, IpFamily
from tests.support.requirements import MICROMAMBA_COMMAND

OPERATOR_USER: Final = "system:serviceaccount:raftchaos:raftchaos-operator"


def missing_program_requirement() -> str:
    """Return what this machine lacks to install Kubernetes, or "" if it lacks nothing."""
    return "" if shutil.which("micromamba") else f"micromamba. Install it with: {MICROMAMBA_COMMAND}"


def program(name: str) -> str:
    """Return the path of a program such as `kubelet`, `kubectl`, `helm` or `etcd`, and install it on first use."""
    return str(install_server("kubernetes") / name)


@dataclass(frozen=True)
class ControlPlane:
    """The configuration of one etcd and one API server, whose files are in `folder`."""

    folder: Path
    host: str
    """The address on which the API server listens."""
    api_port: int
    etcd_port: int
    etcd_peer_port: int
    families: tuple[IpFamily, ...] = (IPV4,)
    """The IP families of the cluster, the primary one first."""

    @property
    def url(self) -> str:
        """The URL of the API server."""
        return f"https://{format_address(self.host, self.api_port)}"

    @property
    def kubeconfig(self) -> Path:
        """The administrator's kubeconfig file."""
        return self.folder / "kubeconfig.json"

    @property
    def certificate(self) -> Path:
        """The API server's certificate. It is self-signed, so clients also use it as their CA."""
        return self.folder / "server.crt"

    @property
    def key(self) -> Path:
        """The key of `certificate`, which also signs the tokens of service accounts."""
        return self.folder / "server.key"

    @property
    def audit_log(self) -> Path:
        """The log of all requests that service accounts have made."""
        return self.folder / "audit.log"

    def write_files(self, users: Sequence[str] = ()) -> dict[str, str]:
        """Write the credentials and the audit policy, and return the tokens of `admin` and `users` by name."""
        key, certificate = create_server_certificate([self.host, self.families[0].api_service_address])
        self.key.write_bytes(key)
        self.certificate.write_bytes(certificate)

        groups = {"admin": "system:masters", **dict.fromkeys(users, "system:serviceaccounts")}
        tokens = {user: secrets.token_hex(16) for user in groups}
        lines = [f"{tokens[user]},{user},{user},{group}\n" for user, group in groups.items()]
        (self.folder / "tokens.csv").write_text("".join(lines))

        cluster = {"server": self.url, "certificate-authority": str(self.certificate)}
        kubeconfig = {
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "admin", "user": {"token": tokens["admin"]}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "admin"}}],
            "current-context": "test",
        }
        self.kubeconfig.write_text(json.dumps(kubeconfig))
        self.kubeconfig.chmod(0o600)

        rule = {"level": "Metadata", "userGroups": ["system:serviceaccounts"], "omitStages": ["RequestReceived"]}
        policy = {"apiVersion": "audit.k8s.io/v1", "kind": "Policy", "rules": [rule]}
        (self.folder / "audit-policy.json").write_text(json.dumps(policy))
        return tokens

    def etcd_command(self) -> list[str]:
        """Return the command line of etcd."""
        client_url = f"http://127.0.0.1:{self.etcd_port}"
        peer_url = f"http://127.0.0.1:{self.etcd_peer_port}"
        return [
            program("etcd"),
            f"--data-dir={self.folder / 'etcd'}",
            "--unsafe-no-fsync",
            f"--listen-client-urls={client_url}",
            f"--advertise-client-urls={client_url}",
            f"--listen-peer-urls={peer_url}",
            f"--initial-advertise-peer-urls={peer_url}",
            f"--initial-cluster=default={peer_url}",
        ]

    def api_server_command(self) -> list[str]:
        """Return the command line of the API server."""
        return [
            program("kube-apiserver"),
            f"--etcd-servers=http://127.0.0.1:{self.etcd_port}",
            f"--bind-address={self.host}",
            f"--secure-port={self.api_port}",
            f"--advertise-address={self.families[0].node_address(1)}",  # It must not be a loopback address.
            f"--service-cluster-ip-range={','.join(family.services for family in self.families)}",
            f"--tls-cert-file={self.certificate}",
            f"--tls-private-key-file={self.key}",
            f"--token-auth-file={self.folder / 'tokens.csv'}",
            "--authorization-mode=RBAC",
            "--service-account-issuer=https://kubernetes.default.svc",
            f"--service-account-key-file={self.certificate}",
            f"--service-account-signing-key-file={self.key}",
            f"--audit-policy-file={self.folder / 'audit-policy.json'}",
            f"--audit-log-path={self.audit_log}",
            "--kubelet-preferred-address-types=InternalIP",
            "--allow-privileged",
        ]
