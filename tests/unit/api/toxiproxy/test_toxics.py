"""Tests of toxics in toxiproxy's API: which are accepted, the responses, and the faults that they become."""

import asyncio
from typing import Any
from urllib.parse import quote

import pytest

from raftchaos.api.toxiproxy.toxics import EXTENSION_TYPES, parse_toxic, with_attributes
from raftchaos.common import limits
from raftchaos.common.errors import UsageError
from raftchaos.faults.spec.registry import FAULTS as TYPES
from raftchaos.proxy.faults import FAULTS
from tests.support.toxiproxy_api import UPSTREAM_ADDRESS, ToxiproxyApiDriver


@pytest.mark.parametrize(
    ("type_", "attributes", "fault", "parameters"),
    [
        ("latency", {"latency": 250, "jitter": 20}, "latency", {"latencyMs": 250, "jitterMs": 20}),
        ("latency", {}, "latency", {"latencyMs": 0, "jitterMs": 0}),
        ("bandwidth", {"rate": 64}, "bandwidth", {"kilobytesPerSecond": 64}),
        ("bandwidth", {}, "blackhole", {}),
        ("slow_close", {"delay": 1000}, "slow_close", {"delayMs": 1000}),
        ("timeout", {"timeout": 500}, "blackhole", {"closeAfterMs": 500, "afterwards": "close", "data": "dropped"}),
        ("latency", {"latency": 3_600_000}, "latency", {"latencyMs": limits.MAX_FAULT_DELAY_MS, "jitterMs": 0}),
        ("slicer", {}, "slicer", {"averageBytes": 1, "variationBytes": 0, "delayMs": 0}),
        (
            "slicer",
            {"average_size": 9, "size_variation": 9},
            "slicer",
            {"averageBytes": 9, "variationBytes": 8, "delayMs": 0},
        ),
        ("reset_peer", {"timeout": 7}, "reset_peer", {"afterMs": 7, "since": "firstByte"}),
        (
            "slicer",
            {"average_size": 64, "size_variation": 32, "delay": 10},
            "slicer",
            {"averageBytes": 64, "variationBytes": 32, "delayMs": 0.01},
        ),
        (
            "slicer",
            {"average_size": 10**6, "size_variation": 10**5},
            "slicer",
            {"averageBytes": 65536, "variationBytes": 65535, "delayMs": 0},
        ),
        ("limit_data", {"bytes": 4096}, "limit_data", {"limitBytes": 4096}),
    ],
)
@pytest.mark.parametrize("stream", ["upstream", "downstream"])
def test_a_toxic_becomes_the_fault_that_does_the_same(
    type_: str, attributes: dict[str, int], fault: str, parameters: dict[str, Any], stream: str
) -> None:
    body = {"type": type_, "stream": stream, "toxicity": 0.25, "attributes": attributes}
    toxic = with_attributes(parse_toxic(body), body)
    assert toxic.name == f"{type_}_{stream}"
    assert toxic.view()["attributes"].items() >= attributes.items()
    (converted,) = toxic.faults()
    assert converted.type == fault
    assert converted.parameters == {"probability": 0.25, "direction": stream, "order": 0, **parameters}
    FAULTS[fault].from_parameters(converted.parameters, 1)


async def test_other_faults_are_toxics_with_their_parameters(api: ToxiproxyApiDriver) -> None:
    await api.create()
    view = await api.add("http_error", toxicity=0.5, attributes={"statusCode": 429, "headers": {"Retry-After": "2"}})
    assert (view["name"], view["attributes"]["statusCode"]) == ("http_error_downstream", 429)
    [(fault, parameters)] = api.proxy.on()
    assert (fault, parameters["statusCode"], parameters["probability"]) == ("http_error", 429, 0.5)
    FAULTS[fault].from_parameters(parameters, 1)
    path = "/proxies/web/toxics/http_error_downstream"
    assert (await api.call("PATCH", path, {"attributes": {"statusCode": 500}}))[1]["attributes"]["headers"]
    for attribute, message in {"statusCode": "found 99"}.items():
        status, answer = await api.call("PATCH", path, {"attributes": {attribute: 99}})
        assert (status, message in answer["error"]) == (400, True), answer
    for name in EXTENSION_TYPES:
        example = {key: value for key, value in TYPES[name].example.items() if key != "probability"}
        body = {"type": name, "attributes": example}
        toxic = with_attributes(parse_toxic(body), body)
        FAULTS[name].from_parameters(toxic.faults()[0].parameters, 1)


