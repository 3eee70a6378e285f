"""Tests of the files that `raftchaos exec` overlays on the host's files for its program."""

import subprocess
from pathlib import Path

import pytest

from raftchaos.common.identity.certificates import create_server_certificate
from raftchaos.common.subprocesses.host_override import _override_hosts
from raftchaos.common.subprocesses.trust_stores import extend_java_keystore
from tests.support.requirements import require_programs

_QUICK_JVM_START = ("-J-XX:TieredStopAtLevel=1", "-J-XX:+UseSerialGC")


def test_only_the_named_hosts_are_overridden() -> None:
    text = "127.0.0.1 localhost API.pay.test shop  # here\n::1 localhost\n192.0.2.1 api.pay.test\n\n# a comment"
    assert list(_override_hosts(text, {"api.pay.test": "127.1.0.1"})) == [
        "127.0.0.1 localhost shop",
        "::1 localhost",
        "127.1.0.1 api.pay.test",
        "::ffff:127.1.0.1 api.pay.test",
        "",
    ]


@pytest.mark.simulation
@pytest.mark.parametrize("before", ["JKS", "PKCS12"])
def test_java_reads_its_store_with_and_without_the_usual_password(tmp_path: Path, before: str) -> None:
    require_programs("keytool")
    store = tmp_path / "cacerts"
    (_, public), (_, first), (_, second) = (create_server_certificate([name]) for name in ("public", "first", "second"))
    file = tmp_path / "first.pem"
    file.write_bytes(first)

    def keytool(*arguments: str, password: bool = True) -> str:
        command = [
            "keytool",
            *_QUICK_JVM_START,
            *arguments,
            "-keystore",
            str(store),
            *(["-storepass", "changeit"] * password),
        ]
        return subprocess.run(command, input="\n", capture_output=True, text=True, timeout=60, check=True).stdout

    keytool("-importcert", "-noprompt", "-storetype", before, "-alias", "first", "-file", str(file))
    store.write_bytes(extend_java_keystore(store.read_bytes(), public, second))
    for password in (True, False):
        listing = keytool("-list", password=password)
        assert "contains 2 entries" in listing
        assert ("first," in listing) is (before == "JKS")
