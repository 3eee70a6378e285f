"""What every fault is: inject and revert for one target. Loops, leases, pulses and retries live elsewhere."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from contextvars import ContextVar
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Generic, Protocol, TypeVar

from raftchaos.core.interfaces import ProxyControl
from raftchaos.core.measures.meter import Meter
from raftchaos.errors import InvalidDocument, UsageError
from raftchaos.faults import needs
from raftchaos.faults.pod_port_state import PodPort
from raftchaos.faults.undo_records import Step
from raftchaos.files import identity_of
from raftchaos.model.fitting import read
from raftchaos.model.parameters import FaultType, Parameters
from raftchaos.model.resolved import Pod

P = TypeVar("P", bound=Parameters)

Lost = Mapping[tuple[str, str], str]
"""Uses that are off although nobody took them back, by key and target, and why."""


@dataclass(frozen=True, slots=True)
class NodeContext:
    """What a fault may know about the node when it resolves its targets."""

    name: str
    proxies: tuple[str, ...]
    """Names of the node's proxies, sorted."""
    disarmed: tuple[str, ...] = ()
    """Names of the safety nets that the experiment does without, as `model.safety` has them."""
    sealed: frozenset[str] = frozenset()
    """Those of the proxies that relay TLS which they do not end, so that they see no requests."""
    pods: tuple[Pod, ...] = ()
    """The pods on this node that it is done to; none: it is done to the node."""


@dataclass(frozen=True, slots=True)
class Host:
    """What a fault may use of the peer and the machine that it runs on."""

    proxy: ProxyControl
    data_dir: Path
    """The peer's own folder; a fault may keep small files in `data_dir/faults`."""
    plugins: Path | None = None
    """Folder of the executables that the operator of this peer allows as faults; None if there is none."""
    own_pids: Callable[[], frozenset[int]] = frozenset
    """The peer's own processes as they are now: main, proxy, reaper, and whatever else it needs."""
    cluster_addresses: Callable[[], tuple[str, ...]] = tuple
    """HOST:PORT of the Raft and the API address of every node as the state knows them now. A fault that would cut this
    peer off from one of them is refused unless the experiment disarms that net."""
    stand_ins: Callable[[], frozenset[str]] = frozenset
    """The proxies that end TLS with certificates that this peer has made."""
    clusters: Callable[[], Mapping[str, tuple[str, ...]]] = dict
    """The proxies for the servers of each cluster, by the name of its first proxy."""
    meter: Meter = field(default_factory=Meter)
    kubernetes_node: str = ""
    """The node of Kubernetes that this peer is on; empty elsewhere."""
    pod_ports: dict[str, PodPort] = field(default_factory=dict)
    """Ports of pods that have a proxy now, by their target."""
    inherited: list[int] = field(default_factory=list)
    """File descriptors that a short-lived process of an injection inherits: while it lives, the undo journal's lock is
    held, also when main was killed during the injection, so that nothing is reverted before it is done."""

    @property
    def owner(self) -> str:
        """This peer's part in the names of rules, groups and marks, which all peers of a machine can see."""
        return identity_of(self.data_dir)


Check = Callable[[str, Parameters], Awaitable[None]]
"""Raises `RaftchaosError` if a target of a fault with these parameters may not be touched now."""

CHECK: ContextVar[Check | None] = ContextVar("CHECK", default=None)
"""That of the use which is being injected, also for the tasks that the injection starts."""


async def check_found(target: str, parameters: Parameters) -> None:
    """For what a fault finds only while it is injected, or later, and no earlier check has seen. Raises
    `RaftchaosError`."""
    if check := CHECK.get():
        await check(target, parameters)


