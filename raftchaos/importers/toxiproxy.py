"""Translation of toxiproxy's configuration file, or of its response to `GET /proxies`, into raftchaos documents.

A *toxic* is toxiproxy's term for a fault on a proxy. The input is read through `SourceNode`, which tracks the fields
that have been consumed and collects remarks for the user.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from raftchaos.api.toxiproxy.errors import internal_proxy_name
from raftchaos.api.toxiproxy.toxics import DISABLING_FAULTS, STANDARD_ATTRIBUTES, parse_toxic, with_attributes
from raftchaos.errors import UsageError
from raftchaos.importers.builder import DEFAULT_DURATION_SECONDS, ExperimentBuilder, TranslatedFault
from raftchaos.importers.ignored_fields import IgnoredField
from raftchaos.importers.source_document import SourceNode
from raftchaos.importers.units import parse_number

_TOXIC_ONLY_PARAMETERS: Final = ("order", "data")
"""The fault parameters that only the toxiproxy API sets. They are removed from the translated faults.

An experiment needs no `order`, because its faults apply in the order in which it lists them.
"""


def translate(source: SourceNode) -> list[dict[str, Any]]:
    """Return an experiment whose faults are equivalent to the toxics and the disabled proxies in `source`.

    If there are no such faults, return the proxies instead, as a section of a peer's configuration file.
    """
    source.ignore(IgnoredField.TOXIPROXY)
    # The proxies are a list under `proxies`, a top-level list (`SourceNode` stores it under the key ""), or a mapping
    # from names to proxies.
    proxies_by_name = source.child("proxies") if isinstance(source.peek("proxies"), dict) else source
    proxy_nodes = (
        source.children("proxies")
        or source.children("")
        or [_take_named_proxy(proxies_by_name, name) for name in proxies_by_name.remaining_names]
    )
    proxies = []
    faults = []
    for proxy in proxy_nodes:
        name = internal_proxy_name(proxy.text("name"))
        settings = {"name": name, "listen": proxy.text("listen"), "upstream": proxy.text("upstream")}
        proxy.ignore(IgnoredField.TOXIPROXY)
        if not proxy.flag("enabled", default=True):
            faults += disabled_proxy_faults(name)
        for toxic in proxy.children("toxics"):
            faults += translate_toxic(toxic, name)
        proxies.append(settings)
    if not faults:
        source.note_approximation(
            "these are proxies, not experiments: put them in a peer's config file (`raftchaos peer --config`)"
        )
        return [{"proxies": proxies}]
    for proxy, settings in zip(proxy_nodes, proxies, strict=True):
        proxy.note_approximation(
            "create this proxy on the nodes: `raftchaos proxy add {name} {listen} {upstream}`".format(**settings)
        )
    source.note_approximation(f"toxics last until they are removed; these faults last {DEFAULT_DURATION_SECONDS:g} s")
    experiment = ExperimentBuilder("toxics")
    experiment.add_faults("toxics", faults, 0, DEFAULT_DURATION_SECONDS, {})
    return experiment.build(source)


def _take_named_proxy(proxies: SourceNode, name: str) -> SourceNode:
    """Consume the entry `name` of a mapping of proxies and return it. The key is the proxy's default name."""
    proxy = proxies.child(name)
    proxy.put("name", proxy.peek("name") or name)
    return proxy


def disabled_proxy_faults(proxy: str) -> list[TranslatedFault]:
    """Return the faults that imitate a proxy that is disabled in toxiproxy."""
    return [
        # The first of DISABLING_FAULTS is also `connection_refused`. It is used here without its parameters.
        ("connection_refused", {"proxy": proxy}),
        *((fault.type, {"proxy": proxy, **fault.parameters}) for fault in DISABLING_FAULTS[1:]),
    ]


def translate_toxic(toxic: SourceNode, proxy: str) -> list[TranslatedFault]:
    """Return a list with the one fault that is equivalent to a toxic.

    If the toxic is invalid, tell the user that it was not imported, and return an empty list.
    """
    # The toxic's name is only a label.
    toxic.ignore(IgnoredField.LABEL)
    body = {name: toxic.take(name) for name in ("type", "stream", "toxicity") if name in toxic}
    attributes = toxic.child("attributes")
    attribute_names = STANDARD_ATTRIBUTES.get(str(body.get("type")), attributes.remaining_names)
    body["attributes"] = {name: attributes.take(name) for name in attribute_names if name in attributes}
    try:
        return faults_for_toxic_body(body, proxy)
    except UsageError as error:
        toxic.report_lost(error.message)
        return []


def faults_for_toxic_body(body: Mapping[str, Any], proxy: str) -> list[TranslatedFault]:
    """Return a list with the one fault that is equivalent to a toxic.

    `body` is the body of the toxiproxy request that would create the toxic. Its numeric attributes may be strings.

    Raises:
        UsageError: The body does not describe a valid toxic.
    """
    attributes = body.get("attributes")
    if isinstance(attributes, Mapping):
        attributes = {
            name: value if parse_number(value) is None else parse_number(value) for name, value in attributes.items()
        }
        body = {**body, "attributes": attributes}
    [fault] = with_attributes(parse_toxic(body), body).faults()
    parameters = {name: value for name, value in fault.parameters.items() if name not in _TOXIC_ONLY_PARAMETERS}
    if parameters.get("probability") == 1:
        del parameters["probability"]
    return [(fault.type, {"proxy": proxy, **parameters})]


def is_configuration(source: SourceNode) -> bool:
    """Return whether the document is a list of toxiproxy proxies, or a mapping from names to proxies."""
    proxies = source.peek("") or source.peek("proxies")
    proxies_by_name = (
        proxies if isinstance(proxies, dict) else {name: source.peek(name) for name in source.remaining_names}
    )
    candidates = proxies if isinstance(proxies, list) else list(proxies_by_name.values())
    return bool(candidates) and all(isinstance(candidate, dict) and "upstream" in candidate for candidate in candidates)
