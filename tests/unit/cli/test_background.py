"""Which settings the peer may have that `raftchaos run` starts unasked: they may be a stranger's."""

from __future__ import annotations

from pathlib import Path

import pytest

from raftchaos.cli.local_peer import manual_start_reason
from raftchaos.config import peer_settings


@pytest.mark.parametrize(
    ("more", "why"),
    [
        ({}, ""),
        ({"cluster": "127.0.0.1:7001-7006"}, ""),
        ({"cluster": "0.0.0.0:7001-7006"}, "listens at 0.0.0.0:7001-7006, which other machines may reach"),
        ({"clientCertificate": "/my.pem"}, "lets others on this machine use `clientCertificate` of its proxy db"),
        ({"ofTomorrow": "yes"}, "lets others on this machine use `ofTomorrow` of its proxy db"),
    ],
)
def test_a_proxy_gives_nobody_more_rights(tmp_path: Path, more: dict[str, str], why: str) -> None:
    said = {"proxies": [{"name": "db", "listen": "127.0.0.1:7000", "upstream": "https://db.test", **more}]}
    assert manual_start_reason(peer_settings({"data-dir": str(tmp_path)}, said), said) == why
