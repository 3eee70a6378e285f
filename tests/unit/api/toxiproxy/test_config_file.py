"""Tests of the file for toxiproxy's option `-config`, and of the proxies that remain from before a restart."""

import json
from pathlib import Path
from typing import Any

import pytest

from raftchaos.api.toxiproxy.backend import PeerToxiproxyBackend
from raftchaos.api.toxiproxy.collection import ProxyCollection
from raftchaos.api.toxiproxy.config_file import load_config_file
from raftchaos.common.errors import Conflict, HostEnvironmentError, UsageError
from tests.support.toxiproxy_api import UPSTREAM_ADDRESS, ToxiproxyApiDriver


def entry(name: object, listen: str = "127.0.0.1:0", **fields: Any) -> dict[str, Any]:
    return {"name": name, "listen": listen, "upstream": UPSTREAM_ADDRESS, **fields}


async def restart(api: ToxiproxyApiDriver, folder: Path, config: object) -> ProxyCollection:
    """Return a new collection of the peer's existing proxies, after loading a file with this text or JSON value."""
    collection = ProxyCollection(PeerToxiproxyBackend(api.node, api.own, used_by_task=lambda _: False), api.own)
    path = folder / "toxiproxy.json"
    path.write_text(config if isinstance(config, str) else json.dumps(config))
    await load_config_file(path, collection)
    return collection


async def test_a_renamed_proxy_keeps_its_port(api: ToxiproxyApiDriver, tmp_path: Path) -> None:
    listen = (await api.create("old"))["listen"]
    collection = await restart(api, tmp_path, [entry("new", listen)])
    assert api.node.names() == ("new",)
    assert collection.proxy("new")["listen"] == listen


async def test_two_proxies_can_swap_their_ports(api: ToxiproxyApiDriver, tmp_path: Path) -> None:
    first, second = [(await api.create(name))["listen"] for name in "ab"]
    collection = await restart(api, tmp_path, [entry("a", second), entry("b", first)])
    assert {name: proxy["listen"] for name, proxy in collection.proxies().items()} == {"a": second, "b": first}


async def test_a_client_gets_the_port_of_a_proxy_from_a_previous_run(api: ToxiproxyApiDriver, tmp_path: Path) -> None:
    listen = (await api.create("old"))["listen"]
    collection = await restart(api, tmp_path, [])
    await collection.create(entry("new", listen.replace("127.0.0.1", "localhost")))
    assert api.node.names() == ("new",)


async def test_proxies_of_the_file_and_of_the_user_keep_their_ports(api: ToxiproxyApiDriver, tmp_path: Path) -> None:
    unchanged = (await api.create("unchanged"))["listen"]
    own = (await api.node.add("own", "127.0.0.1:0", UPSTREAM_ADDRESS)).listen
    collection = await restart(api, tmp_path, [entry("unchanged", unchanged), entry("own", own)])
    for listen in unchanged, own:
        with pytest.raises(HostEnvironmentError):
            await collection.create(entry("new", listen))
    with pytest.raises(Conflict):
        await collection.create(entry("unchanged"))
    assert api.node.names() == ("own", "unchanged")


async def test_an_unusable_host_removes_no_proxy_with_the_same_port(api: ToxiproxyApiDriver, tmp_path: Path) -> None:
    listen = (await api.create("old"))["listen"]
    with pytest.raises(HostEnvironmentError):
        await restart(api, tmp_path, [entry("new", listen.replace("127.0.0.1", "192.0.2.1"))])
    assert api.node.names() == ("old",)


async def test_the_file_disables_a_proxy_from_a_previous_run(api: ToxiproxyApiDriver, tmp_path: Path) -> None:
    listen = (await api.create("web"))["listen"]
    collection = await restart(api, tmp_path, [entry("web", listen, enabled=False)])
    assert collection.proxy("web")["enabled"] is False
    assert api.node.names() == (), "a proxy that was created disabled has no port"


@pytest.mark.parametrize(
    ("config", "message"),
    [
        ("", "FILE: found nothing, expected JSON"),
        ("[", "FILE: invalid JSON"),
        ({}, "FILE: expected a list"),
        ([entry("a"), 5], "proxy 2 in FILE: the entry is not an object"),
        ([entry(5)], "proxy 1 in FILE: name is 5, expected a string"),
        ([entry("a"), {"name": "b"}], 'the proxy "b" in FILE: missing required field: upstream'),
        ([entry("a", enabled="no")], 'the proxy "a" in FILE: enabled is "no", expected true or false'),
        ([entry("a"), entry("b", upstream="nowhere")], 'the proxy "b" in FILE: '),
    ],
)
async def test_an_error_names_the_file_and_the_proxy(
    api: ToxiproxyApiDriver, tmp_path: Path, config: object, message: str
) -> None:
    with pytest.raises(UsageError) as caught:
        await restart(api, tmp_path, config)
    assert caught.value.message.replace(str(tmp_path / "toxiproxy.json"), "FILE").startswith(f"cannot load {message}")


async def test_a_port_that_is_in_use_is_reported_with_its_proxy(api: ToxiproxyApiDriver, tmp_path: Path) -> None:
    listen = (await api.create("a"))["listen"]
    with pytest.raises(HostEnvironmentError, match=r'the proxy "b" in .*toxiproxy\.json: cannot listen on') as caught:
        await restart(api, tmp_path, [entry("a", listen), entry("b", listen)])
    assert "choose another port" in str(caught.value.hint)
