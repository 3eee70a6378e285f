"""Translation of Kubernetes metadata and pod selectors into the step fields that select targets.

A *placement* is a mapping of such fields, for example `{"targetPods": ...}`. A *quantity* says how many of the matching
pods are affected: `{"count": n}`, `{"percent": p}`, or an empty mapping for one pod. Reading a field of a `SourceNode`
*consumes* (removes) it.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any, Final

from raftchaos.importers.builder import TranslatedFault, hosts_parameter
from raftchaos.importers.ignored_fields import IgnoredField
from raftchaos.importers.source_document import SourceNode

PLACEHOLDER_SELECTOR: Final = {"app": "set-the-label"}
"""A selector that matches no pod. It replaces an untranslatable selector, so that the fault cannot hit every pod."""

_LABEL_REQUIREMENT: Final = re.compile(r"([\w./-]+)\s*(?:\s+in\s*\(([^)]*)\)|==?\s*([^\s,=]+))")
"""One requirement of a label selector: `app=shop`, `app == shop` or `app in (shop, cart)`."""

_HOSTNAME_LABEL: Final = "kubernetes.io/hostname"
"""The label that holds the name of a Kubernetes node."""


def take_name_and_namespace(source: SourceNode, default: str) -> tuple[str, str]:
    """Return the name and the namespace of a resource. `default` stands in for a missing name."""
    metadata = source.child("metadata")
    name = metadata.text("name", "generateName", default=default)
    namespace = metadata.text("namespace")
    annotations = metadata.child("annotations")
    annotations.expect_value(
        "experiment.chaos-mesh.org/pause",
        False,
        otherwise="paused in Chaos Mesh, but the imported experiment runs as soon as it is submitted",
    )
    annotations.ignore(IgnoredField.METADATA)
    metadata.ignore(IgnoredField.METADATA)
    return name, namespace or "default"


def pod_placement(source: SourceNode, labels: object, namespaces: str | list[str], **quantity: int) -> dict[str, Any]:
    """Return the placement for the pods that have `labels`. Without labels, the placement selects no pod.

    There may be several namespaces, or several values for a label. If the quantity is a percentage, it applies
    separately to each namespace and value. Otherwise only the first namespace and each label's first value are kept,
    and the rest are reported as not carried over.

    Args:
        labels: A mapping, or a selector such as `app=shop,tier=web`.
    """
    selector = parse_labels(labels) or dict(PLACEHOLDER_SELECTOR)
    target_pods: dict[str, Any] = {"namespace": namespaces or "default", "selector": selector, **quantity}
    for fields, name in ((target_pods, "namespace"), *((selector, name) for name in selector)):
        if isinstance(fields[name], list) and "percent" not in quantity:
            first, *others = fields[name]
            fields[name] = first
            if others:
                source.note_omission(f"only pods with {name}={first} are targeted; add a separate step for {others[0]}")
    return {"targetPods": target_pods}


def parse_labels(selector: object) -> dict[str, Any]:
    """Parse a mapping or a selector string into labels. `app in (shop, cart)` yields a list of values.

    The result is empty if a selector string uses any operator other than `=`, `==` and `in`.
    """
    if isinstance(selector, Mapping):
        return {
            str(name): (value or PLACEHOLDER_SELECTOR["app"]) if isinstance(value, list) else str(value)
            for name, value in selector.items()
        }
    labels: dict[str, Any] = {}
    text = str(selector or "")
    if _LABEL_REQUIREMENT.sub("", text).strip(" ,"):
        return {}  # Dropping a requirement such as `app!=shop` would select more pods.
    for name, alternatives, value in _LABEL_REQUIREMENT.findall(text):
        if alternatives:
            values = [word.strip() for word in alternatives.split(",")]
            labels[name] = values if len(values) > 1 else values[0]
        else:
            labels[name] = value
    return labels


def take_chaos_mesh_placement(spec: SourceNode, namespace: str) -> dict[str, Any]:
    """Consume the `selector`, `mode` and `value` of a Chaos Mesh resource, and return its placement."""
    selector = spec.child("selector")
    if "labelSelectors" in spec:  # Users often put this field next to `selector` instead of inside it.
        selector.put("labelSelectors", spec.take("labelSelectors"))
    field_selectors = selector.child("fieldSelectors")
    if name := field_selectors.text("metadata.name"):
        selector.put("pods", dict.fromkeys(selector.texts("namespaces", "namespace") or [namespace], name))
    if node := field_selectors.text("spec.nodeName"):
        selector.put("nodes", [node])
    quantity = take_quantity(spec, "one")
    names_by_namespace = selector.mapping("pods")
    if names_by_namespace:
        for unused_field in selector.remaining_names:
            selector.report_approximated("the pods are listed by name, so this selector has no effect", unused_field)
        placement = _placement_by_name(selector, names_by_namespace, quantity)
    else:
        placement = _placement_by_labels(selector, namespace, quantity, is_complete=not field_selectors.remaining_names)
    if names := spec.texts("containerNames"):
        placement["targetPods"]["container"] = names[0]
        if names[1:]:
            spec.note_omission(f"only the container {names[0]} is targeted, not {', '.join(names[1:])}")
    return placement


def _placement_by_name(
    selector: SourceNode, names_by_namespace: Mapping[str, object], quantity: Mapping[str, int]
) -> dict[str, Any]:
    """Return the placement for pods that are listed by namespace and name. Only the first namespace is used."""
    namespace, *other_namespaces = names_by_namespace
    names = names_by_namespace[namespace]
    if other_namespaces:
        selector.note_omission(
            f"only the pods of {namespace} are targeted; add a separate step for {other_namespaces[0]}"
        )
    pod_names = [str(name) for name in (names if isinstance(names, list) else [names])]
    # When pods are listed by name, an empty quantity means all of them rather than one.
    if quantity == {"percent": 100} or len(pod_names) == 1:
        quantity = {}
    elif not quantity:
        quantity = {"count": 1}
    return {"targetPods": {"namespace": str(namespace), "names": pod_names, **quantity}}


def _placement_by_labels(
    selector: SourceNode, namespace: str, quantity: Mapping[str, int], *, is_complete: bool
) -> dict[str, Any]:
    """Return the placement for pods that are selected by pod labels and node labels.

    Args:
        is_complete: False if the Chaos Mesh selector has other criteria that could not be translated.
    """
    namespaces = selector.texts("namespaces", "namespace") or [namespace]
    node_labels = parse_labels(selector.mapping("nodeSelectors"))
    node_names = selector.texts("nodes")
    if node_names:
        node_labels[_HOSTNAME_LABEL] = node_names[0]
    if node_names[1:]:
        selector.note_omission(
            f"only the pods on {node_names[0]} are targeted; add a separate step for {node_names[1]}"
        )
    labels, labels_are_complete = _take_labels(selector)
    placement = pod_placement(selector, labels, namespaces, **quantity)
    if not labels and is_complete and labels_are_complete:
        del placement["targetPods"]["selector"]  # As in Chaos Mesh, this selects every pod of the namespace.
    elif not labels:
        selector.note_omission("no labels are left to select pods by: set them in `targetPods`")
    if node_labels:
        placement["targetPods"]["nodeSelector"] = node_labels
    return placement


def take_quantity(spec: SourceNode, default_mode: str) -> dict[str, int]:
    """Consume the `mode` and `value` of a Chaos Mesh resource, and return the quantity."""
    mode = spec.choice("mode", ("one", "all", "fixed", "fixed-percent", "random-max-percent"), default_mode)
    if mode in ("one", "all"):
        spec.report_approximated(f"the mode {mode} takes no value, as in Chaos Mesh", "value")
        return {"percent": 100} if mode == "all" else {}
    count = int(spec.number("value") or 1)
    if mode == "random-max-percent":
        spec.note_approximation(f"always targets {count} %, not a random share of up to {count} %", "mode")
    return {"count": count} if mode == "fixed" else percent_quantity(spec, count, "value")


def percent_quantity(source: SourceNode, percent: float, name: str) -> dict[str, int]:
    """Return the quantity for a percentage of pods or nodes.

    For less than 100 percent, also report that Chaos Mesh rounds the number of targets down, whereas raftchaos rounds
    it up. The report points to the field `name` of `source`.
    """
    if percent < 100:
        source.note_approximation(
            f"{percent:g} % is rounded down in Chaos Mesh but up in raftchaos, which may add one target", name
        )
    return {"percent": int(percent)}


def _take_labels(selector: SourceNode) -> tuple[dict[str, str], bool]:
    """Consume a selector's labels. Return the labels, and whether they capture all of the selector's criteria."""
    label_selectors = selector.take("labelSelectors")
    labels = parse_labels(label_selectors)
    is_complete = bool(labels or not label_selectors)
    for rule in selector.children("expressionSelectors"):
        values = rule.texts("values")
        if (operator := rule.text("operator")) == "In" and values:
            labels[rule.text("key")] = values if values[1:] else values[0]
        else:
            rule.report_lost(f"the operator {operator} is not supported; without this rule, more pods are selected")
            is_complete = False
    selector.expect_value("podPhaseSelectors", ["Running"], otherwise="only running pods are selected")
    if "annotationSelectors" in selector:
        selector.report_lost(
            "pods are selected by labels and names only, so more pods may match", "annotationSelectors"
        )
        is_complete = False
    for name in [name for name in selector.remaining_names if isinstance(selector.peek(name), str)]:
        # Users often put labels next to `labelSelectors` instead of inside it.
        labels[name] = selector.text(name)
    return labels, is_complete


def move_port_to_placement(faults: list[TranslatedFault], placement: Mapping[str, Any]) -> list[TranslatedFault]:
    """Move the `port` parameter of HTTP faults into `placement`, and return the faults without that parameter."""
    if faults:
        _, first_parameters = faults[0]
        placement["targetPods"]["port"] = first_parameters["port"]
    return [
        (type_, {name: value for name, value in parameters.items() if name != "port"}) for type_, parameters in faults
    ]


def take_remote_endpoints(spec: SourceNode, namespace: str) -> list[dict[str, Any]]:
    """Return the parameters that select the remote end of a network fault, as one mapping for each remote port.

    Each mapping has the `hosts` and `ports` parameters. The hosts come from `externalTargets` and from `target`, which
    selects remote pods. raftchaos needs a host name for those pods, so the name of their service is guessed from their
    labels.
    """
    hosts_by_port: dict[int, list[str]] = {}
    for host, port in map(split_host_port, spec.texts("externalTargets")):
        hosts_by_port.setdefault(port, []).append(host)
    if "target" in spec:
        # Port 0 stands for all ports.
        host_names = hosts_by_port.setdefault(0, [])
        target = spec.child("target")
        target.expect_value("mode", "all", otherwise="the remote end always includes all of these pods")
        selector = target.child("selector")
        namespaces = selector.texts("namespaces", "namespace") or [namespace]
        label_values = list(parse_labels(selector.take("labelSelectors")).values())
        if label_values:
            names = [f"{label_values[0]}.{target_namespace}" for target_namespace in namespaces]
            host_names += names
            selector.note_omission(
                f"the remote end must be a host name: check that {', '.join(names)} is the service of these pods"
            )
        else:
            if not host_names:
                host_names.append("set-the-hosts.invalid")
            selector.note_omission("the host names of these pods are unknown: set `hosts`")
    return [
        {**hosts_parameter(host_names), **({"ports": port} if port else {})}
        for port, host_names in hosts_by_port.items()
    ] or [{}]


def split_host_port(address: str) -> tuple[str, int]:
    """Split an address or URL into its host or network and its port. The port is 0 if there is none."""
    scheme, _, authority = address.rpartition("://")
    authority = authority.partition("/")[0] if scheme else authority
    host, _, port = authority.rpartition(":")
    return (host, int(port)) if host and ":" not in host and port.isdecimal() else (authority, 0)
