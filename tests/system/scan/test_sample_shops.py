"""Short scans of parts of the Python shop. `tests/applications/test_shop_scans.py` scans the whole shops."""

import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from raftchaos.common.subprocesses.ports import free_port
from raftchaos.scan.model.criticality import Criticality
from raftchaos.scan.model.settings import MIN_COVERAGE_PERCENT
from raftchaos.scan.results.scan_result import ScanResult
from tests.support.live_scans import reserved_core
from tests.support.processes.cluster_driver import wait_until
from tests.support.services.real_servers import running_server
from tests.support.services.sample_shops.catalog import PAYMENTS, POSTGRESQL, PYTHON_SHOP, REDIS, Weakness
from tests.support.services.sample_shops.deployment import SOURCES, running_dependencies, shop_command
from tests.support.services.sample_shops.payments import payments_api
from tests.support.services.sample_shops.scans import find_mistakes, run_scan

START_SECONDS = 60


def test_a_batch_job_is_scanned(tmp_path: Path) -> None:
    with payments_api() as payments:
        command = [sys.executable, str(SOURCES / "billing_job.py"), str(payments.server_port)]
        result = run_scan(tmp_path, "--", *command)
        for finding in result.findings:
            replayed = run_scan(tmp_path, f"--replay={finding.replay}", "--", *command)
            assert [each.fingerprint for each in replayed.findings] == [finding.fingerprint]
        assert not run_scan(tmp_path, f"--min-coverage={MIN_COVERAGE_PERCENT}", "--", *command, "repaired").findings

    weaknesses = (
        Weakness("timeout", None, (PAYMENTS,), "http.client has no timeout"),
        Weakness("duplicate_write", None, (PAYMENTS,), "a POST is retried without an idempotency key"),
    )
    mistakes = find_mistakes(result, weaknesses)
    assert not mistakes, "\n".join(mistakes)


@pytest.mark.servers
@pytest.mark.parametrize(
    "skipped_checks",
    [
        pytest.param((), id="all checks"),
        # The trials of these two checks mostly wait, and take half of the scan's time.
        pytest.param(("timeout", "leak"), id="quick checks", marks=pytest.mark.gate),
    ],
)
def test_a_running_service_is_scanned_through_named_proxies(tmp_path: Path, skipped_checks: tuple[str, ...]) -> None:
    options = [f"--skip-check={check}" for check in skipped_checks]
    requests = ("GET /product", "GET /account", "POST /checkout")
    with running_dependencies(tmp_path) as ports:
        proxy_ports = {name: free_port() for name in ports}
        options += [f"--proxy={name} 127.0.0.1:{proxy_ports[name]} 127.0.0.1:{port}" for name, port in ports.items()]
        shop = shop_command("python", proxy_ports, repaired=False)
        options += ["--allow-writes", f"--start-timeout={START_SECONDS}", *shop.url_options(requests)]
        with reserved_core(), ThreadPoolExecutor() as pool:
            scan = pool.submit(run_scan, tmp_path, *options)
            # The shop connects to its database while it starts, so the proxies must be there first.
            wait_until(lambda: "Waiting for" in (tmp_path / "scan.log").read_text(), START_SECONDS, "the scan waits")
            with running_server(tmp_path, shop.port, *shop.arguments):
                result = scan.result()

    mistakes = find_mistakes(result, [weakness for weakness in PYTHON_SHOP.weaknesses if weakness.request in requests])
    assert not mistakes, "\n".join(mistakes)
    assert criticalities_of(result, "GET /product")[REDIS] == Criticality.OPTIONAL
    assert criticalities_of(result, "GET /account") == {
        REDIS: Criticality.UNUSED,
        POSTGRESQL: Criticality.REQUIRED,
        PAYMENTS: Criticality.UNUSED,
    }
    assert criticalities_of(result, "POST /checkout") == {
        REDIS: Criticality.UNUSED,
        POSTGRESQL: Criticality.UNUSED,
        PAYMENTS: Criticality.REQUIRED,
    }


def criticalities_of(result: ScanResult, request_name: str) -> dict[str, Criticality]:
    """Return a request's row of the matrix."""
    (request,) = (request for request in result.requests if request.name == request_name)
    return {cell.dependency: cell.criticality for cell in request.dependencies}
