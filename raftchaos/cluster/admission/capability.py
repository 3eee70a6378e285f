"""Decides whether a node can run a step of an experiment, using only the node's record in the cluster's registry.

The record lists the fault types that the node supports and the names of its proxies. The built-in catalog of fault
types is not consulted. That catalog varies between releases, and all nodes must reach the same decision.
"""

from collections.abc import Mapping, Sequence
from typing import Final

from raftchaos.cluster.state.registry import Node
from raftchaos.common.text import join_names
from raftchaos.faults.spec.resolved import ResolvedFault, ResolvedStep

PROXY_FAULT_TYPES: Final = frozenset({"latency", "http_error", "reset_peer"})
"""The fault types that need at least one proxy. If such a fault names no proxy, it applies to all of a node's proxies.

This set must never change, because nodes that run different releases would then reach different decisions. Proxy faults
that were added later are therefore not listed. For those, the node itself reports a missing proxy before the experiment
is accepted.
"""


def unsupported_reasons(node: Node, steps: Sequence[ResolvedStep]) -> list[str]:
    """Return the reasons why the node cannot run these steps, or an empty list if it can."""
    reasons = (reason for step in steps for fault in step.faults for reason in _reasons_for_fault(node, fault, step))
    return list(dict.fromkeys(reasons))


def unsupported_reasons_by_node(
    nodes: Mapping[str, Node], names: Sequence[str], steps: Sequence[ResolvedStep]
) -> dict[str, list[str]]:
    """Return `unsupported_reasons` for each node in `names`, leaving out the nodes that can run the steps."""
    reasons_by_node = {name: unsupported_reasons(nodes[name], steps) for name in names}
    return {name: reasons for name, reasons in reasons_by_node.items() if reasons}


def _reasons_for_fault(node: Node, fault: ResolvedFault, step: ResolvedStep) -> list[str]:
    if fault.type not in node.capabilities:
        supported = join_names(sorted(node.capabilities)) or "none"
        return [f"it does not support {fault.type} (it supports: {supported})"]
    if fault.common.proxies:
        proxies_note = f" (it has: {join_names(sorted(node.proxies), 3)})" if node.proxies else ""
        return [f"it has no proxy {name}{proxies_note}" for name in fault.common.proxies if name not in node.proxies]
    # The traffic of pods and the calls to a dependency are redirected, so they need no proxy on the node.
    if fault.type in PROXY_FAULT_TYPES and not node.proxies and not step.pod_rules and not fault.common.called:
        return [f"it has no proxy, and {fault.type} needs one"]
    return []
