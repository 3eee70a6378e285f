"""Finds what a step is done to on this node, and asks whether it may be: for the dry run, before it is granted, and
again when it is injected. No fault is asked for its targets in any other way, so none can do without a permission."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple, TypeVar

from raftchaos import limits
from raftchaos.core.interfaces import ProxyControl
from raftchaos.errors import NotFound, Refused
from raftchaos.faults.base import Fault, NodeContext
from raftchaos.faults.defects import told_as
from raftchaos.faults.proxy_fault import sealed
from raftchaos.faults.uses import Look
from raftchaos.model.parameters import Parameters
from raftchaos.model.resolved import ResolvedStep

T = TypeVar("T")

Permission = Callable[[str, Parameters, NodeContext, ResolvedStep], None]
"""Asks for a target of a fault with these parameters, in this step. Raises `Refused` with what does not allow it, and
`ApiServerFailed` while it is unknown."""


class DecodedFault(NamedTuple):
    """A fault of a step: its implementation on this node, and its typed parameters."""

    fault: Fault
    parameters: Parameters


class Targets:
    """Those of one node. Looking has its own threads: those that revert faults must not wait for a look that hangs."""

    def __init__(
        self, node: str, proxy: ProxyControl, proxies: Callable[[], Iterable[str]], permission: Permission | None
    ) -> None:
        """`proxies` returns the present names of the node's proxies. Without `permission` operators may touch all."""
        self._node, self._proxy, self._proxies = node, proxy, proxies
        self._ask: Permission = permission or (lambda *_: None)
        self._threads = ThreadPoolExecutor(limits.LOOKS, "looking")

    async def look(self, step: ResolvedStep, faults: Sequence[DecodedFault], at: Look) -> list[tuple[str, ...]]:
        """Call `at` for each fault of a step with its targets, in a thread: /proc, the kernel and a container runtime
        may be slow."""
        blind = await sealed(self._proxy, [fault for fault, _ in faults])
        pods = step.pods_on(self._node)
        if step.pods and not pods:
            raise NotFound(f"none of the pods of the step {step.name!r} is on this node")
        node = NodeContext(self._node, tuple(sorted(self._proxies())), step.disarm, blind, pods)

        def look() -> list[tuple[str, ...]]:
            return [
                () if step.is_elsewhere(logged, node.proxies) else self._look_at(fault, parameters, node, step, at)
                for (fault, parameters), logged in zip(faults, step.faults, strict=True)
            ]

        return await self._threaded(look, step)

    def _look_at(
        self, fault: Fault, parameters: Parameters, node: NodeContext, step: ResolvedStep, at: Look
    ) -> tuple[str, ...]:
        with told_as(Refused, fault.type):
            targets = fault.resolve(parameters, node)
            for target in targets:
                self._ask(target, parameters, node, step)
            return at(fault, parameters, targets)

    async def check(self, step: ResolvedStep, target: str, parameters: Parameters) -> None:
        """Raises `RaftchaosError` if a target that was found before, or that its fault has found, may not be touched
        now."""
        node = NodeContext(self._node, (), pods=step.pods_on(self._node))
        await self._threaded(lambda: self._ask(target, parameters, node, step), step)

    async def _threaded(self, work: Callable[[], T], step: ResolvedStep) -> T:
        try:
            async with asyncio.timeout(limits.LOOK_TIMEOUT):
                return await asyncio.get_running_loop().run_in_executor(self._threads, work)
        except TimeoutError:
            raise Refused(
                f"looking for the targets of the step {step.name!r} takes longer than {limits.LOOK_TIMEOUT:g} s",
                hint="see whether a file system or a container runtime of that node hangs",
            ) from None

    def close(self) -> None:
        """Leave threads that still look."""
        self._threads.shutdown(wait=False, cancel_futures=True)
