"""Tests of a cluster whose certificates come from its owner's CA."""

from __future__ import annotations

import subprocess
from pathlib import Path

from tests.support.processes.cluster_driver import Cluster, PeerProcess, wait_until
from tests.support.requirements import require_programs
from tests.support.secure_cluster import assert_join_refused, create_join_token


def openssl(*arguments: str) -> None:
    subprocess.run(["openssl", *arguments], check=True, capture_output=True, timeout=20)


class OwnCa:
    """A CA that issues certificates with openssl, as the cluster's owner would."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.ca = folder / "own-ca.pem"
        self.key = folder / "own-ca.key"
        openssl(
            "req",
            "-x509",
            "-newkey",
            "ec",
            "-pkeyopt",
            "ec_paramgen_curve:prime256v1",
            "-nodes",
            "-days",
            "2",
            "-subj",
            "/O=Example/CN=Example CA",
            "-keyout",
            str(self.key),
            "-out",
            str(self.ca),
        )
        self.signer = self.ca
        self.signer_key = self.key
        self.chain = ""

    def use_intermediate(self) -> None:
        """Sign with an intermediate CA from now on. Each peer presents its certificate together with its own."""
        request = self.folder / "between.csr"
        extensions = self.folder / "between.ext"
        certificate = self.folder / "between.pem"
        key = self.folder / "between.key"
        extensions.write_text("basicConstraints=critical,CA:TRUE,pathlen:0\n")
        openssl(
            "req",
            "-newkey",
            "ec",
            "-pkeyopt",
            "ec_paramgen_curve:prime256v1",
            "-nodes",
            "-subj",
            "/O=Example/CN=Example Between",
            "-keyout",
            str(key),
            "-out",
            str(request),
        )
        openssl(
            "x509",
            "-req",
            "-in",
            str(request),
            "-CA",
            str(self.ca),
            "-CAkey",
            str(self.key),
            "-days",
            "2",
            "-extfile",
            str(extensions),
            "-out",
            str(certificate),
        )
        self.signer = certificate
        self.signer_key = key
        self.chain = certificate.read_text()

    def sign(self, name: str) -> tuple[str, ...]:
        """Issue a certificate and key for this peer, and return its command-line options."""
        key, request, certificate = (self.folder / f"{name}.{suffix}" for suffix in ("key", "csr", "crt"))
        extensions = self.folder / f"{name}.ext"
        extensions.write_text(
            f"subjectAltName=DNS:{name},DNS:localhost,IP:127.0.0.1\nextendedKeyUsage=serverAuth,clientAuth\n"
        )
        openssl(
            "req",
            "-newkey",
            "ec",
            "-pkeyopt",
            "ec_paramgen_curve:prime256v1",
            "-nodes",
            "-subj",
            f"/CN={name}",
            "-keyout",
            str(key),
            "-out",
            str(request),
        )
        openssl(
            "x509",
            "-req",
            "-in",
            str(request),
            "-CA",
            str(self.signer),
            "-CAkey",
            str(self.signer_key),
            "-days",
            "1",
            "-extfile",
            str(extensions),
            "-out",
            str(certificate),
        )
        certificate.write_text(certificate.read_text() + self.chain)
        key.chmod(0o600)
        return "--tls-cert", str(certificate), "--tls-key", str(key), "--tls-ca", str(self.ca)


def two_peers(cluster: Cluster, own_ca: OwnCa, token: Path) -> tuple[PeerProcess, PeerProcess]:
    """Start a founder and a peer that joins with a token, both with certificates of that CA."""
    first = cluster.peers["node-1"] = PeerProcess("node-1", cluster.root)
    first.start(extra=own_ca.sign("node-1"))
    wait_until(first.ready, 20, "the founder is ready")
    token.touch(mode=0o600)
    token.write_text(create_join_token(first))
    second = cluster.peers["node-2"] = PeerProcess("node-2", cluster.root)
    second.start(join=first.api, extra=(*own_ca.sign("node-2"), "--token-file", str(token)))
    cluster.wait_ready()
    return first, second


def test_peers_with_certificates_of_ones_own_ca(cluster: Cluster, tmp_path: Path) -> None:
    require_programs("openssl")
    own_ca = OwnCa(tmp_path)
    first, second = two_peers(cluster, own_ca, tmp_path / "token")
    assert not list((first.data / "identity").glob("authority-*"))
    assert first.get("/api/v1/proxies?node=node-2")["node"] == "node-2", "a peer may call another"
    impostor = cluster.peers["node-3"] = PeerProcess("node-3", cluster.root)
    impostor.start(join=first.api, extra=own_ca.sign("node-9"))
    wait_until(lambda: "claims to be node-3" in first.output() + second.output(), 30, "the lie is told")
    impostor.kill()
    key = tmp_path / "node-2.key"
    key.chmod(0o644)
    second.kill()
    second.start(extra=("--tls-cert", str(tmp_path / "node-2.crt"), "--tls-key", str(key), "--tls-ca", str(own_ca.ca)))
    assert_join_refused(second, f"chmod 600 {key}")


def test_peers_join_by_token_where_an_intermediate_ca_signs(cluster: Cluster, tmp_path: Path) -> None:
    require_programs("openssl")
    own_ca = OwnCa(tmp_path)
    own_ca.use_intermediate()
    two_peers(cluster, own_ca, tmp_path / "token")