async def test_a_toxic_is_added_read_changed_and_removed(api: ToxiproxyApiDriver) -> None:
    await api.create()
    view = {
        "attributes": {"latency": 100, "jitter": 0},
        "name": "latency_downstream",
        "type": "latency",
        "stream": "downstream",
        "toxicity": 1,
    }
    assert await api.add("latency", attributes={"latency": 100}) == view
    second = await api.add("latency", name="other", stream="upstream", toxicity=0.5)
    assert await api.call("GET", "/proxies/web/toxics") == (200, [second, view]), "upstream toxics are listed first"
    assert (await api.call("GET", "/proxies/web"))[1]["toxics"] == [second, view]
    assert await api.call("GET", "/proxies/web/toxics/latency_downstream") == (200, view)
    for method, attributes in (("POST", {"jitter": 5}), ("PATCH", {"latency": 70})):
        status, view = await api.call(method, "/proxies/web/toxics/latency_downstream", {"attributes": attributes})
        assert status == 200
    assert view["attributes"] == {"latency": 70, "jitter": 5}
    status, view = await api.call("PATCH", "/proxies/web/toxics/latency_downstream", {"toxicity": 0.1, "name": "new"})
    assert (view["attributes"], view["toxicity"]) == ({"latency": 70, "jitter": 5}, 0.1)
    assert view["name"] == "latency_downstream", "neither name nor type nor stream changes"
    assert sorted(parameters["latencyMs"] for _, parameters in api.proxy.on()) == [0, 70]
    assert await api.call("DELETE", "/proxies/web/toxics/latency_downstream") == (204, "")
    assert await api.call("GET", "/proxies/web/toxics") == (200, [second])
    assert len(api.proxy.faults) == 1
    await api.add("latency")
    assert (await api.call("DELETE", "/proxies/web"))[0] == 204
    assert api.proxy.faults == {}
    await api.create()
    assert await api.call("GET", "/proxies/web/toxics") == (200, [])


@pytest.mark.parametrize("name", ["{x}", "a b?#", "%", "é"])
async def test_a_toxic_of_any_name_can_be_removed(api: ToxiproxyApiDriver, name: str) -> None:
    await api.create()
    await api.add("latency", name=name)
    assert await api.call("DELETE", f"/proxies/web/toxics/{quote(name, safe='')}") == (204, "")


