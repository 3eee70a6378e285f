"""The content of a scan's proxy process within a test's own process, on a clock that the test chooses."""

import socket
from collections.abc import Sequence

from raftchaos.common.subprocesses.ports import free_port
from raftchaos.common.system.clock import Clock
from raftchaos.proxy.runtime.data_plane import DataPlane
from raftchaos.proxy.spec.proxy_spec import ProxySpec
from raftchaos.scan.model.trace import TrialFault
from raftchaos.scan.proxies.messages import TrialCommand, TrialReply
from raftchaos.scan.proxies.trial_host import TrialHost


class HostedTrials:
    """A real data plane with a `TrialHost`. No timer watches the lease, so it ends only at a command or at `expire`."""

    def __init__(self, clock: Clock) -> None:
        self.host = TrialHost()
        self.plane = DataPlane(clock, self.host.faults_on)
        self.addresses: dict[str, str] = {}
        """The address of each proxy, by its name."""
        self._clock = clock

    async def add_proxy(self, name: str, upstream: str) -> str:
        """Start a proxy, and return its address."""
        # A socket that is bound to port 0 loses its port when the proxy refuses connections.
        listener = socket.create_server(("127.0.0.1", free_port()))
        listener.setblocking(False)
        self.addresses[name] = await self.plane.add_proxy(ProxySpec(name, "127.0.0.1:0", upstream), listener)
        return self.addresses[name]

    def execute(self, command: TrialCommand) -> None:
        self.host.execute(command, self.plane.proxies, self._clock.boot())
        self.plane.apply_further_faults()

    def expire(self) -> None:
        self.host.expire(self._clock.boot())
        self.plane.apply_further_faults()

    def renew(self) -> None:
        self.execute(TrialCommand(self._clock.boot()))

    def exchange(self, *faults: TrialFault, sought_values: Sequence[str] = ()) -> TrialReply:
        """Make exactly these faults active, and return the trace."""
        self.execute(TrialCommand(self._clock.boot(), faults, tuple(sought_values)))
        return self.host.take_trace()
