"""Tests of the experiments that `raftchaos init` writes after a scan, and of the input that it parses."""

import json

import pytest

from raftchaos.common.errors import UsageError
from raftchaos.experiments.validation.loader import ApplicationFiles, load_files, resolve
from raftchaos.onboarding.experiments import parse_status, starter_experiment
from raftchaos.onboarding.service import Service, parse_service_location


@pytest.mark.parametrize(
    ("text", "service"),
    [
        ("http://shop.example/cart", Service("shop.example", 80, "http://shop.example/cart")),
        ("https://[::1]/", Service("::1", 443, "https://[::1]/")),
        ("127.0.0.1:8080", Service("127.0.0.1", 8080, "http://127.0.0.1:8080/")),
        ("shop:8080/cart", Service("shop", 8080, "http://shop:8080/cart")),
    ],
)
def test_a_service_location_is_parsed(text: str, service: Service) -> None:
    assert parse_service_location(text) == service


@pytest.mark.parametrize(
    ("text", "message"),
    [("unix:/run/app.sock", "Unix socket"), ("ftp://shop/", "URL"), ("shop", "HOST:PORT"), ("http://", "URL")],
)
def test_an_invalid_service_location_is_refused(text: str, message: str) -> None:
    with pytest.raises(UsageError, match=message):
        parse_service_location(text)


def test_a_status_is_parsed_or_refused() -> None:
    assert (parse_status("204"), parse_status("2XX")) == (204, "2xx")
    for text in ("99", "ok", "", "20x"):
        with pytest.raises(UsageError, match="status"):
            parse_status(text)


def test_the_experiments_are_valid() -> None:
    document = starter_experiment("node-1", "redis")
    spec = {"baseUrl": "http://shop", "requests": [{"name": "cart", "path": "/cart", "expect": {"maxLatencyMs": 1500}}]}
    application = {"apiVersion": "raftchaos.io/v1", "kind": "Application", "metadata": {"name": "shop"}, "spec": spec}
    application_files = ApplicationFiles(lambda _: json.dumps(application))
    (resolved,) = resolve(load_files([("redis-down", json.dumps(document))], application_files=application_files))
    (probe,) = resolved.steady_state
    assert probe.type == "http"
    assert probe.expect["maxLatencyMs"] == 1500
    assert resolved.steps[0].faults[0].parameters["proxy"] == ["redis"]
