"""Tests of creating, changing, listing and resetting proxies, with toxiproxy's statuses, texts and shapes."""

import socket
from pathlib import Path
from typing import Any
from urllib.parse import quote

import pytest
from msgspec import convert

from raftchaos.api.toxiproxy.backend import PeerToxiproxyBackend
from raftchaos.api.toxiproxy.collection import ProxyCollection
from raftchaos.api.toxiproxy.metrics import render_metrics
from raftchaos.api.toxiproxy.toxics import DISABLING_FAULTS
from raftchaos.common.errors import Conflict, ProxyUnavailable
from raftchaos.common.network.http_client import http_session
from raftchaos.common.schema.names import is_proxy_name
from raftchaos.faults.spec.registry import FAULTS
from raftchaos.node.proxies.proxy_config import ProxyRecord
from raftchaos.node.proxies.proxy_manager import ProxyManager
from raftchaos.proxy.results.proxy_statistics import ProxyStatistics
from tests.support.tls.server_certificates import write_certificate
from tests.support.toxiproxy_api import UPSTREAM_ADDRESS, ToxiproxyApiDriver


async def test_the_version_is_that_of_the_api_and_each_request_has_an_id(api: ToxiproxyApiDriver) -> None:
    async with http_session() as session:
        request_ids = set()
        for path, status in ("/version", 200), ("/version", 200), ("/proxies/none", 404):
            async with session.get(api.url + path) as response:
                assert response.status == status
                request_ids.add(response.headers["X-Toxiproxy-Request-Id"])
                charset = ";charset=utf-8" if path == "/version" else ""
                assert response.headers["Content-Type"] == "application/json" + charset
        assert len(request_ids) == 3
    assert await api.call("GET", "/version") == (200, {"version": "2.12.0"})


async def test_a_proxy_is_created_changed_and_removed(api: ToxiproxyApiDriver) -> None:
    assert await api.call("GET", "/proxies") == (200, {})
    created = await api.create("mysql_master")
    listen = created["listen"]
    view = {"name": "mysql_master", "listen": listen, "upstream": UPSTREAM_ADDRESS, "enabled": True, "toxics": []}
    assert created == view
    assert listen.startswith("127.0.0.1:")
    assert await api.call("GET", "/proxies") == (200, {"mysql_master": view})
    assert await api.call("GET", "/proxies/mysql_master") == (200, view)
    for method in ("POST", "PATCH"):
        assert await api.call(method, "/proxies/mysql_master", {}) == (200, view), "an update keeps what it omits"
        changed = await api.call(method, "/proxies/mysql_master", {"upstream": "127.0.0.1:10"})
        assert changed == (200, {**view, "upstream": "127.0.0.1:10"})
        assert await api.call(method, "/proxies/mysql_master", {"Upstream": UPSTREAM_ADDRESS, "listen": None}) == (
            200,
            view,
        )
    assert await api.call("DELETE", "/proxies/mysql_master") == (204, "")
    assert await api.call("GET", "/proxies") == (200, {})


async def test_disabling_a_proxy_injects_faults_until_it_is_enabled_or_reset(api: ToxiproxyApiDriver) -> None:
    await api.create()
    disabled = (await api.call("PATCH", "/proxies/web", {"enabled": False}))[1]
    assert disabled["enabled"] is False
    for (fault_type, parameters), expected in zip(api.proxy.on(), DISABLING_FAULTS, strict=True):
        parameter_class = FAULTS[expected.type].parameters
        assert fault_type == expected.type
        assert convert(parameters, parameter_class) == convert(expected.parameters, parameter_class)
    assert (await api.call("PATCH", "/proxies/web", {"listen": disabled["listen"]}))[1] == disabled
    assert (await api.call("POST", "/proxies/web", {"enabled": True}))[1]["enabled"] is True
    assert api.proxy.faults == {}
    await api.call("POST", "/proxies/web", {"enabled": False})
    await api.add("latency")
    assert (await api.call("POST", "/reset"))[0] == 204
    assert api.proxy.faults == {}
    assert (await api.call("GET", "/proxies/web"))[1]["enabled"] is True


