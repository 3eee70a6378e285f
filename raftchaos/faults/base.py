"""The interface that every fault type implements.

A fault may stay active only until the node's lease ends. The end of the lease is a deadline in seconds of
CLOCK_BOOTTIME, and the cluster keeps extending it. The *executor* (`raftchaos.faults.runtime.executor`) handles leases,
pulses and retries, so a fault does not deal with them unless it opts in.
"""

import builtins
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextvars import ContextVar
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Protocol

from raftchaos.common.counters.interface import Meter
from raftchaos.common.errors import InvalidDocument, UsageError
from raftchaos.common.schema.fault_type import TIMING_PARAMETERS, FaultType, Parameters
from raftchaos.common.schema.validator import parse_model_or_raise
from raftchaos.common.system.files import directory_id
from raftchaos.faults.discovery.inventory import read_inventory
from raftchaos.faults.journal.records import UndoStep
from raftchaos.faults.redirect.port_state import PodPort
from raftchaos.faults.redirect.shared import SharedRedirect
from raftchaos.faults.requirements import capabilities
from raftchaos.faults.selection.resolver import ServiceResolver
from raftchaos.faults.spec.resolved import Pod
from raftchaos.faults.spec.traffic_access import TrafficAccess
from raftchaos.faults.spec.verdict_traffic import VerdictTraffic
from raftchaos.proxy.control.interface import ProxyControl


def undo_parameters(parameters: Parameters) -> dict[str, Any]:
    """Encode parameters as plain data for an undo step, leaving out those that control the fault's timing."""
    return {name: value for name, value in parameters.to_document().items() if name not in TIMING_PARAMETERS}


@dataclass(frozen=True, slots=True)
class TargetGone:
    """The reason why an injection has ended if its target no longer exists."""

    cause: str
    """What happened to the target, such as "the process 4711 has exited"."""
    may_return: bool = False
    """Whether the fault still waits for the target to restart. The target then counts as lost only if the run ends."""


EndedInjections = Mapping[tuple[str, str], str | TargetGone]
"""The reason why each injection ended without being reverted, keyed by `(key, target)`. See `Fault` for both terms."""


@dataclass(frozen=True, slots=True)
class NodeContext:
    """The facts about a node that a fault needs to resolve its targets."""

    name: str
    proxies: tuple[str, ...]
    """The names of the node's proxies, sorted."""
    disabled_safeguards: tuple[str, ...] = ()
    """The safeguards (protective checks) that the experiment disables. See `raftchaos.experiments.spec.safety`."""
    tls_passthrough_proxies: frozenset[str] = frozenset()
    """The proxies that relay TLS without terminating it, and therefore cannot see requests."""
    pods: tuple[Pod, ...] = ()
    """The targeted pods on this node. If there are none, the fault applies to the node itself."""
    protected_namespaces: tuple[str, ...] = ()
    """The Kubernetes namespaces whose pods the experiment must not affect."""
    verdict_traffic: VerdictTraffic | None = None
    """The destinations of the task's probes, by which a packet fault decides what it spares."""
    environment: str = ""
    """The environment of the task, or "" if it names none."""
    restarted_services: frozenset[str] = frozenset()
    """The services that the step restarts. Its other faults must also hold for their new processes."""
    max_pods: int | None = None
    """How many pods of a workload may be down at once while they are replaced, or None for no limit."""
    is_poll: bool = False
    """Whether the caller repeats the lookup until it succeeds, so that the last readings of other nodes will do."""


