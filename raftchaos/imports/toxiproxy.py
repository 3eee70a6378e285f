"""toxiproxy's configuration: a list of proxies, or its whole state with toxics, as `GET /proxies` answers."""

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

_INTERNAL: Final = ("order", "data")  # that only toxics have: in experiments their order is that of the faults


def translate(source: Part) -> list[dict[str, Any]]:
    """The proxies for the config file of a peer or, if they have toxics, an experiment with the same faults."""
    source.ignore(NeverMatters.TOXIPROXY)
    by_name = source.part("proxies") if isinstance(source.peek("proxies"), dict) else source
    listed = source.parts("proxies") or source.parts("") or [_named(by_name, name) for name in by_name.names]
    proxies = []
    faults = []
    for proxy in listed:
        name = node_name(proxy.text("name"))
        found = {"name": name, "listen": proxy.text("listen"), "upstream": proxy.text("upstream")}
        proxy.ignore(NeverMatters.TOXIPROXY)
        if not proxy.flag("enabled", default=True):
            faults += closed(name)
        for toxic in proxy.parts("toxics"):
            faults += toxic_fault(toxic, name)
        proxies.append(found)
    if not faults:
        source.decide("these are proxies, not experiments: for the config file of a peer (`raftchaos peer --config`)")
        return [{"proxies": proxies}]
    for proxy, found in zip(listed, proxies, strict=True):
        proxy.decide("needed on the nodes: `raftchaos proxy add {name} {listen} {upstream}`".format(**found))
    source.decide(f"toxics last until they are removed; these faults last {DEFAULT_SECONDS:g} s")
    experiment = Experiment("toxics")
    experiment.add("toxics", faults, 0, DEFAULT_SECONDS, {})
    return experiment.documents(source)


def _named(proxies: Part, name: str) -> Part:
    proxy = proxies.part(name)
    proxy.put("name", proxy.peek("name") or name)
    return proxy


def closed(proxy: str) -> list[Fault]:
    """The faults that do what toxiproxy does to a proxy that is disabled."""
    return [
        ("connection_refused", {"proxy": proxy}),
        *((fault.type, {"proxy": proxy, **fault.parameters}) for fault in DISABLED[1:]),
    ]


def toxic_fault(toxic: Part, proxy: str) -> list[Fault]:
    """The fault that does what a toxic does; none, with a remark, if there is no such toxic."""
    toxic.ignore(NeverMatters.LABEL)
    said = {name: toxic.take(name) for name in ("type", "stream", "toxicity") if name in toxic}
    attributes = toxic.part("attributes")
    known = ATTRIBUTES.get(str(said.get("type")), attributes.names)
    said["attributes"] = {name: attributes.take(name) for name in known if name in attributes}
    try:
        return fault_of(said, proxy)
    except UsageError as error:
        toxic.lose(error.message)
        return []


def fault_of(said: Mapping[str, Any], proxy: str) -> list[Fault]:
    """The fault for the body that makes a toxic, in which numbers may be texts. Raises `UsageError`."""
    attributes = said.get("attributes")
    if isinstance(attributes, Mapping):
        attributes = {name: value if number(value) is None else number(value) for name, value in attributes.items()}
        said = {**said, "attributes": attributes}
    [fault] = with_attributes(read_toxic(said), said).faults()
    parameters = {name: value for name, value in fault.parameters.items() if name not in _INTERNAL}
    if parameters.get("probability") == 1:
        del parameters["probability"]
    return [(fault.type, {"proxy": proxy, **parameters})]


def is_configuration(source: Part) -> bool:
    """Whether this is a list of proxies, or a mapping of them by name."""
    listed = source.peek("") or source.peek("proxies")
    by_name = listed if isinstance(listed, dict) else {name: source.peek(name) for name in source.names}
    found = listed if isinstance(listed, list) else list(by_name.values())
    return bool(found) and all(isinstance(item, dict) and "upstream" in item for item in found)