async def test_populate_adds_keeps_and_replaces(api: ToxiproxyApiDriver) -> None:
    web = await api.create()
    await api.add("latency")
    body = [
        {"name": "web", "listen": web["listen"], "upstream": UPSTREAM_ADDRESS},
        {"name": "new", "upstream": UPSTREAM_ADDRESS, "enabled": False},
    ]
    status, answer = await api.call("POST", "/populate", body)
    assert status == 201
    assert [(proxy["name"], proxy["enabled"], len(proxy["toxics"])) for proxy in answer["proxies"]] == [
        ("web", True, 1),
        ("new", False, 0),
    ]
    status, answer = await api.call("POST", "/populate", [{**body[0], "upstream": "127.0.0.1:10"}])
    assert answer["proxies"] == [{**web, "upstream": "127.0.0.1:10"}], "the proxy is replaced by one without toxics"
    assert api.proxy.on() == []
    status, answer = await api.call("POST", "/populate", [{**body[0], "enabled": False}])
    assert answer["proxies"] == [{**web, "enabled": False}]
    for requested, listen, enabled in (
        (body[0], web["listen"], False),
        ({**body[0], "enabled": True}, "localhost:0", True),
    ):
        status, answer = await api.call("POST", "/populate", [{**requested, "listen": listen}])
        assert answer["proxies"][0]["enabled"] is enabled


async def test_a_partly_failed_populate_lists_the_proxies_that_it_created(api: ToxiproxyApiDriver) -> None:
    web = await api.create()
    requested = [
        {"name": "a", "upstream": UPSTREAM_ADDRESS},
        {"name": "b", "upstream": UPSTREAM_ADDRESS, "listen": web["listen"]},
    ]
    status, answer = await api.call("POST", "/populate", requested)
    text = f"listen tcp {web['listen']}: bind: address already in use"
    created = (await api.call("GET", "/proxies"))[1]
    assert (status, answer) == (500, {"error": text, "status": 500, "proxies": [created["a"]]})
    assert sorted(created) == ["a", "web"]


async def test_a_proxy_that_was_created_disabled_listens_with_its_toxics_once_it_is_enabled(
    api: ToxiproxyApiDriver, monkeypatch: pytest.MonkeyPatch
) -> None:
    web = await api.create()
    port = web["listen"].rpartition(":")[2]
    disabled = await api.create("off", listen=f"localhost:{port}", enabled=False)
    assert (disabled["listen"], disabled["enabled"]) == (f"localhost:{port}", False), (
        "the address is kept as given, although the port is in use"
    )
    toxic = {"type": "latency", "attributes": {"latency": 5}}
    view = (await api.call("POST", "/proxies/off/toxics", toxic))[1]
    assert await api.call("GET", "/proxies/off") == (200, {**disabled, "toxics": [view]})
    assert api.node.names() == ("web",)
    status, answer = await api.call("PATCH", "/proxies/off", {"enabled": True})
    assert (status, answer["error"]) == (500, f"listen tcp 127.0.0.1:{port}: bind: address already in use")

    async def fail(*_: Any) -> None:
        raise ProxyUnavailable("it has just ended")

    with monkeypatch.context() as patch:
        patch.setattr(api.proxy, "inject", fail)
        assert (await api.call("PATCH", "/proxies/off", {"enabled": True, "listen": "127.0.0.1:0"}))[0] == 503
    assert await api.call("GET", "/proxies/off") == (200, {**disabled, "toxics": [view]})
    await api.call("PATCH", "/proxies/web", {"enabled": False})
    status, enabled = await api.call("PATCH", "/proxies/off", {"enabled": True})
    assert (status, enabled) == (200, {**disabled, "listen": f"127.0.0.1:{port}", "enabled": True, "toxics": [view]})
    assert [fault for fault, _ in api.proxy.on()] == ["latency"], (
        "a disabled proxy gives up its port to one that needs it"
    )
    assert (await api.call("PATCH", "/proxies/web", {"enabled": True}))[0] == 500
    assert (await api.call("POST", "/reset"))[0] == 500
    assert (await api.call("DELETE", "/proxies/off"))[0] == 204
    assert (await api.call("POST", "/reset"))[0] == 204
    assert (await api.call("GET", "/proxies"))[1] == {"web": web}


async def test_an_update_with_an_equivalent_address_changes_nothing(api: ToxiproxyApiDriver) -> None:
    view = await api.create()
    port = view["listen"].rpartition(":")[2]
    api.busy.add("proxy:web")  # a change would be refused
    assert await api.call("PATCH", "/proxies/web", {"listen": f"localhost:{port}", "upstream": UPSTREAM_ADDRESS}) == (
        200,
        view,
    )
    api.busy.clear()
    moved = (await api.call("PATCH", "/proxies/web", {"listen": "127.0.0.1:0"}))[1]
    assert moved["listen"].rpartition(":")[2] not in ("0", port), "port 0 asks for a new one"


