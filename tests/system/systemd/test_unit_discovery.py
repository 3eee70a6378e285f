"""Discovery under the shipped unit and real systemd."""

import sys
from pathlib import Path

import msgspec
import pytest

from raftchaos.faults.results.service_map import ServiceMap
from tests.support.host.systemd_host import systemd_host

pytestmark = [pytest.mark.release, pytest.mark.root, pytest.mark.timeout(600)]


def test_the_calls_of_short_lived_processes_belong_to_their_unit(tmp_path: Path) -> None:
    with systemd_host(tmp_path) as host:
        host.start_unit("files", f"{sys.executable} -m http.server --bind 127.0.0.1 8000")
        host.start_unit("poller", "/bin/sh -c 'while sleep 1; do curl -sI 127.0.0.1:8000; done'")
        host.run("curl -sI --retry 60 --retry-delay 1 --retry-connrefused 127.0.0.1:8000")
        service_map = msgspec.json.decode(host.run("raftchaos discover -o json"), type=ServiceMap)
    assert [(link.service, link.dependency, link.protocol) for link in service_map.links] == [
        ("poller", "files", "http")
    ]
    assert [service.name for service in service_map.services_named("files.service")] == ["files"]
    assert service_map.nodes[0].gaps == ()
