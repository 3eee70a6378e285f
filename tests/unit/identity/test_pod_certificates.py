"""What the peer of a node takes from the volume of a pod, whose owner may have put anything there."""

from __future__ import annotations

from pathlib import Path

import pytest
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import rsa

from raftchaos.identity import pod_certificates
from raftchaos.identity.certificates import certificate_to_pem, load_certificates, new_key

HOST = ".".join(["long" * 12] * 4)


def test_what_the_init_container_makes_is_taken_as_it_is(tmp_path: Path) -> None:
    pod_certificates.create_in_volume(tmp_path, [HOST], b"the CAs")
    made = {file.name: file.read_bytes() for file in (tmp_path / "keys").iterdir()}
    assert pod_certificates.read_from_volume(tmp_path, HOST) == made


@pytest.mark.parametrize("encrypted", [True, False])
def test_no_key_is_taken_that_could_take_long(tmp_path: Path, encrypted: bool) -> None:
    pod_certificates.create_in_volume(tmp_path, [HOST], b"the CAs")
    file = tmp_path / "keys" / f"{HOST}.pem"
    key = new_key() if encrypted else rsa.generate_private_key(65_537, 1024)
    how = serialization.BestAvailableEncryption(b"x") if encrypted else serialization.NoEncryption()
    slow = key.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, how)
    good = file.read_bytes()
    file.write_bytes(good + slow)
    assert pod_certificates.read_from_volume(tmp_path, HOST)[file.name] == good
    file.write_bytes(slow + certificate_to_pem(load_certificates(good)[0]))
    assert pod_certificates.read_from_volume(tmp_path, HOST) == {}
