"""Actions of the Chaos Toolkit: the functions of its extensions, and programs that it starts."""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import replace
from typing import Any, Final

from raftchaos.imports import chaos_mesh
from raftchaos.imports.chaos_machines import queue
from raftchaos.imports.commands import USUAL_RATE, Action, done_by
from raftchaos.imports.foreign import Part
from raftchaos.imports.http_requests import request
from raftchaos.imports.never_matters import NeverMatters
from raftchaos.imports.pods import NOBODY, chosen, labels_of, named, selected
from raftchaos.imports.shell import curl
from raftchaos.imports.toolkit_probes import command, function, provider_of, short
from raftchaos.imports.toolkit_toxics import TOXICS, by_api
from raftchaos.imports.units import whole


def is_action(part: Part) -> bool:
    """Whether an activity does something, whatever it is called."""
    return short(function(part.peek("provider"))) in _ACTIONS


def action(part: Part) -> Action | None:
    """What an activity does; None, with a remark, if nothing here does the same."""
    part.ignore(NeverMatters.DESCRIPTION)
    if "provider" not in part:
        part.lose("no `provider` says what it does")
        return None
    name, provider = provider_of(part)
    type_ = provider.text("type")
    if type_ == "process":
        return _process(provider)
    if type_ == "http":
        return by_api(provider) or Action(request=request(provider))
    arguments = provider.part("arguments")
    make = _ACTIONS.get(short(name))
    url = str(next(filter(None, map(arguments.peek, _URL_FIELDS)), ""))
    if make is None and _URL.match(url) and any(word in name for word in _SENDING):
        return Action(load={"url": arguments.text(*_URL_FIELDS), "requestsPerSecond": USUAL_RATE})
    if make is None:
        nearest = next((found for word, found in _NEAREST.items() if word in name), "a plug-in of your own (`custom`)")
        provider.lose(f"{name or f'the provider {type_}'} has no equivalent; the nearest is {nearest}")
        return None
    return make(arguments)


def _process(provider: Part) -> Action | None:
    words = command(provider)
    if sent := curl(words):
        for field, value in sent.items():
            provider.put(field, value)
        return by_api(provider) or Action(request=request(provider))
    done = done_by(words)
    if done is None:
        sends = words and words[0].rpartition("/")[2] in _SENDERS
        nearest = "`load`, which sends requests" if sends else "a plug-in of your own (`custom`)"
        provider.lose(f"{' '.join(words)[:80]!r} is not run; the nearest is {nearest}")
        return None
    provider.approximate("no command is run, so none is ended after this time", "timeout")
    return done.reported(provider)


def _pods(arguments: Part) -> dict[str, Any]:
    """The pods that chaosk8s selects: the first of them, `qty` of them, or all."""
    many: dict[str, int] = {"percent": 100}
    if arguments.flag("all"):
        arguments.approximate("`all` takes its place, there and here", "qty", "mode", "rand", "order")
    else:
        count = int(arguments.number("qty") or 1)
        share = arguments.choice("mode", ("fixed", "percentage")) == "percentage"
        many = {"percent": count} if share else {"count": count} if count > 1 else {}
        order = arguments.choice("order", ("alphabetic", "oldest"), "alphabetic")
        if not arguments.flag("rand"):
            arguments.decide(f"the pods are drawn here; there they are the first in the order {order!r}")
    named_ = "name_pattern" in arguments or "name" in arguments
    if "name_pattern" in arguments:
        arguments.lose("pods are selected by labels only; this selects more", "name_pattern")
    return _selected(arguments, named_, **many)


def _selected(arguments: Part, named_: bool, **many: int) -> dict[str, Any]:
    """The pods with these labels; those of the namespace if nothing else is said about them."""
    if not named_ and "label_selector" not in arguments and "label_selectors" not in arguments:
        return {"targetPods": {"namespace": arguments.text("ns") or "default", **many}}
    return selected(arguments, _labels(arguments), arguments.text("ns"), **many)


