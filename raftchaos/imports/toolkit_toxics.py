"""toxiproxy as experiments of the Chaos Toolkit use it: by functions, by its API and by its command."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from typing import Final

from raftchaos.api.toxiproxy.errors import node_name
from raftchaos.imports.commands import Action
from raftchaos.imports.foreign import Part
from raftchaos.imports.never_matters import NeverMatters
from raftchaos.imports.toxiproxy import closed, toxic_fault

_API: Final = re.compile(
    r"https?://[^/]+/(?:reset|proxies/(?P<proxy>[^/]+)(?P<toxics>/toxics(?:/(?P<toxic>[^/]+))?)?)/?"
)


def toxic(arguments: Part, proxy: str, name: str = "") -> Action:
    """Adds a toxic to a proxy."""
    name = name or str(arguments.peek("name") or f"{arguments.peek('type')}_{arguments.peek('stream') or 'downstream'}")
    return Action(toxic_fault(arguments, proxy), key=f"{proxy}/{name}")


def changed(proxy: str, enabled: bool) -> Action:
    """Disables a proxy, or enables it again."""
    return Action(ends=proxy) if enabled else Action(closed(proxy), key=proxy)


def by_api(provider: Part) -> Action | None:
    """What a request to the API of toxiproxy does; None if it is another one."""
    found = _API.fullmatch(str(provider.peek("url")))
    method = str(provider.peek("method") or "GET").upper()
    if found is None or method == "GET":
        return None
    provider.take("url")
    provider.take("method")
    provider.ignore(NeverMatters.TOXIPROXY_REQUEST)
    said = provider.part("arguments")
    if not found["proxy"]:
        return Action(ends="*")
    proxy = node_name(found["proxy"])
    if found["toxics"]:
        return Action(ends=f"{proxy}/{found['toxic']}") if method == "DELETE" else toxic(said, proxy)
    return changed(proxy, said.flag("enabled", default=True) if method != "DELETE" else False)


def _toxic(type_: str = "", **attributes: str) -> Callable[[Part], Action]:
    """An action that adds a toxic; its attributes by the names of the function's arguments."""

    def make(arguments: Part) -> Action:
        proxy, name = node_name(arguments.text("for_proxy")), arguments.text("toxic_name")
        if type_:
            arguments.put("attributes", {ours: arguments.take(theirs) or 0 for theirs, ours in attributes.items()})
            arguments.put("type", type_)
        else:
            arguments.put("type", arguments.take("toxic_type"))
        return toxic(arguments, proxy, name)

    return make


def _no_toxic(arguments: Part) -> Action:
    return Action(ends=f"{node_name(arguments.text('for_proxy'))}/{arguments.text('toxic_name')}")


def _proxy(enabled: bool) -> Callable[[Part], Action]:
    return lambda arguments: changed(node_name(arguments.text("proxy_name")), enabled)


def _new_proxy(arguments: Part) -> Action:
    name, there = arguments.text("proxy_name"), f"{arguments.text('upstream_host')}:{arguments.text('upstream_port')}"
    here = f"{arguments.text('listen_host', default='0.0.0.0')}:{arguments.text('listen_port', default='0')}"
    arguments.only("enabled", True, otherwise="a proxy relays as soon as it is added")
    arguments.decide(f"needed on the nodes: `raftchaos proxy add {node_name(name)} {here} {there}`")
    return Action()


TOXICS: Final[Mapping[str, Callable[[Part], Action]]] = {
    "chaostoxi.create_toxic": _toxic(),
    "chaostoxi.create_latency_toxic": _toxic("latency", latency="latency", jitter="jitter"),
    "chaostoxi.create_bandwith_degradation_toxic": _toxic("bandwidth", rate="rate"),
    "chaostoxi.create_slow_connection_close_toxic": _toxic("slow_close", delay="delay"),
    "chaostoxi.create_timeout_toxic": _toxic("timeout", timeout="timeout"),
    "chaostoxi.create_slicer_toxic": _toxic(
        "slicer", average_size="average_size", size_variation="size_variation", delay="delay"
    ),
    "chaostoxi.create_limiter_toxic": _toxic("limit_data", bytes_limit="bytes"),
    "chaostoxi.delete_toxic": _no_toxic,
    "chaostoxi.create_proxy": _new_proxy,
    "chaostoxi.disable_proxy": _proxy(False),
    "chaostoxi.delete_proxy": _proxy(False),
    "chaostoxi.enable_proxy": _proxy(True),
    "chaostoxi.modify_proxy": lambda arguments: changed(
        node_name(arguments.text("proxy_name")), arguments.flag("enabled", default=True)
    ),
    "chaostoxi.reset": lambda _: Action(ends="*"),
}
"""By package and function."""
