"""A CA of the cluster's owner, for peers that are started with `--tls-ca`."""

import subprocess
from pathlib import Path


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