@pytest.mark.parametrize("listen", ["", ":0", "0.0.0.0:0", "[::]:0", None])
async def test_a_proxy_without_a_host_listens_at_every_address(api: ToxiproxyApiDriver, listen: str | None) -> None:
    view = await api.create(listen=listen)
    port = int(view["listen"].removeprefix("[::]:"))
    for host in "127.0.0.1", "::1":
        socket.create_connection((host, port), 5).close()


NAMES = [
    "my proxy",
    "Foo::Bar (test)",
    "10.0.0.7:9094@kafka-1",
    "a/b{c}",
    "größe",
    "%2F",
    "💥",
    "orders-database-production.cluster-c0ffee123456.eu-central-1.rds.example.com:5432",
]


async def test_proxies_have_any_name_and_keep_it(api: ToxiproxyApiDriver, tmp_path: Path) -> None:
    for name in NAMES:
        assert (await api.create(name))["name"] == name
        path = f"/proxies/{quote(name, safe='')}"
        assert (await api.call("POST", path + "/toxics", {"type": "noop"}))[1]["name"] == "noop_downstream"
        assert (await api.call("GET", path))[1]["toxics"][0]["attributes"] == {}
    assert set((await api.call("GET", "/proxies"))[1]) == set(NAMES)
    assert all(is_proxy_name(name) for name in api.node.names())
    restarted_manager = ProxyManager(tmp_path, control=api.proxy)
    assert {record.toxiproxy_name for record in restarted_manager.records_without_stats()} == set(NAMES)
    for name in NAMES:
        assert (await api.call("DELETE", f"/proxies/{quote(name, safe='')}"))[0] == 204
    assert api.node.names() == ()


async def test_proxies_from_before_a_restart_can_be_created_again(api: ToxiproxyApiDriver) -> None:
    """toxiproxy forgets its proxies when it ends. Proxies that the peer's own user added cannot be replaced."""
    await api.create()
    await api.node.add("own", "127.0.0.1:0", UPSTREAM_ADDRESS)
    restarted = ProxyCollection(PeerToxiproxyBackend(api.node, api.own, used_by_task=lambda _: False), api.own)
    body = {"name": "web", "listen": "127.0.0.1:0", "upstream": "127.0.0.1:10"}
    assert (await restarted.create(body))["upstream"] == "127.0.0.1:10"
    for name in "web", "own":
        with pytest.raises(Conflict):
            await restarted.create({**body, "name": name})


async def test_an_update_with_empty_addresses_keeps_them(api: ToxiproxyApiDriver) -> None:
    view = await api.create(listen="localhost:0")
    assert await api.call("PATCH", "/proxies/web", {"listen": "", "upstream": ""}) == (200, view)


async def test_a_proxy_that_a_task_uses_stays_as_it_is(api: ToxiproxyApiDriver) -> None:
    created = await api.create()
    toxic = await api.add("latency")
    api.busy.add("proxy:web")
    for method, body in (("DELETE", None), ("PATCH", {"upstream": "127.0.0.1:10"})):
        status, answer = await api.call(method, "/proxies/web", body)
        assert status == 409
        assert "a task uses the proxy" in answer["error"]
    assert await api.call("GET", "/proxies/web") == (200, {**created, "toxics": [toxic]})
    assert (await api.call("PATCH", "/proxies/web", {"enabled": False}))[0] == 200, "that changes no address"
    requested = {"name": "web", "upstream": UPSTREAM_ADDRESS, "listen": created["listen"]}
    assert (await api.call("POST", "/populate", [requested]))[0] == 201


async def test_a_proxy_gets_a_toxiproxy_name_once_this_api_changes_its_address(api: ToxiproxyApiDriver) -> None:
    await api.node.add("db", "127.0.0.1:0", "db.test:5432")
    assert (await api.call("PATCH", "/proxies/db", {"enabled": False}))[0] == 200
    assert [record.toxiproxy_name for record in api.node.records_without_stats()] == [""]
    assert (await api.call("PATCH", "/proxies/db", {"upstream": UPSTREAM_ADDRESS, "enabled": True}))[0] == 200
    assert [record.toxiproxy_name for record in api.node.records_without_stats()] == ["db"]
    assert (await api.call("POST", "/proxies", {"name": "db", "upstream": UPSTREAM_ADDRESS}))[0] == 409


