"""Tests of the proxies and experiments that `raftchaos init` writes, for all kinds of services and addresses."""

from __future__ import annotations

import json

import pytest

from raftchaos.cli.onboarding.experiments import (
    HealthCriteria,
    PlannedProxy,
    parse_dependency,
    parse_status,
    plan_proxies,
    starter_experiment,
)
from raftchaos.cli.onboarding.service import Service, container_address, local_address_for, parse_service_location
from raftchaos.common.errors import UsageError
from raftchaos.common.schema.names import is_name
from raftchaos.experiments.validation.loader import ApplicationFiles, load_files, resolve


@pytest.mark.parametrize(
    ("text", "name", "address"),
    [
        ("127.0.0.1:6379", "redis", "127.0.0.1:6379"),
        (" [::1]:1433 ", "sql-server", "[::1]:1433"),
        ("payments.example:8080", "payments", "payments.example:8080"),
        ("my_shop:8080", "my-shop", "my_shop:8080"),
        ("10.0.0.7:8080", "port-8080", "10.0.0.7:8080"),
        ("localhost:8080", "port-8080", "localhost:8080"),
        ("127.0.0.1:9000", "s3", "127.0.0.1:9000"),
        ("https://photos.s3.eu-west-1.amazonaws.com", "s3", "https://photos.s3.eu-west-1.amazonaws.com:443"),
        ("carts=10.0.0.7:6379", "carts", "10.0.0.7:6379"),
        (f"{'a' * 63}.example:1", "a" * 50, f"{'a' * 63}.example:1"),
    ],
)
def test_a_dependency_has_a_name(text: str, name: str, address: str) -> None:
    dependency = parse_dependency(text)
    assert dependency == (name, address)
    assert is_name(f"{name}-100-down")


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("/run/postgresql/.s.PGSQL.5432", "Unix socket"),
        ("redis", "HOST:PORT"),
        ("A B=10.0.0.7:1", "name"),
        (f"{'a' * 60}=10.0.0.7:1", "at most 50"),
    ],
)
def test_an_invalid_dependency_is_refused(text: str, message: str) -> None:
    with pytest.raises(UsageError, match=message):
        parse_dependency(text)


@pytest.mark.parametrize(
    ("text", "service"),
    [
        ("http://shop.example/cart", Service("shop.example", 80, "http://shop.example/cart")),
        ("https://[::1]/", Service("::1", 443, "https://[::1]/")),
        ("127.0.0.1:8080", Service("127.0.0.1", 8080, "http://127.0.0.1:8080/", http_assumed=True)),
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


def test_proxies_get_memorable_ports_that_are_free() -> None:
    dependencies = [
        ("redis", "10.0.0.7:6379"),
        ("redis", "10.0.0.8:6379"),
        ("mongodb", "db:27017"),
        ("redis", "10.0.0.7:6379"),
    ]
    assert plan_proxies(dependencies, "127.0.0.1", {17017}) == [
        PlannedProxy("redis", "127.0.0.1:16379", "10.0.0.7:6379"),
        PlannedProxy("redis-2", "127.0.0.1:16380", "10.0.0.8:6379"),
        PlannedProxy("mongodb", "127.0.0.1:17018", "db:27017"),
    ]


def test_a_proxy_that_the_service_uses_stays_where_it_is() -> None:
    existing = [PlannedProxy("redis", "127.0.0.1:19999", "10.0.0.7:6379")]
    proxies = plan_proxies([("redis", "10.0.0.8:6379"), ("cache", "10.0.0.7:6379")], "127.0.0.1", {19999}, existing)
    assert proxies == [PlannedProxy("redis-2", "127.0.0.1:16379", "10.0.0.8:6379"), *existing]


@pytest.mark.parametrize("service", [parse_service_location("http://shop/cart?a=b#c"), Service("::1", 50051, "")])
def test_the_experiments_are_valid(service: Service) -> None:
    document = starter_experiment(service, HealthCriteria(200, 1500), "node-1", "redis")
    spec = {"baseUrl": "http://shop", "requests": [{"name": "cart", "path": "/cart", "expect": {"maxLatencyMs": 1500}}]}
    application = {"apiVersion": "raftchaos.io/v1", "kind": "Application", "metadata": {"name": "shop"}, "spec": spec}
    application_files = ApplicationFiles(lambda _: json.dumps(application))
    (resolved,) = resolve(load_files([("redis-down", json.dumps(document))], application_files=application_files))
    (probe,) = resolved.steady_state
    assert probe.type == ("http" if service.url else "tcp")
    assert probe.expect["maxLatencyMs"] == 1500
    assert resolved.steps[0].faults[0].parameters["proxy"] == ["redis"]


def test_a_container_is_found_by_the_proxy_of_docker() -> None:
    commands = [
        [
            "/usr/bin/docker-proxy",
            "-proto",
            "tcp",
            "-host-ip",
            "0.0.0.0",
            "-host-port",
            "8080",
            "-container-ip",
            "172.18.0.4",
            "-container-port",
            "80",
        ],
        ["nginx: master process"],
        [""],
    ]
    assert container_address(8080, commands) == "172.18.0.4"
    assert container_address(80, commands) is None


def test_a_service_on_this_machine_reaches_proxies_on_loopback() -> None:
    for host in ("127.0.0.1", "::1", "localhost", "name.invalid"):
        assert local_address_for(host, 8080) == "127.0.0.1"


def test_a_dependency_that_is_down_keeps_its_port() -> None:
    proxies = plan_proxies([("redis", "127.0.0.1:16379"), ("cache", "127.0.0.1:6379")], "127.0.0.1", set())
    assert [proxy.listen for proxy in proxies] == ["127.0.0.1:16380", "127.0.0.1:16381"]