@dataclass(frozen=True, slots=True)
class Host:
    """The resources of the peer and its machine that are available to a fault."""

    proxy: ProxyControl
    data_dir: Path
    """The peer's data directory. A fault may keep small files in `data_dir/faults`."""
    data_directory_id: str = field(default="", kw_only=True)
    """The ID by which the cluster knows that directory."""
    plugins: Path | None = None
    """The directory of the executables that the peer allows as faults, or None if it allows none."""
    own_pids: Callable[[], frozenset[int]] = frozenset
    """Returns the current PIDs of the peer: its main process, data plane, reaper and other children."""
    cluster_addresses: Callable[[], tuple[str, ...]] = tuple
    """Returns the current Raft and API addresses of all nodes, as HOST:PORT.

    A fault that would cut this peer off from one of them is refused, unless the experiment disables that safeguard.
    """
    proxies_with_own_certificate: Callable[[], frozenset[str]] = frozenset
    """Returns the proxies that terminate TLS with certificates issued by this peer."""
    upstream_cluster_proxies: Callable[[], Mapping[str, tuple[str, ...]]] = dict
    """Returns a mapping from each proxy whose upstream is a cluster to the proxies for that cluster's servers."""
    proxy_route: Callable[[str], tuple[str, str] | None] = lambda name: None
    """Returns the listen address and the upstream of a proxy, or None unless the proxy was configured with both."""
    proxy_upstreams: Callable[[], Mapping[str, str]] = dict
    """Returns the upstream of each proxy by its name. The proxies of a cluster's servers have that of the cluster."""
    allows_link_local: bool = False
    """Whether faults may read or change the traffic to link-local addresses, which include cloud metadata services."""
    services: ServiceResolver = field(default_factory=lambda: ServiceResolver(read_inventory))
    """Resolves the parameters `service`, `dependency` and `externalHost`. By default, it knows only this node."""
    meter: Meter = field(default_factory=Meter)
    slowdown: Callable[[], float] = field(default=lambda: 1.0, kw_only=True)
    """Returns the factor by which a program has lately taken longer than on an idle machine."""
    kubernetes_node: str = ""
    """The name of the Kubernetes node on which this peer runs, or "" outside of Kubernetes."""
    pod_ports: dict[str, PodPort] = field(default_factory=dict)
    """The pod ports that currently have a proxy, keyed by target."""
    redirects: dict[str, SharedRedirect] = field(default_factory=dict)
    """The redirects of outbound connections that currently have a fault, keyed by the name of their proxy."""
    inherited_fds: list[int] = field(default_factory=list)
    """The file descriptors that an injection must pass to its short-lived subprocesses.

    The descriptors keep the undo journal (the file that records how to revert each fault) locked until the subprocess
    exits, even if the main process is killed. The lock keeps a revert from completing before the injection has
    finished.
    """

    @property
    def owner_id(self) -> str:
        """An ID of this peer, which distinguishes its firewall rules and cgroups from those of other local peers."""
        return directory_id(self.data_dir)


PermissionCheck = Callable[[str, Parameters], Awaitable[None]]
"""A function that takes a target and a fault's parameters, and raises `RaftchaosError` if the fault is not allowed."""

CURRENT_PERMISSION_CHECK: ContextVar[PermissionCheck | None] = ContextVar("CHECK", default=None)
"""The permission check of the injection in progress. Any asyncio task that the injection starts inherits it."""


async def check_discovered_target(target: str, parameters: Parameters) -> None:
    """Check that a fault is allowed to affect a target that it discovered only during or after its injection.

    Raises:
        RaftchaosError: If the fault is not allowed to affect the target.
    """
    if check := CURRENT_PERMISSION_CHECK.get():
        await check(target, parameters)