class Fault(Protocol):
    """One type of fault. `key` names one use of it: one fault of one run on one target."""

    @property
    def type(self) -> str:
        """Its name in documents."""
        ...

    @property
    def kind(self) -> str:
        """`continuous` (has an undo, lives on a lease) or `oneShot` (neither)."""
        ...

    @property
    def revert_seconds(self) -> float:
        """How long `revert` takes at most; with `limits.LATENESS` it fits into `limits.REVERT`."""
        ...

    @property
    def pulses_itself(self) -> bool:
        """Whether `inject` handles the parameter `pulse` itself; if not, the executor switches the fault on and off."""
        ...

    @property
    def ends_targets(self) -> bool:
        """Whether its work is to end its targets: what takes their place is then no target of the same run."""
        ...

    @property
    def holds_deadline(self) -> bool:
        """Whether something outside of main (the kernel, a child process) knows the end of the lease and learns of
        later ones from `renew`."""
        ...

    def why_not(self) -> str | None:
        """Why this machine cannot inject it, and what to do about that; None if it can. Probed, not guessed: may block
        for some tenths of a second. Called once, when the peer starts."""
        ...

    def decode(self, parameters: Mapping[str, Any]) -> Parameters:
        """Convert the parameters of a log entry into this fault's parameter class. `resolve`, `foretell` and `inject`
        receive the result. Raises `UsageError` if they do not fit, as those of another release may not."""
        ...

    def resolve(self, parameters: Any, node: NodeContext) -> tuple[str, ...]:
        """The targets on this node, sorted, as `<what>:<name>`. Called in a thread; may block for some tenths of a
        second; changes nothing, here or elsewhere. Raises `NotFound` for a target that is not here, `UsageError` for
        parameters that do not suit this machine, `Refused` for what must not be done."""
        ...

    def foretell(self, parameters: Any, target: str) -> str | None:
        """What it would do to a resolved target, beyond its type and parameters: how much of what, verb first. None if
        nothing."""
        ...

    def undo_steps(self, key: str, target: str) -> list[Step]:
        """The idempotent steps of `faults.undo_plan` that revert it, in the order of the injection. A one-shot fault
        has none. If a step has a field `parameters`, the parameters of its use are put there."""
        ...

    async def inject(self, key: str, target: str, parameters: Any, seed: int, lease_end: float) -> None:
        """Inject it into one target; returns once it is active. Raises `RaftchaosError` if that fails, and it may be
        active all the same. A pulse injects the same key again after each `revert`."""
        ...

    async def revert(self, key: str, target: str) -> dict[str, int]:
        """Revert it on one target; returns what it did since the last `inject` of the key, with the count `touched`.
        Idempotent; raises `RaftchaosError` if it is still on. A target that is gone is a success. For a one-shot fault
        it only returns what was done."""
        ...

    async def forget(self, key: str, target: str) -> None:
        """Nobody will ask for its effect any more."""
        ...

    async def renew(self, lease_end: float) -> None:
        """The lease ends later now: tell whatever holds the deadline, for everything of this type that is active.
        Called every half second while something is active, also during an injection or a revert. What has ended stays
        ended."""
        ...

    async def lost(self) -> Lost:
        """What has ended before its run did, as far as that is cheap to find out: called every half second while
        something is active. The run fails with this text. It is not injected again: somebody may have ended it on
        purpose.
        """
        ...

    async def effects(self, key: str, target: str) -> dict[str, int]:
        """What it has done so far, while it is active."""
        ...

    async def away(self, key: str) -> bool:
        """Of a one-shot fault: whether a target of this key that it has ended is still away, and nothing that serves as
        it did has taken its place. The run lasts until none is; asked up to ten times a second. Raises
        `RaftchaosError` if it is unknown now."""
        ...

    async def observe(self) -> list[tuple[str, str]] | None:
        """What of this type is active now, as read back from the kernel, the processes or the proxy, not from memory:
        pairs of key and target, exactly as they were injected. What may belong to no run of this peer has any text that
        names it as its key. None if nothing can be read back."""
        ...


class CatalogueFault(Generic[P]):
    """What a fault gets from its entry in the catalogue. Subclasses add resolve, undo_steps, inject and revert."""

    pulses_itself = False
    holds_deadline = False
    ends_targets = False

    def __init__(self, catalogue: FaultType, parameters: type[P], host: Host) -> None:
        """`parameters` is the entry's class of parameters, given again so that `decode` has a precise type."""
        self._catalogue = catalogue
        self._parameters = parameters
        self._host = host

    @property
    def type(self) -> str:
        """Its name in documents."""
        return self._catalogue.type

    @property
    def kind(self) -> str:
        """`continuous` or `oneShot`, as its entry says."""
        return self._catalogue.kind

    @property
    def revert_seconds(self) -> float:
        """How long a revert takes at most."""
        return self._catalogue.revert_seconds

    def why_not(self) -> str | None:
        """What this machine lacks of the entry's needs; None if nothing."""
        return needs.why_not(self._catalogue.needs)

    def decode(self, parameters: Mapping[str, Any]) -> P:
        """Convert the parameters of a log entry into this fault's parameter class. Raises `UsageError`."""
        try:
            return read(self._parameters, parameters)
        except InvalidDocument as error:
            first = error.details["problems"][0]
            raise UsageError(
                f"found {first['found']} in {first['path'] or 'the parameters'} of the fault {self.type}, expected "
                f"{first['expected']}",
                hint="this node may run another release than the one that took the task",
            ) from None

    def foretell(self, parameters: P, target: str) -> str | None:
        """Type and parameters say it, unless a subclass says more."""
        return None

    async def forget(self, key: str, target: str) -> None:
        """Nothing is kept, unless a subclass says so."""

    async def renew(self, lease_end: float) -> None:
        """Nothing outside of main holds a deadline, unless a subclass says so."""

    async def lost(self) -> Lost:
        """Nothing is noticed, unless a subclass says so."""
        return {}

    async def effects(self, key: str, target: str) -> dict[str, int]:
        """Nothing is known before the revert, unless a subclass says so."""
        return {}

    async def away(self, key: str) -> bool:
        """Nothing is ended, unless a subclass says so."""
        return False

    async def observe(self) -> list[tuple[str, str]] | None:
        """Nothing can be read back, unless a subclass says so."""
        return None