@pytest.mark.parametrize(
    ("method", "path", "body", "status", "error"),
    [
        ("POST", "/proxies", {}, 400, "missing required field: name"),
        ("POST", "/proxies", {"name": "", "upstream": UPSTREAM_ADDRESS}, 400, "missing required field: name"),
        ("POST", "/proxies", {"name": "x"}, 400, "missing required field: upstream"),
        ("POST", "/proxies", {"name": "web", "upstream": UPSTREAM_ADDRESS}, 409, "proxy already exists"),
        ("POST", "/proxies", {"name": "a\nb", "upstream": UPSTREAM_ADDRESS}, 400, "expected printable characters"),
        ("POST", "/proxies", {"name": "x", "upstream": "nowhere"}, 400, "found 'nowhere'"),
        (
            "POST",
            "/proxies",
            {"name": "x", "upstream": UPSTREAM_ADDRESS, "listen": "192.0.2.1:1"},
            500,
            "cannot assign requested address",
        ),
        ("POST", "/proxies", {"name": 5, "upstream": UPSTREAM_ADDRESS}, 400, "bad request body: name is 5"),
        (
            "POST",
            "/proxies",
            {"name": "x", "upstream": UPSTREAM_ADDRESS, "enabled": 1},
            400,
            "bad request body: enabled is 1",
        ),
        ("POST", "/proxies", [], 400, "bad request body"),
        ("POST", "/proxies", b"", 400, "bad request body"),
        ("POST", "/proxies", b"{", 400, "bad request body"),
        ("POST", "/proxies", b"\xff", 400, "bad request body"),
        ("POST", "/proxies", b"[" * 100_000, 400, "bad request body"),
        ("POST", "/proxies", b"[" * 30 + b"]" * 30, 400, "bad request body"),
        ("POST", "/proxies", b" " * (limits.MAX_DOCUMENT_BYTES + 1), 413, "the request body is too large (more than"),
        ("GET", "/proxies/none", None, 404, "proxy not found"),
        ("PATCH", "/proxies/none", {}, 404, "proxy not found"),
        ("DELETE", "/proxies/none", None, 404, "proxy not found"),
        ("GET", "/proxies/none/toxics", None, 404, "proxy not found"),
        ("POST", "/proxies/none/toxics", {}, 404, "proxy not found"),
        ("GET", "/proxies/none/toxics/x", None, 404, "proxy not found"),
        ("GET", "/proxies/web/toxics/x", None, 404, "toxic not found"),
        ("PATCH", "/proxies/web/toxics/x", {}, 404, "toxic not found"),
        ("DELETE", "/proxies/web/toxics/x", None, 404, "toxic not found"),
        ("POST", "/proxies/web/toxics", {}, 400, "invalid toxic type"),
        ("POST", "/proxies/web/toxics", {"type": "meteor"}, 400, "invalid toxic type"),
        (
            "POST",
            "/proxies/web/toxics",
            {"type": "meteor", "stream": "sideways"},
            400,
            "stream was invalid, can be either upstream or downstream",
        ),
        ("POST", "/proxies/web/toxics", {"type": "timeout", "attributes": {"timeout": 5}}, 409, "toxic already exists"),
        ("POST", "/proxies/web/toxics", {"type": "latency", "attributes": {"latency": -1}}, 400, "latency is -1"),
        ("POST", "/proxies/web/toxics", {"type": "latency", "attributes": {"latency": 1.5}}, 400, "latency is 1.5"),
        ("POST", "/proxies/web/toxics", {"type": "latency", "attributes": {"latency": "9"}}, 400, 'latency is "9"'),
        ("POST", "/proxies/web/toxics", {"type": "latency", "attributes": [1]}, 400, "attributes is not an object"),
        ("POST", "/proxies/web/toxics", {"type": "latency", "toxicity": 1.5}, 400, "toxicity is 1.5"),
        ("POST", "/proxies/web/toxics", {"type": "latency", "name": "a\0b"}, 400, "expected at most 128 printable"),
        ("PATCH", "/proxies/web/toxics/timeout_downstream", {"attributes": {"timeout": -3}}, 400, "timeout is -3"),
        ("POST", "/populate", {}, 400, "bad request body"),
        ("POST", "/populate", [{"name": "a", "upstream": UPSTREAM_ADDRESS}, {"name": "b"}], 400, "upstream at proxy 2"),
        ("GET", "/nothing", None, 404, "not found"),
        ("PUT", "/proxies", {}, 405, "method not allowed"),
    ],
)
async def test_an_invalid_request_is_refused_and_changes_nothing(
    api: ToxiproxyApiDriver, method: str, path: str, body: Any, status: int, error: str
) -> None:
    await api.create()
    await api.add("timeout")
    before = await api.call("GET", "/proxies")
    actual_status, answer = await api.call(method, path, body)
    assert actual_status == status
    assert set(answer) == {"error", "status"} | ({"proxies"} if path == "/populate" else set())
    assert answer["status"] == status
    assert error in answer["error"]
    if "bad" not in error and status in (404, 409):
        assert answer["error"] == error
    assert await api.call("GET", "/proxies") == before


async def test_a_halt_removes_toxics_and_refuses_new_ones(api: ToxiproxyApiDriver) -> None:
    await api.create()
    await api.add("latency")
    await api.call("PATCH", "/proxies/web", {"enabled": False})
    api.halted = True
    async with asyncio.timeout(10):
        while api.proxy.faults:
            api.own.wake()
            await asyncio.sleep(0.01)
    status, view = await api.call("GET", "/proxies/web")
    assert (view["enabled"], view["toxics"]) == (True, [])
    for method, path, body in (
        ("POST", "/proxies/web/toxics", {"type": "latency"}),
        ("PATCH", "/proxies/web", {"enabled": False}),
    ):
        status, answer = await api.call(method, path, body)
        assert (status, answer) == (409, {"error": "the cluster is halted", "status": 409})
    assert (await api.call("POST", "/reset"))[0] == 204


async def test_toxics_are_bounded(api: ToxiproxyApiDriver, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftchaos.api.toxiproxy.collection.MAX_TOXICS", 2)
    await api.create()
    for name in ("a", "b"):
        await api.add("latency", name=name)
    status, answer = await api.call("POST", "/proxies/web/toxics", {"type": "latency"})
    assert (status, answer["error"]) == (409, "this peer has 2 toxics, which is the maximum")


def test_attribute_names_ignore_case_and_values_must_be_whole_numbers() -> None:
    body = {"TYPE": "latency", "Attributes": {"Latency": 5.0, "other": 1, "jitter": None}}
    toxic = with_attributes(parse_toxic(body), body)
    assert toxic.attributes == {"latency": 5, "jitter": 0}
    with pytest.raises(UsageError):
        with_attributes(toxic, {"attributes": {"latency": True}})