def _labels(arguments: Part) -> dict[str, str]:
    """The labels of the pods, or those that pods of a deployment of this name may have."""
    labels, name = labels_of(arguments.take("label_selector", "label_selectors")), arguments.text("name")
    if labels and name:
        arguments.decide(f"the labels select the pods, not the name {name}", "name")
    if not labels and name:
        arguments.leave_out(f"pods are selected by labels: does app={name} select those of {name}?")
        return {"app": name}
    if not labels:
        arguments.leave_out("no label selects the pods: set it in `targetPods`")
    return labels


def _kill(arguments: Part) -> Action:
    grace = arguments.number("grace_period")
    return Action([("pod_kill", {} if grace is None or grace < 0 else {"graceSeconds": grace})], _pods(arguments), 1)


def _inside(arguments: Part) -> Action:
    arguments.put("arguments", arguments.take("cmd"))
    arguments.approximate("no command is run, so none is ended after this time", "request_timeout")
    words, container = command(arguments), arguments.text("container_name")
    where, done = _pods(arguments), done_by(words)
    if done is None:
        arguments.leave_out(f"{' '.join(words)!r} is not run in pods; the nearest is process_kill or cpu_load")
        return Action()
    if container:
        where["targetPods"]["container"] = container
    return replace(done.reported(arguments), where=where)


def _key(arguments: Part, name: str) -> str:
    """By what an action in the same namespace ends this one."""
    return f"{arguments.peek('ns') or 'default'}/{name}"


def _ending(arguments: Part, name: str) -> Action:
    key = _key(arguments, name)
    arguments.take("ns")
    arguments.ignore(NeverMatters.API_PATH)
    return Action(ends=key)


def _denied(direction: str) -> Callable[[Part], Action]:
    """A network policy that lets nothing through one way."""

    def make(arguments: Part) -> Action:
        key = _key(arguments, direction)
        return Action([("partition", {"direction": direction})], _selected(arguments, False, percent=100), key=key)

    return make


def _allowed(direction: str) -> Callable[[Part], Action]:
    def make(arguments: Part) -> Action:
        return _ending(arguments, direction)

    return make


def _scaled(arguments: Part) -> Action:
    name, replicas = arguments.text("name"), arguments.number("replicas")
    arguments.put("name", name)
    where = selected(arguments, _labels(arguments), arguments.text("ns"))
    return Action([("scale", {"replicas": replicas or 0})], where, key=f"scale {name}", ends=f"scale {name}")


def _node(type_: str) -> Callable[[Part], Action]:
    def make(arguments: Part) -> Action:
        name = arguments.text("name")
        key = f"node {name or arguments.peek('label_selector') or ''}"
        if not type_:
            arguments.take("label_selector")  # which is in the key
            return Action(ends=key.strip())
        arguments.approximate("pods are evicted as long as the step lasts", "timeout", "delete_pods_with_local_storage")
        count = arguments.number("count")
        if "pod_label_selector" in arguments and "pod_namespace" in arguments:  # the nodes that they are on
            if name:
                arguments.leave_out(f"the nodes of these pods, also if they are not {name}")
            many = {"count": int(count)} if count else {"percent": 100}
            where = selected(arguments, arguments.text("pod_label_selector"), arguments.text("pod_namespace"), **many)
            return Action([(type_, {})], where, key=key)
        said = "" if name else arguments.text("label_selector")
        if not (name or said or count):
            arguments.leave_out("no node is named, and not all are taken here, but one: set `targetNodes`")
            count = 1
        if said and not labels_of(said):
            arguments.leave_out("no label selects the nodes: set it in `targetNodes`")
        nodes = {"names": [name]} if name else {"selector": labels_of(said) or dict(NOBODY)} if said else {}
        return Action([(type_, {})], {"targetNodes": {**nodes, "count": int(count)} if count else nodes}, key=key)

    return make


