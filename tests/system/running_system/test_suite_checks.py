"""The `checks` of a suite on two hosts. The shop runs on a. Its cache runs on b, beside a worker that calls it too."""

import json
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import pytest

from tests.support.host import web_program
from tests.support.host.named_programs import Program
from tests.support.host.running_system import wait_for
from tests.support.host.simulated_hosts import Host, simulated_hosts
from tests.support.planned_suites import suite_file
from tests.support.requirements import require_programs

pytestmark = [pytest.mark.root, pytest.mark.release, pytest.mark.timeout(900)]

PEER: Final = "raftchaos peer --advertise $(hostname).example --listen 0.0.0.0:7480 --raft-listen 0.0.0.0:7481"
SHOP_URL: Final = "http://127.0.0.1:8080/"


@pytest.fixture(scope="module")
def a(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Host]:
    require_programs("ip", "nft", "setpriv", "curl")
    with simulated_hosts(tmp_path_factory.mktemp("hosts"), "ab") as (a, b):
        for host in (a, b):
            host.run(f"cd {host.folder}", f"export PATH={Path(sys.executable).parent}:$PATH OPENBLAS_NUM_THREADS=1")
            host.run("export RAFTCHAOS_PEER=127.0.0.1:7480")
        a.run(f"{PEER} &> peer.log &")
        wait_for(a, "raftchaos status --wait")
        (token,) = re.findall(r"RAFTCHAOS_JOIN_TOKEN=\S+", a.run("raftchaos token create --join"))
        b.run(f"{token} {PEER} --join a.example:7480 &> peer.log &")
        Program(b, "cache", "cache 7001", uid=2003, script=web_program.__file__)
        Program(a, "shop", "shop 8080 10.78.0.2 7001", uid=2001, script=web_program.__file__)
        Program(b, "worker", "shop 8081 127.0.0.1 7001", uid=2002, script=web_program.__file__)
        Program(a, "jobs", "browse http://10.78.0.2:8081/", uid=2004, script=web_program.__file__)
        wait_for(b, "raftchaos status --wait")
        wait_for(a, f"curl -fs -o /dev/null {SHOP_URL}")
        yield a


def run_suite(host: Host, check: dict[str, str], *services: str) -> tuple[int, str]:
    """Run the short outage of the cache for some services with a check, and return the exit code and the output."""
    skipped = [{"event": event} for event in ("slow", "long outage", "failover", "errors")]
    skipped += [{"service": name} for name in ("shop", "worker", "jobs") if name not in services]
    suite = suite_file(services={name: {"dependencies": ["cache"]} for name in services}, checks=[check], skip=skipped)
    (host.folder / "chaos").mkdir(exist_ok=True)
    (host.folder / "chaos/suite.yaml").write_text(json.dumps(suite))
    result = host.attempt("raftchaos run chaos 2>&1", timeout=400)
    return result.exit_code, result.output


def test_a_loopback_url_is_requested_on_its_node(a: Host) -> None:
    exit_code, output = run_suite(a, {"url": SHOP_URL}, "shop", "worker")
    assert (exit_code, "add `node: NAME`" in output) == (2, True), output
    exit_code, output = run_suite(a, {"url": SHOP_URL, "node": "a"}, "worker")
    assert exit_code == 0, output


def test_a_check_that_cannot_work_is_named_with_its_cause(a: Host) -> None:
    exit_code, output = run_suite(a, {"url": "http://a.example:8099/"}, "worker")
    assert exit_code != 0
    assert re.search("'check 1 of a.example:8099' was failing .*Connection refused", output), output
