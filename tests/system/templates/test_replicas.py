"""The templates for several nodes, against nginx as the load balancer of three replicas, each behind a node's proxy."""

import time
from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest

from raftchaos.common.subprocesses.ports import free_port
from tests.support.services.function_service import serving
from tests.support.services.real_servers import nginx
from tests.support.template_runner import TemplateRunner

pytestmark = [pytest.mark.release, pytest.mark.servers]

NO_RETRIES = "proxy_next_upstream off;"
RETRIES = "proxy_next_upstream error timeout http_500 http_503 http_429;"
RETRIES_AND_TIMEOUT = f"{RETRIES} proxy_read_timeout 600ms;"
RESPONSE_SECONDS = 0.1
"""The time that a replica needs. `sequential` resets only connections that are open for at least 50 ms."""


@pytest.fixture
def replica_ports(template: TemplateRunner) -> Iterator[list[int]]:
    """Provide the ports of three replicas. The nodes of the first two are in the zone a, and the third is in b."""

    def respond() -> str:
        time.sleep(RESPONSE_SECONDS)
        return "Welcome to the shop."

    port = free_port()
    with serving(port, respond):
        yield [template.start_peer("shop", port, zone=zone) for zone in ("a", "a", "b")]


def run_against_load_balancer(
    template: TemplateRunner, folder: Path, ports: Sequence[int], settings: str, breaks_in: str | None = None
) -> None:
    """Run the template against nginx, which takes turns among the ports."""
    servers = " ".join(f"server 127.0.0.1:{port} max_fails=0;" for port in ports)
    server = f"listen 127.0.0.1:{template.service_port}; location / {{ proxy_pass http://shop; {settings} }}"
    with nginx(folder, template.service_port, f"upstream shop {{ {servers} }} server {{ {server} }}"):
        # The load leaves no gaps, so the call of an earlier request could be that of a background worker.
        template.run(breaks_in=breaks_in, is_ready=True)


@pytest.mark.template("zone-outage", "failed")
def test_zone_outage_fails_a_service_whose_replicas_are_all_in_that_zone(
    template: TemplateRunner, tmp_path: Path, replica_ports: list[int]
) -> None:
    run_against_load_balancer(template, tmp_path, replica_ports[:2], RETRIES)


@pytest.mark.template("zone-outage", "passed")
def test_zone_outage_passes_a_service_with_a_replica_in_another_zone(
    template: TemplateRunner, tmp_path: Path, replica_ports: list[int]
) -> None:
    run_against_load_balancer(template, tmp_path, replica_ports, RETRIES)


@pytest.mark.parametrize(
    ("settings", "step"),
    [
        pytest.param(NO_RETRIES, "failing payments", marks=pytest.mark.template("parallel", "failed"), id="parallel"),
        pytest.param(NO_RETRIES, "resets", marks=pytest.mark.template("sequential", "failed"), id="sequential"),
        pytest.param(RETRIES, "slow node", marks=pytest.mark.template("leader-assigned", "failed"), id="leader"),
        pytest.param(NO_RETRIES, "errors", marks=pytest.mark.template("peer-to-peer", "failed"), id="peer-to-peer"),
    ],
)
def test_a_coordination_mode_fails_a_load_balancer_that_stays_with_a_bad_replica(
    template: TemplateRunner, tmp_path: Path, replica_ports: list[int], settings: str, step: str
) -> None:
    run_against_load_balancer(template, tmp_path, replica_ports, settings, breaks_in=step)


@pytest.mark.parametrize(
    "settings",
    [
        pytest.param(RETRIES, marks=pytest.mark.template("parallel", "passed"), id="parallel"),
        pytest.param(RETRIES, marks=pytest.mark.template("sequential", "passed"), id="sequential"),
        pytest.param(RETRIES_AND_TIMEOUT, marks=pytest.mark.template("leader-assigned", "passed"), id="leader"),
        pytest.param(RETRIES, marks=pytest.mark.template("peer-to-peer", "passed"), id="peer-to-peer"),
    ],
)
def test_a_coordination_mode_passes_a_load_balancer_that_tries_the_next_replica(
    template: TemplateRunner, tmp_path: Path, replica_ports: list[int], settings: str
) -> None:
    run_against_load_balancer(template, tmp_path, replica_ports, settings)
