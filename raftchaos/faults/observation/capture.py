"""Has the kernel copy an instance's packets to a sandboxed process, which counts them. All calls block.

The kernel drops the copies that the process does not read in time, so the instance never waits. The rules and the log
group belong to sockets, and the process exits with its peer, so nothing outlives a peer that is killed.
"""

import contextlib
import secrets
import socket
import struct
import subprocess
import time
from typing import Final

from raftchaos.common.network.netlink_codec import NLMSG_ERROR, encode_attribute, encode_message, parse_messages
from raftchaos.common.records.record import pack, unpack
from raftchaos.common.subprocesses import spawn
from raftchaos.faults.netstack import netlink, netns, nftables
from raftchaos.faults.netstack.netns import CommandError, NetNamespace
from raftchaos.faults.rules.observation_rules import WatchedSockets, render_rules
from raftchaos.faults.rules.ruleset import TABLE_PREFIX
from raftchaos.probes.results.service_activity import LinkRole
from raftchaos.probes.service.ipc import MAX_DATAGRAM_BYTES, ReportRequest, TrafficReport

_START_TIMEOUT_SECONDS: Final = 20.0
_REPORT_TIMEOUT_SECONDS: Final = 5.0
_EXIT_TIMEOUT_SECONDS: Final = 1.0
_LOG_GROUPS: Final = range(32_768, 65_536)
"""The groups among which one is chosen at random. Those of a host's own firewall have low numbers."""
_BATCH_BYTES: Final = 16_000
_BATCH_CENTISECONDS: Final = 1
"""The kernel collects copies until they fill `_BATCH_BYTES` or this time has passed."""

# From linux/netlink.h and linux/netfilter/nfnetlink_log.h.
_NLM_F_ACK: Final = 0x4
_NFULNL_MSG_CONFIG: Final = 4 << 8 | 1
_NFULA_CFG_CMD: Final = 1
_NFULA_CFG_MODE: Final = 2
_NFULA_CFG_NLBUFSIZ: Final = 3
_NFULA_CFG_TIMEOUT: Final = 4
_NFULNL_CFG_CMD_BIND: Final = b"\x01"
_COPY_AS_THE_RULE_SAYS: Final = struct.pack(">IBx", 0, 2)  # No limit of the group's own, and NFULNL_COPY_PACKET.


class PacketCapture:
    """The log group, the rules and the counting process for one instance in one network namespace.

    The methods raise `CommandError`, `NamespaceGoneError` or `OSError`, after which the capture must be closed.
    """

    def __init__(self, namespace: NetNamespace, request: ReportRequest) -> None:
        """Start the process, without waiting for it. Call this in a thread that outlives the capture."""
        self.namespace = namespace
        self.sockets: WatchedSockets | None = None
        """The sockets whose packets are being copied, or None until `watch` has installed the first rules."""
        self._table: socket.socket | None = None
        self._http2_ports: frozenset[int] = frozenset()
        """The ports on which clients were seen to use HTTP/2. Their packets are copied whole."""
        self._has_outdated_rules = False
        self._group = secrets.choice(_LOG_GROUPS)
        self._has_started = False
        self._start_deadline = time.monotonic() + _START_TIMEOUT_SECONDS
        with contextlib.ExitStack() as on_error, contextlib.ExitStack() as inherited:
            self._channel, child_end = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
            on_error.enter_context(self._channel)
            inherited.enter_context(child_end)
            packets = inherited.enter_context(netns.call_in(namespace, netlink.open_socket))
            _bind_log_group(packets, self._group)
            self._channel.send(pack(request))
            fds = [child_end.fileno(), packets.fileno()]
            self._process = spawn.start(
                spawn.python_command("-m", "raftchaos.probes.service", *map(str, fds)),
                spawn.sandbox_environment(),
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,  # A traceback could quote a packet.
                pass_fds=fds,
                start_new_session=True,
            )
            on_error.pop_all()

    def watch(self, sockets: WatchedSockets) -> None:
        """Copy the packets of these sockets from now on. The call has no effect while the process is starting."""
        if (sockets == self.sockets and not self._has_outdated_rules) or not self._check_started():
            return
        name = f"{TABLE_PREFIX}observer_{secrets.token_hex(4)}"
        # The tables overlap, so that no packet is missed. A second copy is taken for a retransmission.
        previous_table = self._table
        rules = render_rules(name, sockets, self._group, self._http2_ports)
        self._table = nftables.install_owned_table(self.namespace, rules)
        self._has_outdated_rules = False
        self.sockets = sockets
        if previous_table is not None:
            previous_table.close()

    def report(self, request: ReportRequest) -> TrafficReport:
        """Return the traffic since the previous report."""
        if self.sockets is None:
            return TrafficReport(is_incomplete=True)
        self._channel.settimeout(_REPORT_TIMEOUT_SECONDS)
        try:
            self._channel.send(pack(request))
            report = self._receive()
        except TimeoutError:
            raise CommandError("the process that counts its packets does not respond") from None
        except ConnectionError:
            raise CommandError("the process that counts its packets has exited") from None
        # The process reads untrusted input, so its word counts only for the ports on which the instance listens.
        http2_ports = {link.port for link in report.links if link.is_http2 and link.role is LinkRole.CLIENTS}
        if new_ports := (http2_ports & request.listening_ports) - self._http2_ports:
            self._http2_ports |= new_ports
            self._has_outdated_rules = True
        return report

    def close(self) -> None:
        """Delete the rules, and end the process."""
        if self._table is not None:
            self._table.close()
        self._channel.close()
        with contextlib.suppress(OSError, subprocess.TimeoutExpired):
            self._process.kill()
            self._process.wait(_EXIT_TIMEOUT_SECONDS)

    def _check_started(self) -> bool:
        if not self._has_started:
            self._channel.setblocking(False)
            try:
                self._receive()
                self._has_started = True
            except BlockingIOError:
                if time.monotonic() > self._start_deadline:
                    raise CommandError("the process that counts its packets did not start in time") from None
        return self._has_started

    def _receive(self) -> TrafficReport:
        datagram = self._channel.recv(MAX_DATAGRAM_BYTES)
        if not datagram:
            raise CommandError("the process that counts its packets has exited")
        try:
            return unpack(datagram, TrafficReport)
        except ValueError:
            raise CommandError("the process that counts its packets sent an invalid report") from None


def _bind_log_group(packets: socket.socket, group: int) -> None:
    settings = (
        encode_attribute(_NFULA_CFG_CMD, _NFULNL_CFG_CMD_BIND),
        encode_attribute(_NFULA_CFG_MODE, _COPY_AS_THE_RULE_SAYS),
        encode_attribute(_NFULA_CFG_NLBUFSIZ, struct.pack(">I", _BATCH_BYTES)),
        encode_attribute(_NFULA_CFG_TIMEOUT, struct.pack(">I", _BATCH_CENTISECONDS)),
    )
    packets.send(encode_message(_NFULNL_MSG_CONFIG, _NLM_F_ACK, 1, b"".join(settings), subsystem=group))
    # The kernel has queued its reply by the time `send` returns.
    for kind, _, _, body in parse_messages(packets.recv(MAX_DATAGRAM_BYTES, socket.MSG_DONTWAIT)):
        if kind == NLMSG_ERROR and (error_number := -struct.unpack_from("=i", body)[0]):
            raise CommandError(f"the kernel does not copy packets (NFLOG): {netlink.kernel_error(error_number)}")