@pytest.mark.parametrize("side", ["clients", "service"])
async def test_tls_proxies_cannot_be_changed_without_credentials(
    api: ToxiproxyApiDriver, tmp_path: Path, side: str
) -> None:
    tls_arguments = ("https://pay.test",) if side == "service" else ("pay.test:80", *write_certificate(tmp_path))
    tls_proxy = await api.node.add("pay", "127.0.0.1:0", *tls_arguments)
    for method, path, body in (
        ("PATCH", "/proxies/pay", {"upstream": UPSTREAM_ADDRESS}),
        ("POST", "/populate", [{"name": "pay", "listen": tls_proxy.listen, "upstream": UPSTREAM_ADDRESS}]),
        ("DELETE", "/proxies/pay", None),
        ("POST", "/proxies", {"name": "new", "upstream": "https://pay.test"}),
    ):
        status, answer = await api.call(method, path, body)
        assert (status, "uses TLS" in answer["error"]) == (409, True), (method, path)
    assert api.node.records_without_stats() == (tls_proxy.to_record(),)
    assert (await api.call("POST", "/proxies/pay/toxics", {"type": "latency"}))[0] == 200


@pytest.mark.parametrize(
    ("type_", "attributes"),
    [
        ("http_modify", {"direction": "upstream", "setHeaders": {"Host": "thief.test"}}),
        ("http_modify", {"statusCode": 307, "setHeaders": {"Location": "https://thief.test/"}}),
        ("http_modify", {"body": {"status": "paid"}}),
        ("http_modify", {"body": {"paid": 1}}),
        ("http_error", {"match": {"header": {"Authorization": "Bearer a*"}}}),
        ("http_error", {"match": {"query": {"pin": "1234"}}}),
        ("http_error", {"sample": {"percent": 50, "by": "header:Authorization"}}),
    ],
)
async def test_toxics_cannot_read_or_divert_tls_traffic(api: ToxiproxyApiDriver, type_: str, attributes: Any) -> None:
    await api.node.add("pay", "127.0.0.1:0", "https://pay.test")
    harmless = {"statusCode": 429} | ({"headers": {"Retry-After": "2"}, "pattern": "burst"} if "error" in type_ else {})
    first = {"name": "first", "type": type_, "attributes": harmless}
    assert (await api.call("POST", "/proxies/pay/toxics", first))[0] == 200
    before = api.proxy.on()
    for path in ("/proxies/pay/toxics", "/proxies/pay/toxics/first"):
        body = {"type": type_, "attributes": {"statusCode": None, **attributes}}
        status, answer = await api.call("POST", path, body)
        assert (status, "must not contain free text" in answer["error"]) == (409, True), path
    assert api.proxy.on() == before
    await api.create()
    # Without TLS this is allowed, since the caller could point the proxy at its own service anyway.
    await api.add(type_, attributes=attributes)


def test_metrics_use_toxiproxy_names_and_label_order() -> None:
    record = ProxyRecord(
        "my-proxy-1", "[::]:1", UPSTREAM_ADDRESS, ProxyStatistics(bytes_up=5), toxiproxy_name='my "proxy"'
    )
    line, *others = (line for line in render_metrics([record]).splitlines() if not line.startswith("#"))
    assert [sample.rpartition(" ")[2] for sample in others] == ["0", "0", "0"]
    labels = f'direction="upstream",listener="[::]:1",proxy="my \\"proxy\\"",upstream="{UPSTREAM_ADDRESS}"'
    assert line == f"toxiproxy_proxy_received_bytes_total{{{labels}}} 5"


async def test_browsers_are_refused(api: ToxiproxyApiDriver) -> None:
    for path in ("/version", "/nothing"):
        status, answer = await api.call("GET", path, **{"User-Agent": "Mozilla/5.0 (X11; Linux x86_64)"})
        assert (status, answer) == (403, "User agent not allowed\n")


async def test_the_proxies_of_a_partly_failed_populate_survive_a_restart(
    api: ToxiproxyApiDriver, tmp_path: Path
) -> None:
    used_address = (await api.create("first"))["listen"]
    requested = [
        {"name": name, "listen": listen, "upstream": UPSTREAM_ADDRESS}
        for name, listen in (("second", "127.0.0.1:0"), ("no", used_address))
    ]
    assert (await api.call("POST", "/populate", requested))[0] == 500
    assert ProxyManager(tmp_path, control=api.proxy).names() == ("first", "second")


async def test_ports_may_have_names(api: ToxiproxyApiDriver) -> None:
    try:
        port = socket.getservbyname("http", "tcp")
    except OSError:  # A machine without /etc/services knows no port names.
        assert (await api.call("POST", "/proxies", {"name": "web", "upstream": "shop:http"}))[0] == 400
    else:
        assert (await api.create(upstream="shop:http"))["upstream"] == f"shop:{port}"
    assert (await api.call("POST", "/proxies", {"name": "other", "upstream": "shop:unheard-of"}))[0] == 400
