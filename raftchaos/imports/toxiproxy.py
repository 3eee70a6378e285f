"""The translator for toxiproxy's configuration file, and for its state as `GET /proxies` returns it."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from raftchaos.api.toxiproxy.errors import node_name
from raftchaos.api.toxiproxy.toxics import ATTRIBUTES, DISABLED, read_toxic, with_attributes
from raftchaos.errors import UsageError
from raftchaos.imports.experiment import DEFAULT_SECONDS, Experiment, Fault
from raftchaos.imports.foreign import Part
from raftchaos.imports.never_matters import NeverMatters
from raftchaos.imports.units import number

_INTERNAL: Final = ("order", "data")
"""Parameters that only toxics have. In an experiment, faults apply in the order in which they are listed."""


def translate(source: Part) -> list[dict[str, Any]]:
    """Return an experiment with the equivalent faults or, if there are none, the proxies as peer configuration."""
    source.ignore(NeverMatters.TOXIPROXY)
    by_name = source.part("proxies") if isinstance(source.peek("proxies"), dict) else source
    proxy_nodes = source.parts("proxies") or source.parts("") or [_named(by_name, name) for name in by_name.names]
    proxies = []
    faults = []
    for proxy in proxy_nodes:
        name = node_name(proxy.text("name"))
        settings = {"name": name, "listen": proxy.text("listen"), "upstream": proxy.text("upstream")}
        proxy.ignore(NeverMatters.TOXIPROXY)
        if not proxy.flag("enabled", default=True):
            faults += closed(name)
        for toxic in proxy.parts("toxics"):
            faults += toxic_fault(toxic, name)
        proxies.append(settings)
    if not faults:
        source.decide("these are proxies, not experiments: for the config file of a peer (`raftchaos peer --config`)")
        return [{"proxies": proxies}]
    for proxy, settings in zip(proxy_nodes, proxies, strict=True):
        proxy.decide("needed on the nodes: `raftchaos proxy add {name} {listen} {upstream}`".format(**settings))
    source.decide(f"toxics last until they are removed; these faults last {DEFAULT_SECONDS:g} s")
    experiment = Experiment("toxics")
    experiment.add("toxics", faults, 0, DEFAULT_SECONDS, {})
    return experiment.documents(source)


def _named(proxies: Part, name: str) -> Part:
    proxy = proxies.part(name)
    proxy.put("name", proxy.peek("name") or name)
    return proxy


def closed(proxy: str) -> list[Fault]:
    """Return the faults that imitate a disabled toxiproxy proxy."""
    return [
        ("connection_refused", {"proxy": proxy}),
        *((fault.type, {"proxy": proxy, **fault.parameters}) for fault in DISABLED[1:]),
    ]


def toxic_fault(toxic: Part, proxy: str) -> list[Fault]:
    """Return the fault that is equivalent to a toxic. An invalid toxic is reported as lost and yields no fault."""
    toxic.ignore(NeverMatters.LABEL)
    body = {name: toxic.take(name) for name in ("type", "stream", "toxicity") if name in toxic}
    attributes = toxic.part("attributes")
    attribute_names = ATTRIBUTES.get(str(body.get("type")), attributes.names)
    body["attributes"] = {name: attributes.take(name) for name in attribute_names if name in attributes}
    try:
        return fault_of(body, proxy)
    except UsageError as error:
        toxic.lose(error.message)
        return []


def fault_of(body: Mapping[str, Any], proxy: str) -> list[Fault]:
    """Return the fault for the body of a request that creates a toxic. Numbers may be given as strings.

    Raises:
        UsageError: The body does not describe a valid toxic.
    """
    attributes = body.get("attributes")
    if isinstance(attributes, Mapping):
        attributes = {name: value if number(value) is None else number(value) for name, value in attributes.items()}
        body = {**body, "attributes": attributes}
    [fault] = with_attributes(read_toxic(body), body).faults()
    parameters = {name: value for name, value in fault.parameters.items() if name not in _INTERNAL}
    if parameters.get("probability") == 1:
        del parameters["probability"]
    return [(fault.type, {"proxy": proxy, **parameters})]


def is_configuration(source: Part) -> bool:
    """Return whether the document is a list of toxiproxy proxies, or a mapping from names to proxies."""
    proxies = source.peek("") or source.peek("proxies")
    by_name = proxies if isinstance(proxies, dict) else {name: source.peek(name) for name in source.names}
    candidates = proxies if isinstance(proxies, list) else list(by_name.values())
    return bool(candidates) and all(isinstance(candidate, dict) and "upstream" in candidate for candidate in candidates)
