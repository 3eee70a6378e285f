"""A fault that misses its service leaves the cell inconclusive, and only an impossible event does not apply."""

import json
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import pytest
import yaml

from tests.applications.installation import unpack_from_debian
from tests.support.host import name_server, web_program
from tests.support.host.named_programs import Program
from tests.support.host.running_system import wait_for
from tests.support.host.simulated_hosts import Host, simulated_hosts
from tests.support.requirements import require_programs

pytestmark = [pytest.mark.root, pytest.mark.release, pytest.mark.timeout(900)]

SHOP_URL: Final = "http://127.0.0.1:8080/"
OTHER_HOST: Final = "10.78.0.2"
SHOP: Final = """
import http.server, socket
class Shop(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        with socket.create_connection(("cache.test", 7001), 4) as cache:
            cache.sendall(bytes(100))
            cache.recv(2000)
        self.send_response_only(204)
        self.end_headers()
http.server.HTTPServer(("127.0.0.1", 8080), Shop).serve_forever()
"""


@pytest.fixture(scope="module")
def host(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Host]:
    """A host with nscd, and with a shop that looks up its cache and connects to it for each request."""
    require_programs("ip", "nft", "setpriv", "curl")
    nscd = unpack_from_debian("nscd", ["nscd"])
    with simulated_hosts(tmp_path_factory.mktemp("hosts"), "ab") as (a, b):
        b.run(f"cd {b.folder}", f"{sys.executable} -S {name_server.__file__} {OTHER_HOST} {OTHER_HOST} 1 &> dns.log &")
        Program(b, "cache", "cache 7001", uid=2003, script=web_program.__file__)
        (a.folder / "nscd.conf").write_text("enable-cache hosts yes\npersistent hosts no\nshared hosts no\n")
        (a.folder / "shop.py").write_text(SHOP)
        a.run(
            f"cd {a.folder}",
            f"export PATH={Path(sys.executable).parent}:$PATH OPENBLAS_NUM_THREADS=1 RAFTCHAOS_PEER=127.0.0.1:7480",
            f"rm -f /etc/resolv.conf; echo nameserver {OTHER_HOST} > /etc/resolv.conf",
            "mkdir /run/nscd",
            f"{nscd}/usr/sbin/nscd --foreground --config-file nscd.conf &> nscd.log &",
            "raftchaos peer &> peer.log &",
        )
        wait_for(a, "test -S /run/nscd/socket")
        Program(a, "shop", "", uid=2001, script=str(a.folder / "shop.py"))
        Program(a, "customers", f"browse {SHOP_URL}", uid=2004, script=web_program.__file__)
        wait_for(a, f"curl -fs {SHOP_URL}")
        wait_for(a, "raftchaos status --wait")
        a.run(f"raftchaos init --service shop --url {SHOP_URL} --outage-seconds 10 --seconds 25 < /dev/null")
        yield a


def test_dns_fails_is_inconclusive_behind_nscd(host: Host) -> None:
    result = host.attempt("COLUMNS=500 raftchaos run chaos/experiments/*-dns-failure.yaml --wait 2>&1", timeout=400)
    assert result.exit_code == 4, result.output
    assert "sent no query to a name server" in result.output
    assert "if nscd or nss-resolve makes the service's lookups" in result.output


def test_a_failover_does_not_apply_to_a_service_that_connects_for_each_call(host: Host) -> None:
    # `init` writes no failover for such a service, which is why this one is made from the slow event.
    (file,) = host.folder.glob("chaos/experiments/*-slow.yaml")
    experiment = yaml.safe_load(file.read_text().replace("slow", "failover"))
    parameters = {"service": "shop", "dependency": "cache.test:7001"}
    step = {"name": "silent", "scenario": "dead_connections", "durationSeconds": 20, "parameters": parameters}
    experiment["spec"]["steps"] = [step]
    (host.folder / "chaos/experiments/failover.yaml").write_text(json.dumps(experiment))
    result = host.attempt("raftchaos run chaos/experiments/failover.yaml --wait --report report.json 2>&1", timeout=400)
    assert result.exit_code == 0, result.output
    assert json.loads((host.folder / "report.json").read_text())["cell"]["outcome"] == "doesNotApply"