class Fault(Protocol):
    """A type of fault.

    A `key` identifies one fault of one run. Together with a `target`, it identifies an injection.
    """

    @property
    def type(self) -> str:
        """The name of the fault type in documents."""
        ...

    @property
    def kind(self) -> str:
        """Either `continuous` (active under a lease until it is reverted) or `oneShot` (cannot be reverted)."""
        ...

    @property
    def revert_seconds(self) -> float:
        """The longest time that `revert` takes.

        This time plus `raftchaos.node.agent.agent.REVERT_SLACK` must not exceed `limits.REVERT_BUDGET`.
        """
        ...

    @property
    def pulses_itself(self) -> bool:
        """Whether `inject` implements the `pulse` parameter. If not, the executor toggles the fault."""
        ...

    @property
    def ends_targets(self) -> bool:
        """Whether the fault terminates its targets on purpose.

        If so, the fault is not injected again into the processes or pods that replace them.
        """
        ...

    @property
    def holds_deadline(self) -> bool:
        """Whether the kernel or a child process ends the fault when the lease expires.

        If so, the executor must call `renew` to pass on each extension of the lease.
        """
        ...

    def unsupported_reason(self) -> str | None:
        """Return why this machine cannot inject the fault and how to fix that, or None if it can.

        This is called once, when the peer starts. It should test the machine rather than guess, and may block for a few
        tenths of a second.
        """
        ...

    def decode(self, parameters: Mapping[str, Any]) -> Parameters:
        """Convert an experiment's stored parameters into the object that `resolve`, `dry_run` and `inject` receive.

        Raises:
            UsageError: If the parameters are invalid, which can happen if another release wrote them.
        """
        ...

    def resolve(self, parameters: Any, node: NodeContext) -> tuple[str, ...]:
        """Return the sorted targets on this node, each as `<kind>:<name>`.

        This runs in a thread and may block for a few tenths of a second. It must have no side effects.

        Raises:
            NotFound: If a target does not exist on this node.
            UsageError: If the parameters do not suit this machine.
            Refused: If the fault must not be injected.
        """
        ...

    def traffic_access(self, parameters: Any, target: str) -> TrafficAccess:
        """Return what the fault would do to the traffic of a target that `resolve` has just returned.

        The caller applies the safeguards to the result. This runs in the same thread as `resolve`, and may block.
        """
        ...

    def dry_run(self, parameters: Any, target: str) -> str | None:
        """Describe what the fault would do to a target, in a phrase that starts with a verb and gives amounts.

        Returns None if the fault's type and parameters already say everything.
        """
        ...

    def undo_steps(self, key: str, target: str) -> list[UndoStep]:
        """Return the idempotent steps that revert an injection, ordered like the changes that they undo.

        `raftchaos.faults.journal.plan` executes the steps in reverse order. A one-shot fault has none. If a step has
        the field `parameters`, the executor fills it with the injection's parameters.
        """
        ...

    async def inject(self, key: str, target: str, parameters: Any, seed: int, lease_end: float) -> None:
        """Inject the fault into one target, and return once it is active.

        During a pulse, this method is called again with the same key after each `revert`.

        Raises:
            RaftchaosError: If the injection fails. The fault may nevertheless be active.
        """
        ...

    def needs_draining(self, key: str, target: str) -> bool:
        """Return whether reverting an active injection closes connections, so that `drain` should come first."""
        ...

    async def drain(self, key: str, target: str) -> bool | None:
        """Stop affecting traffic, and prepare the clients for the revert, for a few seconds at most.

        Only another call or `revert` follows. `revert` may do so at any time, after this method was cancelled.

        Returns:
            True if the clients need more time. The method is then called again, unless a user waits for the revert.
            A fault must not ask for more than `limits.MAX_DRAIN_SECONDS` in all.

        Raises:
            RaftchaosError: If the connections could not be drained.
        """
        ...

    async def revert(self, key: str, target: str) -> dict[str, int]:
        """Revert the fault on one target, and return its effect counters since the last `inject`.

        The counter `affected` says how many things (such as packets or processes) the fault affected, and
        `raftchaos.proxy.results.coverage` explains the other counters. This method is idempotent, and succeeds if the
        target no longer exists. A one-shot fault only returns its counters.

        Raises:
            RaftchaosError: If the fault is still active.
        """
        ...

    async def forget(self, key: str, target: str) -> None:
        """Discard the state of an injection whose effect counters are no longer needed."""
        ...

    async def renew(self, lease_end: float) -> None:
        """Extend the deadline of all active injections of this type to the new end of the lease.

        This is called every half second while an injection is active, possibly during `inject` or `revert`. It must not
        revive an injection that has ended.
        """
        ...

    async def ended_early(self) -> EndedInjections:
        """Return the injections that ended before their run did, each with the reason.

        This is called every half second while an injection is active, so it must be cheap.

        Every fault whose target can disappear must report that as `TargetGone`, also between the beats of a pulse. The
        run then continues, but the verdict counts only the time before the loss. For any other reason, the run fails.
        The fault is not injected again, because an administrator may have ended it on purpose.
        """
        ...

    async def effects(self, key: str, target: str) -> dict[str, int]:
        """Return the effect counters of an active injection."""
        ...

    def miss_sources(self, key: str, target: str) -> Sequence[str]:
        """Return phrases that name what kept a reverted injection from its target, such as a disruption budget.

        The most important phrase comes first, because the text may be truncated.
        """
        ...

    async def has_targets_down(self, key: str) -> bool:
        """Return whether a target that this one-shot fault terminated has neither recovered nor been replaced.

        The run lasts until this method returns False. The method is called up to ten times a second.

        Raises:
            RaftchaosError: If the state of the targets is currently unknown.
        """
        ...

    async def observe(self) -> list[tuple[str, str]] | None:
        """Return the key and target of each active injection, or None if they cannot be determined.

        The result must be read back from the kernel, the processes or the data plane, rather than taken from this
        object's own state. Keys and targets are exactly those given to `inject`. If an active fault cannot be matched
        to a run of this peer, its key can be any descriptive text.
        """
        ...


