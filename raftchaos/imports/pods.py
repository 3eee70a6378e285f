"""Pods of Kubernetes as other tools select them."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any, Final

from raftchaos.imports.experiment import Fault, hosts
from raftchaos.imports.foreign import Part
from raftchaos.imports.never_matters import NeverMatters

NOBODY: Final = {"app": "set-the-label"}
"""Selects no pods: whoever selects by other means gets no fault, not one on every pod."""

_LABEL: Final = re.compile(r"([\w./-]+)\s*(?:\s+in\s*\(([^)]*)\)|==?\s*([^\s,=]+))")
"""One of a selector as text: app=shop, app == shop, app in (shop, cart)."""

_NODE: Final = "kubernetes.io/hostname"
"""The label that every node of Kubernetes has."""


def named(source: Part, default: str) -> tuple[str, str]:
    """Return the name and the namespace of a resource. `default` stands in for a missing name."""
    metadata = source.part("metadata")
    name = metadata.text("name", "generateName", default=default)
    namespace = metadata.text("namespace")
    notes = metadata.part("annotations")
    notes.only(
        "experiment.chaos-mesh.org/pause", False, otherwise="it is paused there; here it runs when it is submitted"
    )
    notes.ignore(NeverMatters.METADATA)
    metadata.ignore(NeverMatters.METADATA)
    return name, namespace or "default"


def selected(part: Part, labels: object, spaces: str | list[str], **how_many: int) -> dict[str, Any]:
    """The fields of a step for pods with these labels, a mapping or text such as `app=shop,tier=web`. Without labels
    they select nothing. Of several namespaces, or values of a label, a share of the pods is taken of each, but a number
    of them only of the first."""
    selector = labels_of(labels) or dict(NOBODY)
    found: dict[str, Any] = {"namespace": spaces or "default", "selector": selector, **how_many}
    for values, name in ((found, "namespace"), *((selector, name) for name in selector)):
        if isinstance(values[name], list) and "percent" not in how_many:
            first, *others = values[name]
            values[name] = first
            if others:
                part.leave_out(f"only pods with {name}={first}; a step of its own can do the same to {others[0]}")
    return {"targetPods": found}


def labels_of(said: object) -> dict[str, Any]:
    """Labels by name; the value is a list if it may be one of several, as in `app in (shop, cart)`. None if there is
    more to it than that."""
    if isinstance(said, Mapping):
        return {
            str(name): (value or NOBODY["app"]) if isinstance(value, list) else str(value)
            for name, value in said.items()
        }
    found: dict[str, Any] = {}
    text = str(said or "")
    if _LABEL.sub("", text).strip(" ,"):
        return {}  # without `app!=shop`, the rest would select more pods
    for name, choice, value in _LABEL.findall(text):
        values = [word.strip() for word in choice.split(",")]
        found[name] = (values if values[1:] else values[0]) if choice else value
    return found


def chosen(spec: Part, namespace: str) -> dict[str, Any]:
    """The fields of a step for a resource of Chaos Mesh, by its selector, mode and value."""
    selector = spec.part("selector")
    if "labelSelectors" in spec:  # one step too far to the left, as often seen
        selector.put("labelSelectors", spec.take("labelSelectors"))
    fields = selector.part("fieldSelectors")
    if name := fields.text("metadata.name"):
        selector.put("pods", dict.fromkeys(selector.texts("namespaces", "namespace") or [namespace], name))
    if node := fields.text("spec.nodeName"):
        selector.put("nodes", [node])
    many = how_many(spec, "one")
    by_name = selector.mapping("pods")
    if by_name:
        for other in selector.names:
            selector.approximate("the pods are named, so this selects nothing", other)
        found = _by_name(selector, by_name, many)
    else:
        found = _by_labels(selector, namespace, many, complete=not fields.names)
    if names := spec.texts("containerNames"):
        found["targetPods"]["container"] = names[0]
        if names[1:]:
            spec.leave_out(f"only the container {names[0]}, not {', '.join(names[1:])}")
    return found


def _by_name(selector: Part, by_name: Mapping[str, object], how_many: Mapping[str, int]) -> dict[str, Any]:
    """The fields for pods that are named, by their namespace."""
    (namespace, names), *others = by_name.items()
    if others:
        selector.leave_out(f"only the pods of {namespace}; a step of its own can do the same in {others[0][0]}")
    named = [str(name) for name in (names if isinstance(names, list) else [names])]
    if how_many == {"percent": 100} or len(named) == 1:
        how_many = {}
    elif not how_many:
        how_many = {"count": 1}
    return {"targetPods": {"namespace": str(namespace), "names": named, **how_many}}


def _by_labels(selector: Part, namespace: str, how_many: Mapping[str, int], *, complete: bool) -> dict[str, Any]:
    """The fields for pods that are selected by their labels, and those of their nodes; not `complete`: by more."""
    namespaces = selector.texts("namespaces", "namespace") or [namespace]
    nodes = labels_of(selector.mapping("nodeSelectors"))
    names = selector.texts("nodes")
    if names:
        nodes[_NODE] = names[0]
    if names[1:]:
        selector.leave_out(f"only the pods on {names[0]}; a step of its own can do the same on {names[1]}")
    labels, only = _labels(selector)
    found = selected(selector, labels, namespaces, **how_many)
    if not labels and complete and only:
        del found["targetPods"]["selector"]  # all pods of the namespace, as there
    elif not labels:
        selector.leave_out("no labels are left to select pods by: set them in `targetPods`")
    if nodes:
        found["targetPods"]["nodeSelector"] = nodes
    return found


def how_many(spec: Part, usual: str) -> dict[str, int]:
    """The field for the `mode` and `value` of Chaos Mesh; none for one."""
    mode = spec.choice("mode", ("one", "all", "fixed", "fixed-percent", "random-max-percent"), usual)
    if mode in ("one", "all"):
        spec.approximate(f"the mode {mode} has no value, there or here", "value")
        return {"percent": 100} if mode == "all" else {}
    count = int(spec.number("value") or 1)
    if mode == "random-max-percent":
        spec.decide(f"always {count} % of them, not a part of that which is drawn", "mode")
    return {"count": count} if mode == "fixed" else share_of(spec, count, "value")


def share_of(part: Part, percent: float, name: str) -> dict[str, int]:
    """The field for a percentage of pods or nodes, which was in the field `name`."""
    if percent < 100:
        part.decide(f"{percent:g} % are rounded down there, and up here: this may be one more", name)
    return {"percent": int(percent)}


def _labels(selector: Part) -> tuple[dict[str, str], bool]:
    """The labels that select the pods, and whether nothing else did."""
    said = selector.take("labelSelectors")
    labels = labels_of(said)
    complete = bool(labels or not said)
    for rule in selector.parts("expressionSelectors"):
        values = rule.texts("values")
        if (operator := rule.text("operator")) == "In" and values:
            labels[rule.text("key")] = values if values[1:] else values[0]
        else:
            rule.lose(f"pods are selected by the values of labels, not by {operator}; without it, more are selected")
            complete = False
    selector.only("podPhaseSelectors", ["Running"], otherwise="only running pods are selected")
    if "annotationSelectors" in selector:
        selector.lose("pods are selected by labels and names only; this selects more", "annotationSelectors")
        complete = False
    for name in [name for name in selector.names if isinstance(selector.peek(name), str)]:
        labels[name] = selector.text(name)  # one step too far to the left, as often seen
    return labels, complete


def on_port(faults: list[Fault], where: Mapping[str, Any]) -> list[Fault]:
    """The same faults of HTTP, whose `port` is said with the pods."""
    if faults:
        where["targetPods"]["port"] = faults[0][1]["port"]
    return [(type_, {name: value for name, value in said.items() if name != "port"}) for type_, said in faults]


def other_ends(spec: Part, namespace: str) -> list[dict[str, Any]]:
    """The parameters of network faults for the other end, those of each port apart: names outside the cluster, or the
    services of the selected pods."""
    by_port: dict[int, list[str]] = {}
    for host, port in map(address_of, spec.texts("externalTargets")):
        by_port.setdefault(port, []).append(host)
    if "target" in spec:
        found = by_port.setdefault(0, [])
        target = spec.part("target")
        target.only("mode", "all", otherwise="the other end is all of these pods")
        selector = target.part("selector")
        spaces = selector.texts("namespaces", "namespace") or [namespace]
        words = list(labels_of(selector.take("labelSelectors")).values())
        if words:
            names = [f"{words[0]}.{space}" for space in spaces]
            found += names
            selector.leave_out(f"the other end is a host here: is {', '.join(names)} the service of these pods?")
        else:
            found += [] if found else ["set-the-hosts.invalid"]
            selector.leave_out("which hosts these pods have is not known here: set `hosts`")
    return [{**hosts(found), **({"ports": port} if port else {})} for port, found in by_port.items()] or [{}]


def address_of(said: str) -> tuple[str, int]:
    """Host or network, and port, or 0, of what may be a URL."""
    scheme, _, rest = said.rpartition("://")
    rest = rest.partition("/")[0] if scheme else rest
    host, _, port = rest.rpartition(":")
    return (host, int(port)) if host and ":" not in host and port.isdecimal() else (rest, 0)