def _route(arguments: Part) -> tuple[str, str]:
    """The name and the namespace of the service that the first route leads to."""
    routes = arguments.parts("routes")
    there = routes[0].part("destination") if routes else arguments.part("destination")
    service = arguments.text("virtual_service_name")
    name, _, domain = (there.text("host") or service).partition(".")
    if service not in ("", name):
        arguments.decide(f"all requests to {name}, not only those through {service}", "virtual_service_name")
    there.approximate("all ports of the service", "port")
    there.lose("all pods of the service, not those of a subset", "subset")
    arguments.ignore(NeverMatters.API_PATH)
    return name, arguments.text("ns") or domain.partition(".")[0] or "default"


def _istio(arguments: Part) -> Action:
    """A fault of a route: of a part of the requests to the pods behind it."""
    name, namespace = _route(arguments)
    where = {"targetServices": [{"name": name, "namespace": namespace, "percent": 100}]}
    share = {"probability": (arguments.number("percentage", "percent") or 100) / 100}
    if delay := arguments.seconds("fixed_delay"):
        return Action(
            [("latency", {"latencyMs": whole(1000 * delay), **share})], where, key=f"delay {name} {namespace}"
        )
    error = {"statusCode": arguments.number("http_status") or 503, **share}
    return Action([("http_error", error)], where, key=f"abort {name} {namespace}")


def _no_istio(fault: str) -> Callable[[Part], Action]:
    return lambda arguments: Action(ends=" ".join((fault, *_route(arguments))))


def _resource(arguments: Part) -> Action:
    """A resource of Chaos Mesh, created as it stands."""
    arguments.ignore(NeverMatters.API_PATH)
    resource = arguments.part("resource")
    kind = resource.text("kind")
    resource.ignore(NeverMatters.RESOURCE)
    if kind not in chaos_mesh.KINDS:
        resource.lose(f"{kind or 'what is in a file'} is not known here: import it by itself")
        return Action()
    name, namespace = named(resource, kind, arguments.text("ns", default="default"))
    faults, where, seconds = chaos_mesh.effect(kind, resource.part("spec"), namespace)
    return Action(faults, where, seconds, key=f"{namespace}/{name}", waits=False)


def _mesh(kind: str, action_: str, *fields: str) -> Callable[[Part], Action]:
    """An action that makes a resource of Chaos Mesh."""

    def make(arguments: Part) -> Action:
        namespace, name = arguments.text("ns", default="default"), arguments.text("name")
        labels = arguments.take("label_selectors")
        arguments.put("selector", {"namespaces": arguments.texts("namespaces_selectors"), "labelSelectors": labels})
        arguments.put("value", arguments.take("mode_value"))
        arguments.put("externalTargets", arguments.texts("external_targets"))
        if there := labels_of(arguments.take("target_label_selectors")):
            spaces = arguments.texts("target_namespaces_selectors")
            arguments.put("target", {"selector": {"namespaces": spaces, "labelSelectors": there}})
        arguments.only("target_mode", "all", otherwise="the other end is all of these pods")
        said = {field_: arguments.take(field_) for field_ in fields}
        queue(arguments)
        arguments.ignore(NeverMatters.MESH_MEMORY)
        arguments.put("containerNames", arguments.texts("container_names"))
        arguments.put("action", action_)
        if kind == "StressChaos":
            arguments.put("stressors", {action_: said})
            arguments.put("stressngStressors", arguments.take("stressng_stressors"))
            arguments.put("duration", arguments.take("duration") or "30s")
        else:
            arguments.put(action_, said)
        faults = chaos_mesh.IN_PODS[kind](arguments, namespace)
        where, seconds = chosen(arguments, namespace), arguments.seconds("duration")
        return Action(faults, where, seconds, key=f"{namespace}/{name}", waits=False)

    return make


def _no_resource(arguments: Part) -> Action:
    return _ending(arguments, arguments.text("name"))


def _pause(arguments: Part) -> Action:
    return Action(wait=arguments.seconds("duration", "secs", "seconds") or 0)