class CatalogFault[P: Parameters]:
    """A base class that implements the defaults of `Fault` from an entry of the fault catalog.

    Subclasses add `resolve`, `undo_steps`, `inject` and `revert`.
    """

    pulses_itself = False
    holds_deadline = False
    ends_targets = False

    def __init__(self, catalog: FaultType, parameters: builtins.type[P], host: Host) -> None:
        """Create the fault.

        Args:
            catalog: The catalog entry of this fault type.
            parameters: The same class as `catalog.parameters`. It is passed separately so that type checkers know the
                return type of `decode`.
        """
        self._catalog = catalog
        self._parameters = parameters
        self._host = host

    @property
    def type(self) -> str:
        """The name of the fault type in documents."""
        return self._catalog.type

    @property
    def kind(self) -> str:
        """Either `continuous` or `oneShot`."""
        return self._catalog.kind

    @property
    def revert_seconds(self) -> float:
        """The longest time that `revert` takes."""
        return self._catalog.revert_seconds

    def unsupported_reason(self) -> str | None:
        """Describe the fault's requirements that this machine does not meet, or return None."""
        return capabilities.unsupported_reason(self._catalog.needs)

    def decode(self, parameters: Mapping[str, Any]) -> P:
        """Convert an experiment's stored parameters into this fault's parameter class. Raises `UsageError`."""
        try:
            return parse_model_or_raise(self._parameters, parameters)
        except InvalidDocument as error:
            problem = error.details["problems"][0]
            raise UsageError(
                f"found {problem['found']} in {problem['path'] or 'the parameters'} of the fault {self.type}, expected "
                f"{problem['expected']}",
                hint="this node may run a different release than the one that accepted the task",
            ) from None

    def traffic_access(self, parameters: P, target: str) -> TrafficAccess:
        """Return no access: by default, a fault neither reads traffic nor moves connections."""
        return TrafficAccess()

    def dry_run(self, parameters: P, target: str) -> str | None:
        """Return None: by default, the type and parameters say everything."""
        return None

    def needs_draining(self, key: str, target: str) -> bool:
        """Return False: by default, a revert closes no connections."""
        return False

    async def drain(self, key: str, target: str) -> bool | None:
        """Do nothing: by default, a fault has no connections."""
        return None

    async def forget(self, key: str, target: str) -> None:
        """Do nothing: by default, a fault keeps no state."""

    async def renew(self, lease_end: float) -> None:
        """Do nothing: by default, only the main process and the reaper enforce the lease."""

    async def ended_early(self) -> EndedInjections:
        """Report nothing: by default, a fault cannot detect that it has ended."""
        return {}

    async def effects(self, key: str, target: str) -> dict[str, int]:
        """Return no counters: by default, they are known only after the revert."""
        return {}

    def miss_sources(self, key: str, target: str) -> Sequence[str]:
        """Return no phrases: by default, the counters say everything about a miss."""
        return ()

    async def has_targets_down(self, key: str) -> bool:
        """Return False: by default, a fault does not terminate its targets."""
        return False

    async def observe(self) -> list[tuple[str, str]] | None:
        """Return None: by default, injections cannot be read back."""
        return None
