"""The context that all components of a peer share: its identity and its access to the cluster.

Each entry of the node registry is a `Node`.
"""

from raftchaos.cluster.secrets import conceal_command
from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.dedup import RequestIdGenerator
from raftchaos.cluster.state.registry import Node
from raftchaos.cluster.state.results import raise_for_result
from raftchaos.cluster.state_machine.commands import Command, encode
from raftchaos.cluster.state_machine.machine import ReplicatedState
from raftchaos.common.counters.interface import Meter
from raftchaos.common.identity.callers import CALLER
from raftchaos.node.activity import Activity
from raftchaos.node.log_clock import LogClock
from raftchaos.node.message_bus import MessageBus
from raftchaos.raft.replicated_log import ProposalResult, ReplicatedLog


class PeerContext:
    """The objects that a peer's components share during one incarnation.

    These are the peer's identity, the replicated log, the state machine, the clock, the metrics and the message bus.
    """

    def __init__(
        self,
        name: str,
        incarnation: int,
        directory: str,
        *,
        log: ReplicatedLog,
        machine: ReplicatedState,
        clock: LogClock,
        meter: Meter | None = None,
    ) -> None:
        """Create the context. `incarnation` identifies this start, and `directory` is the data directory's ID."""
        self.name = name
        self.incarnation = incarnation
        # This is the ID of the data directory, not its path.
        self.directory = directory
        self.log = log
        self.machine = machine
        self.clock = clock
        self.meter = meter or Meter()
        self.bus = MessageBus(log)
        self.activity = Activity(log, machine, lambda: self.node)
        self.request_ids = RequestIdGenerator(directory, incarnation)

    @property
    def state(self) -> ClusterState:
        """The latest applied cluster state."""
        return self.machine.state

    @property
    def node(self) -> Node | None:
        """This peer's registry entry, or None if the entry does not belong to this incarnation."""
        node = self.state.nodes.get(self.name)
        if node is None or node.incarnation != self.incarnation or node.data_directory_id != self.directory:
            return None
        return node

    async def propose(self, command: Command, request_id: str = "") -> ProposalResult:
        """Propose a command to the replicated log, on behalf of the user or program whose request is being handled.

        Raises `NoQuorum`, `Busy` or `OutcomeUnknown`.
        """
        encoded = encode(conceal_command(self.state, command), CALLER.get())
        return await self.log.propose(request_id or self.request_ids.next(), encoded)

    async def write(self, command: Command, request_id: str = "") -> ProposalResult:
        """Propose a command like `propose`. If the state machine rejects the command, raise the corresponding error."""
        outcome = await self.propose(command, request_id)
        raise_for_result(outcome.result)
        return outcome
