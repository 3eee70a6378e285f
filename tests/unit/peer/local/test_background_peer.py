"""Tests of the settings with which `raftchaos run` may start a peer automatically. They may be untrusted."""

from pathlib import Path

import pytest

from raftchaos.node.config import peer_settings
from raftchaos.peer.local.background_peer import manual_start_reason
from raftchaos.peer.local.local_peer import peer_startup_error


@pytest.mark.parametrize(
    ("proxy_fields", "reason"),
    [
        ({}, None),
        ({"cluster": "127.0.0.1:7001-7006"}, None),
        ({"cluster": "0.0.0.0:7001-7006"}, "listens at 0.0.0.0:7001-7006, which other machines may reach"),
        ({"clientCertificate": "/my.pem"}, "lets others on this machine use `clientCertificate` of its proxy db"),
        ({"ofTomorrow": "yes"}, "lets others on this machine use `ofTomorrow` of its proxy db"),
    ],
)
def test_a_proxy_that_grants_others_access_needs_a_manual_start(
    tmp_path: Path, proxy_fields: dict[str, str], reason: str | None
) -> None:
    config = {"proxies": [{"name": "db", "listen": "127.0.0.1:7000", "upstream": "https://db.test", **proxy_fields}]}
    assert manual_start_reason(peer_settings({"data-dir": str(tmp_path)}, config), config) == reason


@pytest.mark.parametrize("message", ["no port", "2 problems\n  first\n  second\nhint: correct them"])
def test_the_error_of_a_peer_is_quoted_without_its_prefix(tmp_path: Path, message: str) -> None:
    log = tmp_path / "peer.log"
    log.write_text(f"starting\nerror: {message}\n")
    assert peer_startup_error("shop", log).message == f"the peer shop did not start: {message}"
