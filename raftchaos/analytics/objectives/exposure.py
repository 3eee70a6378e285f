"""Decides which faults can have moved a series from Prometheus, by what the series measures and where.

A fault changes the traffic, and that change travels with the calls from host to host. So any fault can move a load,
such as a latency, a queue or a number of connections. Memory and disks move only if the fault's traits say so, and
they, like the CPU, only on the fault's own host. A fault that is confined to namespaces moves nothing in the others.

Where the query or its labels do not tell, the fault counts. Two different names alone do not tell, since Prometheus may
know a host as `node-exporter`, or by the address of another network.
"""

import functools
import re
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from typing import Final, NamedTuple

from raftchaos.analytics.objectives.hosts import host_key, is_address
from raftchaos.analytics.recording.faults import KnownFault
from raftchaos.analytics.spec.objective import Objective, ObjectiveKind, PrometheusSource
from raftchaos.common import limits
from raftchaos.common.schema.fault_type import ALL_STORAGE, Storage
from raftchaos.probes.metrics.promql import PromQlError, Selector, find_matchers, find_selectors

_STORAGE_WORDS: Final[Mapping[Storage, frozenset[str]]] = {
    "memory": frozenset({"memory", "mem", "heap", "rss", "swap", "memstats"}),
    "disk": frozenset({"disk", "filesystem", "fs", "volume", "inode", "inodes"}),
}
"""The words by which exporters name the metrics of each storage."""
_STORAGE_ACTIVITY_WORDS: Final = frozenset({"io", "queue", "latency", "seconds"})
"""With one of these, a name such as `node_disk_io_now` describes how busy a storage is, and not how full."""
_HOST_WORDS: Final = frozenset({"cpu", "node"})
_NAMESPACE_LABELS: Final = ("namespace", "exported_namespace", "kubernetes_namespace", "k8s_namespace_name")
_HOST_LABELS: Final = ("node", "nodename", "host", "hostname", "host_name", "k8s_node_name")
_OUTSIDE_METRIC: Final = re.compile(r"(?:node|probe)_[^:]*")
"""The metrics of node_exporter and blackbox_exporter, whose namespace is not that of what they measure."""


class KnownHosts(NamedTuple):
    """The names and addresses by which hosts can be recognized."""

    of_peers: frozenset[str] = frozenset()
    of_series: frozenset[str] = frozenset()
    """Those in the labels of all series of one objective."""


@dataclass(frozen=True, kw_only=True)
class Exposure:
    """What a series measures, and where. An empty set sets no bound."""

    storage: frozenset[Storage]
    """The storage whose usage the series may be."""
    hosts: frozenset[str]
    """The names and addresses of the only host whose faults can move the series."""
    namespaces: frozenset[str]

    def is_moved_by(self, fault: KnownFault, known_hosts: KnownHosts) -> bool:
        """Return whether a fault can have moved the series."""
        if self.storage and self.storage.isdisjoint(fault.moved_storage):
            return False
        if self.namespaces and fault.namespaces and self.namespaces.isdisjoint(fault.namespaces):
            return False
        if _may_be_same_host(self.hosts, fault.hosts):
            return True
        is_host_of_other_peer = bool(self.hosts & known_hosts.of_peers)
        has_fault_other_series = bool(fault.hosts & known_hosts.of_series)
        return not (is_host_of_other_peer or has_fault_other_series)


def exposure_of(objective: Objective, labels: Mapping[str, str]) -> Exposure:
    """Return the exposure of the objective's series with these labels."""
    selectors = _selectors_of(objective.source.query) if isinstance(objective.source, PrometheusSource) else ()
    labels = {**_fixed_labels(selectors), **labels}
    namespaces = frozenset(labels[name] for name in _NAMESPACE_LABELS if labels.get(name))
    if any(_OUTSIDE_METRIC.fullmatch(selector.name) for selector in selectors):
        namespaces = frozenset()
    if objective.kind is not ObjectiveKind.SATURATION:
        return Exposure(storage=frozenset(), hosts=frozenset(), namespaces=namespaces)
    words = {word for selector in selectors for word in re.split(r"[\W_]", selector.name.lower())}
    is_rate = any(selector.is_counter_rate for selector in selectors)
    storage = frozenset() if is_rate else _storage_named_by(words)
    hosts: frozenset[str] = frozenset()
    if storage or words & _HOST_WORDS:
        # In Kubernetes, an `instance` is the address of a pod.
        host_labels = _HOST_LABELS if namespaces else (*_HOST_LABELS, "instance")
        hosts = frozenset(filter(None, (host_key(labels.get(name, "")) for name in host_labels)))
    return Exposure(storage=storage, hosts=hosts, namespaces=namespaces)


def _storage_named_by(words: set[str]) -> frozenset[Storage]:
    if words & _STORAGE_ACTIVITY_WORDS:
        return frozenset()
    named = frozenset(storage for storage, storage_words in _STORAGE_WORDS.items() if words & storage_words)
    return ALL_STORAGE if not named and "bytes" in words else named


@functools.lru_cache(limits.MAX_CLUSTER_OBJECTIVES)
def _selectors_of(query: str) -> tuple[Selector, ...]:
    try:
        return tuple(find_selectors(query))
    except PromQlError:
        return ()


def _fixed_labels(selectors: Collection[Selector]) -> dict[str, str]:
    """Return the labels that all selectors of a query require. They still hold if the query aggregates them away."""
    try:
        matchers = [find_matchers(selector.text.partition("{")[2]) for selector in selectors]
    except PromQlError:
        return {}
    shared = frozenset.intersection(*matchers) if matchers else ()
    return {label: value for label, operator, value in shared if operator == "="}


def _may_be_same_host(series_hosts: frozenset[str], fault_hosts: frozenset[str]) -> bool:
    """Return False only if both sides have a name, or both have an address, and they share none."""
    if series_hosts & fault_hosts:
        return True
    return {is_address(host) for host in series_hosts}.isdisjoint(is_address(host) for host in fault_hosts)
