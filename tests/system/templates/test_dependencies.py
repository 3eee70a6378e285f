"""The templates for any dependency, against shops that call a payment service with httpx."""

import contextlib
import threading
import time
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import httpx
import pytest

from raftchaos.common.subprocesses.ports import free_port
from tests.support.services.function_service import Logic, serving
from tests.support.services.real_servers import nginx
from tests.support.template_runner import TemplateRunner

pytestmark = [pytest.mark.release, pytest.mark.servers]

FALLBACK = "We will send you an invoice."
TIMEOUT_SECONDS = 0.5
"""Shorter than the second by which the templates allow a response to be slower than usual."""
SECONDS_PER_PAYMENT = 0.025
"""The time that the payment service with one worker needs, which limits it to 40 requests per second."""


def connect(template: TemplateRunner, payments_port: int) -> httpx.Client:
    """Start a peer with the proxy `payments`, and return a client of it that has no timeout and no connection limit."""
    proxy_port = template.start_peer("payments", payments_port)
    limits = httpx.Limits(max_connections=None)
    return httpx.Client(base_url=f"http://127.0.0.1:{proxy_port}", timeout=None, limits=limits, trust_env=False)


@pytest.fixture
def payments(template: TemplateRunner, tmp_path: Path) -> Iterator[httpx.Client]:
    """Provide a client of a payment service that responds at once."""
    port = free_port()
    with (
        nginx(tmp_path, port, f"server {{ listen 127.0.0.1:{port}; return 200 'Paid.'; }}"),
        connect(template, port) as client,
    ):
        yield client


@pytest.fixture
def payments_with_one_worker(template: TemplateRunner) -> Iterator[httpx.Client]:
    """Provide a client of a payment service that works through its queue, even if the callers have given up."""
    worker = threading.Lock()
    has_ended = threading.Event()

    def take_payment() -> str:
        with worker:
            has_ended.wait(SECONDS_PER_PAYMENT)
        return "Paid."

    port = free_port()
    with serving(port, take_payment), connect(template, port) as client:
        yield client
        has_ended.set()


def pay(payments: httpx.Client, timeout: float | None = TIMEOUT_SECONDS) -> str:
    return payments.get("/", timeout=timeout).raise_for_status().text


def pay_or_fall_back(payments: httpx.Client, *, attempts: int = 1, timeout: float | None = TIMEOUT_SECONDS) -> str:
    for _ in range(attempts):
        with contextlib.suppress(httpx.HTTPError):
            return pay(payments, timeout)
    return FALLBACK


def run_against(template: TemplateRunner, logic: Logic) -> None:
    with serving(template.service_port, logic):
        template.run()


@pytest.mark.template("dependency-down", "failed")
def test_dependency_down_fails_a_shop_without_a_fallback(template: TemplateRunner, payments: httpx.Client) -> None:
    run_against(template, partial(pay, payments))


@pytest.mark.template("dependency-down", "passed")
def test_dependency_down_passes_a_shop_with_a_fallback(template: TemplateRunner, payments: httpx.Client) -> None:
    run_against(template, partial(pay_or_fall_back, payments))


@pytest.mark.template("flapping", "failed")
def test_flapping_fails_a_shop_whose_health_follows_its_dependency(
    template: TemplateRunner, payments: httpx.Client
) -> None:
    """Each outage alone is short enough to be tolerated."""

    def check_health_and_pay() -> str:
        payments.get("/health", timeout=TIMEOUT_SECONDS).raise_for_status()
        return pay_or_fall_back(payments)

    run_against(template, check_health_and_pay)


@pytest.mark.template("flapping", "passed")
def test_flapping_passes_a_shop_that_stays_healthy(template: TemplateRunner, payments: httpx.Client) -> None:
    run_against(template, partial(pay_or_fall_back, payments))


@pytest.mark.template("slow-dependency", "failed")
def test_slow_dependency_fails_a_shop_without_a_timeout(template: TemplateRunner, payments: httpx.Client) -> None:
    run_against(template, partial(pay_or_fall_back, payments, timeout=None))


@pytest.mark.template("slow-dependency", "passed")
def test_slow_dependency_passes_a_shop_with_a_timeout(template: TemplateRunner, payments: httpx.Client) -> None:
    run_against(template, partial(pay_or_fall_back, payments))


@pytest.mark.template("retry-storm", "failed")
def test_retry_storm_fails_a_shop_that_retries_at_two_levels(template: TemplateRunner, payments: httpx.Client) -> None:
    run_against(template, partial(pay_or_fall_back, payments, attempts=3 * 3))


@pytest.mark.template("retry-storm", "passed")
def test_retry_storm_passes_a_shop_that_reports_an_error_after_two_retries(
    template: TemplateRunner, payments: httpx.Client
) -> None:
    def pay_with_two_retries() -> str:
        for pause_seconds in (0.1, 0.2):
            with contextlib.suppress(httpx.HTTPError):
                return pay(payments)
            time.sleep(pause_seconds)
        return pay(payments)

    run_against(template, pay_with_two_retries)


@pytest.mark.timing  # On a busy machine, a backlog after the fault is rightly inconclusive.
@pytest.mark.template("thundering-herd", "failed")
def test_thundering_herd_fails_a_shop_whose_waiting_requests_overload_the_dependency(
    template: TemplateRunner, payments_with_one_worker: httpx.Client
) -> None:
    """Once the queue is longer than the timeout, every attempt is in vain, and the retries keep the queue that long."""
    has_ended = threading.Event()

    def retry_until_paid() -> str:
        while True:
            with contextlib.suppress(httpx.HTTPError):
                return pay(payments_with_one_worker, timeout=2)
            if has_ended.wait(3):
                return FALLBACK

    try:
        run_against(template, retry_until_paid)
    finally:
        has_ended.set()


@pytest.mark.template("thundering-herd", "passed")
def test_thundering_herd_passes_a_shop_that_gives_up(
    template: TemplateRunner, payments_with_one_worker: httpx.Client
) -> None:
    run_against(template, partial(pay, payments_with_one_worker, timeout=2))


@pytest.mark.template("minimal", "failed")
def test_minimal_fails_a_shop_that_makes_a_call_for_each_item(template: TemplateRunner, payments: httpx.Client) -> None:
    run_against(template, lambda: " ".join(pay(payments) for _ in range(12)))


@pytest.mark.template("minimal", "passed")
def test_minimal_passes_a_shop_that_makes_one_call(template: TemplateRunner, payments: httpx.Client) -> None:
    run_against(template, partial(pay, payments))


@pytest.mark.parametrize(
    "call_count",
    [
        pytest.param(4, marks=pytest.mark.template("steady-state", "failed"), id="failed"),
        pytest.param(1, marks=pytest.mark.template("steady-state", "passed"), id="passed"),
    ],
)
def test_steady_state_fails_a_checkout_only_if_its_delays_add_up(
    template: TemplateRunner, payments: httpx.Client, call_count: int
) -> None:
    def check_out() -> str:
        for _ in range(call_count):
            pay(payments, timeout=5)
        return '{"status": "ok"}'

    with serving(template.service_port, check_out, "application/json"):
        template.run()
