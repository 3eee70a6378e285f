"""Resolves the targets of a step on this node, and checks the permission to affect each of them.

To *resolve* a step is to find the targets of its faults. A step is resolved on three occasions: during a dry run,
before the cluster's leader lets the step start, and when its faults are injected. This module is the only caller of
`Fault.resolve`, so no fault can bypass the permission check or the safeguards for traffic.
"""

import asyncio
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Final, NamedTuple

from raftchaos.common import limits
from raftchaos.common.errors import NodeTooSlow, NotFound, Refused
from raftchaos.common.schema.fault_type import Parameters
from raftchaos.faults.base import Fault, NodeContext
from raftchaos.faults.kubernetes.authorization import Authorizer
from raftchaos.faults.proxy_adapter.managed import find_tls_passthrough_proxies
from raftchaos.faults.runtime.error_guard import wrap_unexpected_errors
from raftchaos.faults.runtime.injection import TargetReporter
from raftchaos.faults.spec.resolved import ResolvedStep
from raftchaos.faults.spec.traffic_access import check_access
from raftchaos.proxy.control.interface import ProxyControl

TARGET_LOOKUP_TIMEOUT: Final = 10.0
"""A slower lookup counts as hung, for example on a file system whose server is gone."""


class DecodedFault(NamedTuple):
    """A fault of a step: its implementation on this node, and its typed parameters."""

    fault: Fault
    parameters: Parameters


class TargetResolver:
    """Resolves targets on one node. It has a dedicated thread pool, so a hung lookup cannot delay reverting a fault."""

    def __init__(
        self,
        node: str,
        proxy: ProxyControl,
        proxies: Callable[[], Iterable[str]],
        permission: Authorizer | None,
        *,
        allows_link_local: bool,
    ) -> None:
        """Create a resolver.

        Args:
            proxies: Returns the current names of the node's proxies.
            permission: Checks each target. If it is None, every target is allowed.
            allows_link_local: Whether faults may read or change the traffic to link-local addresses.
        """
        self._allows_link_local = allows_link_local
        self._node = node
        self._proxy = proxy
        self._proxy_names = proxies
        self._authorize: Authorizer = permission or (lambda *_: None)
        self._threads = ThreadPoolExecutor(limits.MAX_TARGET_LOOKUPS, "target-lookup")

    async def resolve(
        self, step: ResolvedStep, faults: Sequence[DecodedFault], report: TargetReporter, *, is_poll: bool = False
    ) -> list[tuple[str, ...]]:
        """Resolve and authorize the targets of each fault of a step.

        The work runs in a thread, because /proc, the kernel or a container runtime may be slow.

        Args:
            report: Converts the targets of one fault to its result, which is either the targets themselves or the text
                of a dry run.
            is_poll: See `NodeContext`.

        Returns:
            One result per fault.
        """
        # These proxies relay TLS connections without decrypting them.
        passthrough_proxies = await find_tls_passthrough_proxies(self._proxy, faults)
        pods = step.pods_on(self._node)
        if step.pods and not pods:
            raise NotFound(f"none of the pods of the step {step.name!r} is on this node")
        node_context = NodeContext(
            self._node,
            tuple(sorted(self._proxy_names())),
            step.disabled_safeguards,
            passthrough_proxies,
            pods,
            protected_namespaces=step.impersonation.protected_namespaces if step.impersonation else (),
            verdict_traffic=step.verdict_traffic,
            environment=step.environment,
            restarted_services=(step.restarted_services - step.restarted_in_pods) | step.also_restarted,
            max_pods=step.max_pods,
            is_poll=is_poll,
        )

        def resolve_all() -> list[tuple[str, ...]]:
            return [self._resolve_fault(fault, parameters, node_context, step, report) for fault, parameters in faults]

        return await self._run_in_thread(resolve_all, step)

    def _resolve_fault(
        self, fault: Fault, parameters: Parameters, node: NodeContext, step: ResolvedStep, report: TargetReporter
    ) -> tuple[str, ...]:
        with wrap_unexpected_errors(Refused, fault.type):
            targets = fault.resolve(parameters, node)
            for target in targets:
                self._authorize(target, parameters, node, step)
                access = fault.traffic_access(parameters, target)
                check_access(access, step.consents, allows_link_local=self._allows_link_local)
            return report(fault, parameters, targets)

    async def check(self, step: ResolvedStep, target: str, parameters: Parameters) -> None:
        """Check the permission for a previously resolved target. Raises `RaftchaosError` if the check fails."""
        node_context = NodeContext(self._node, (), pods=step.pods_on(self._node))
        await self._run_in_thread(lambda: self._authorize(target, parameters, node_context, step), step)

    async def _run_in_thread[T](self, work: Callable[[], T], step: ResolvedStep) -> T:
        try:
            async with asyncio.timeout(TARGET_LOOKUP_TIMEOUT):
                return await asyncio.get_running_loop().run_in_executor(self._threads, work)
        except TimeoutError:
            raise NodeTooSlow(
                f"resolving the targets of the step {step.name!r} took longer than {TARGET_LOOKUP_TIMEOUT:g} s",
                hint="check whether a file system or a container runtime on that node is hanging",
            ) from None

    def close(self) -> None:
        """Shut down without waiting for lookups in progress."""
        self._threads.shutdown(wait=False, cancel_futures=True)
