"""Tests of how a peer reads certificates from a pod's volume, whose content is untrusted."""

from pathlib import Path

import pytest
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import rsa

from raftchaos.common.identity.certificates import certificate_to_pem, load_certificates, new_key
from raftchaos.proxy.tls import pod_certificates

HOST = ".".join(["long" * 12] * 4)


def test_files_from_the_init_container_are_read_unchanged(tmp_path: Path) -> None:
    pod_certificates.create_in_volume(tmp_path, [HOST], b"the CAs")
    files = {file.name: file.read_bytes() for file in (tmp_path / "keys").iterdir()}
    assert pod_certificates.read_from_volume(tmp_path, HOST) == files


@pytest.mark.parametrize("encrypted", [True, False])
def test_keys_that_could_be_slow_to_load_are_ignored(tmp_path: Path, encrypted: bool) -> None:
    pod_certificates.create_in_volume(tmp_path, [HOST], b"the CAs")
    file = tmp_path / "keys" / f"{HOST}.pem"
    key = new_key() if encrypted else rsa.generate_private_key(65_537, 1024)
    encryption = serialization.BestAvailableEncryption(b"x") if encrypted else serialization.NoEncryption()
    slow_key = key.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, encryption)
    original = file.read_bytes()
    file.write_bytes(original + slow_key)
    assert pod_certificates.read_from_volume(tmp_path, HOST)[file.name] == original
    file.write_bytes(slow_key + certificate_to_pem(load_certificates(original)[0]))
    assert pod_certificates.read_from_volume(tmp_path, HOST) == {}