_ACTIONS: Final[dict[str, Callable[[Part], Action]]] = {
    **TOXICS,
    "chaosk8s.create_custom_object": _resource,
    "chaosk8s.create_cluster_custom_object": _resource,
    "chaosk8s.delete_custom_object": _no_resource,
    "chaosk8s.delete_cluster_custom_object": _no_resource,
    "chaosk8s.deny_all_ingress": _denied("incoming"),
    "chaosk8s.deny_all_egress": _denied("outgoing"),
    "chaosk8s.remove_deny_all_ingress": _allowed("incoming"),
    "chaosk8s.remove_deny_all_egress": _allowed("outgoing"),
    "chaosk8s.scale_deployment": _scaled,
    "chaosk8s.scale_statefulset": _scaled,
    "chaosk8s.scale_microservice": _scaled,
    "chaosk8s.delete_deployment": _scaled,  # to none
    "chaosk8s.kill_microservice": _scaled,
    "chaosk8s.remove_statefulset": _scaled,
    "chaosk8s.drain_nodes": _node("node_drain"),
    "chaosk8s.cordon_node": _node("node_cordon"),
    "chaosk8s.uncordon_node": _node(""),
    "chaosk8s.exec_in_pods": _inside,
    "chaosk8s.terminate_pods": _kill,
    "chaosk8s.delete_pods": _kill,
    "chaosk8s.add_latency": _mesh("NetworkChaos", "delay", "latency", "jitter", "correlation"),
    "chaosk8s.set_loss": _mesh("NetworkChaos", "loss", "loss", "correlation"),
    "chaosk8s.duplicate_packets": _mesh("NetworkChaos", "duplicate", "duplicate"),
    "chaosk8s.corrupt_packets": _mesh("NetworkChaos", "corrupt", "corrupt"),
    "chaosk8s.reorder_packets": _mesh("NetworkChaos", "reorder", "reorder", "gap"),
    "chaosk8s.set_bandwidth": _mesh("NetworkChaos", "bandwidth", "rate"),
    "chaosk8s.delete_network_fault": _no_resource,
    "chaosk8s.stress_cpu": _mesh("StressChaos", "cpu", "workers", "load"),
    "chaosk8s.stress_memory": _mesh("StressChaos", "memory", "size"),
    "chaosk8s.delete_stressor": _no_resource,
    "chaosistio.add_delay_fault": _istio,
    "chaosistio.add_abort_fault": _istio,
    "chaosistio.remove_delay_fault": _no_istio("delay"),
    "chaosistio.remove_abort_fault": _no_istio("abort"),
    "time.sleep": _pause,
    "chaosaddons.idle_for": _pause,
    "chaosreliably.pause_execution": _pause,
    "chaosreliably.reliably_pause": _pause,
}
"""By package and function."""

_NEAREST: Final = {
    "chaosk8s.deployment.actions.rollout": "pod_kill of all pods",
    "actions.create_": "`kubectl apply` before; what an experiment took away comes back by itself",
    "start_microservice": "`kubectl apply` before; what an experiment took away comes back by itself",
    "delete_nodes": "node_drain",
    "service_endpoint": "partition, which cuts pods off",
    "chaosaws.ec2": "partition, which cuts a machine off",
    "chaosaws.fis": "partition, which cuts a machine off",
    "chaosazure.machine": "partition, which cuts a machine off",
    "dns": "dns_answer, which gives other addresses",
    "chaosgcp": "partition, which cuts a machine off",
    "chaosgremlin": "process_kill or partition",
    "chaosspring": "latency, http_error or process_kill",
    "fill_disk": "disk_fill",
    "docker": "process_kill or process_pause with `container`",
    "cpu": "cpu_load",
    "memory": "memory_pressure",
    "latency": "latency or network_delay",
    "delay": "latency or network_delay",
    "packet": "packet_loss",
    "load": "`load`, which sends requests",
    "k6": "`load`, which sends requests",
}
"""By a part of the name of a function."""

_URL_FIELDS: Final = ("url", "endpoint", "host")
_URL: Final = re.compile(r"https?://|\{\{")  # a variable may stand in its place

_SENDING: Final = ("load", "k6", "locust", "traffic")
"""Words in the names of functions that send requests."""

_SENDERS: Final = ("ab", "hey", "k6", "locust", "oha", "siege", "vegeta", "wrk")
