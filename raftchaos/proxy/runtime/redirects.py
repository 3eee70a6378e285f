"""Keeps a redirect in place while its proxy has faults, and closes all of its connections when the last one ends.

For outbound connections, the main process creates two nftables tables, each owned by a netlink socket, and passes these
sockets to this process. The kernel deletes such a table when its socket is closed, so neither can outlive the process
that listens.

- The *rules* redirect new connections. They also expire unless this process renews them.
- The *NAT table* redirects nothing. It keeps the kernel translating the open connections, and records their users.

To *drain* a redirect is to close each connection while it is idle. Only the main process asks for that, before a
regular end. Whatever else ends a redirect, such as the lease or the reaper, closes the connections at once.

To *release* a redirect is to delete its rules for good, so that the clients connect to their servers directly. Its
proxy and its faults stay until they are reverted, and the task goes on with the steps that need no redirect.

A redirect is released if its clients need TLS, which only a failed login shows. Its faults then report TLS as a miss.
"""

import asyncio
import contextlib
import fcntl
import logging
import socket
import struct
import termios
from collections.abc import Callable
from typing import Final, NamedTuple

from raftchaos.common import limits
from raftchaos.common.system.portability import open_socket_of
from raftchaos.proxy.protocols.base import SessionState
from raftchaos.proxy.runtime.proxy import ProxyServer

_RENEWAL_SECONDS: Final = 1.0
_IN_FLIGHT_SECONDS: Final = 0.1
"""The time that the last closing packets get to cross loopback."""
_LONG_PAUSE_SECONDS: Final = limits.REDIRECT_DRAIN_SECONDS
_SHORT_PAUSE_SECONDS: Final = 0.05
_SIOCOUTQNSD: Final = 0x894B
"""The ioctl for the bytes that are not sent yet. A client may acknowledge a response only with its next request."""
_TCP_INFO_AGES: Final = struct.Struct("=44xI4xI")  # milliseconds since data was last sent and last received

log = logging.getLogger("raftchaos.proxy")


class Pause(NamedTuple):
    """The time since data last passed between a client and the proxy."""

    seconds: float
    follows_response: bool


def is_idle(state: SessionState, pause: Pause, *, needs_long_pause: bool) -> bool:
    """Return whether a connection seems to have neither a call nor a transaction in progress.

    If the proxy cannot read the protocol, only a pause after data from the server speaks for that.
    """
    if state is SessionState.IDLE:
        return pause.seconds >= _SHORT_PAUSE_SECONDS or not needs_long_pause
    if state is SessionState.IN_USE or not pause.follows_response:
        return False
    return pause.seconds >= _LONG_PAUSE_SECONDS or not needs_long_pause


class HostedRedirect:
    """The data plane's part of one redirect."""

    def __init__(self, proxy: ProxyServer, nat_table: socket.socket | None, on_abandoned: Callable[[], None]) -> None:
        """Start to host a redirect, and take ownership of `nat_table`, which only an outbound one has.

        `on_abandoned` is called if the rules expire, or if no fault arrives within the length of a lease.
        """
        self._proxy = proxy
        self._nat_sockets = () if nat_table is None else (nat_table, _closed_last_at_exit(nat_table))
        self._on_abandoned = on_abandoned
        self.is_released = False
        self._rules: socket.socket | None = None
        self._renewal_timer: asyncio.TimerHandle | None = None
        self._first_fault_timer = asyncio.get_running_loop().call_later(limits.LEASE_SECONDS, on_abandoned)

    def on_fault_injected(self) -> None:
        """Note that the proxy has a fault, whose lease now limits the redirect."""
        self._first_fault_timer.cancel()

    def set_rules(self, rules: socket.socket, renewal: bytes) -> None:
        """Take ownership of the socket of new rules, and delete the previous rules."""
        self._delete_rules()
        if self.is_released:
            rules.close()
            return
        self._rules = rules
        self._renew(rules, renewal)

    def release(self) -> None:
        """Let all new connections go directly to their destinations, even if new rules arrive."""
        self.is_released = True
        self._delete_rules()

    def _renew(self, rules: socket.socket, renewal: bytes) -> None:
        if _transact(rules, renewal):
            self._renewal_timer = asyncio.get_running_loop().call_later(_RENEWAL_SECONDS, self._renew, rules, renewal)
        else:
            log.warning("the rules of the interception %s have expired", self._proxy.spec.name)
            self._on_abandoned()

    def _delete_rules(self) -> None:
        if self._renewal_timer is not None:
            self._renewal_timer.cancel()
        if self._rules is not None:
            self._rules.close()
            self._rules = None

    def drain(self, *, needs_long_pause: bool) -> None:
        """Let new connections go directly to their destinations, and close those that are idle now."""
        self._delete_rules()

        def may_close(state: SessionState, client: socket.socket | None) -> bool:
            pause = None if client is None else _current_pause(client)
            return pause is not None and is_idle(state, pause, needs_long_pause=needs_long_pause)

        for connection in self._proxy.connections:
            if may_close(connection.session_state(), open_socket_of(connection.client.transport)):
                connection.abort()
        for relay, client in list(self._proxy.passthrough_clients.items()):
            if may_close(SessionState.UNKNOWN, client):
                relay.cancel()

    async def close(self) -> None:
        """Close all connections, and delete both tables.

        A connection that is in use is reset, so that neither end takes a part of a message for the whole.
        """
        self._first_fault_timer.cancel()
        try:
            self.drain(needs_long_pause=False)
            await self._proxy.stop(resets_connections=True)
            await asyncio.sleep(_IN_FLIGHT_SECONDS)
        finally:
            for sock in self._nat_sockets:
                sock.close()


def _transact(netlink_socket: socket.socket, transaction: bytes) -> bool:
    """Send an nftables transaction, and return whether it succeeded. Any reply is an error, and is queued at once."""
    try:
        netlink_socket.send(transaction)
        netlink_socket.recv(1, socket.MSG_DONTWAIT)
    except BlockingIOError:
        return True
    except OSError as error:
        log.warning("an nftables transaction failed: %s", error)
    return False


def _current_pause(client: socket.socket) -> Pause | None:
    """Return the pause on a client's socket, or None if data is on its way or the socket is closed."""
    with contextlib.suppress(OSError, ValueError):
        empty = bytes(4)
        if all(fcntl.ioctl(client.fileno(), queue, empty) == empty for queue in (termios.FIONREAD, _SIOCOUTQNSD)):
            tcp_info = client.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO_AGES.size)
            sent_ms_ago, received_ms_ago = _TCP_INFO_AGES.unpack(tcp_info)
            return Pause(min(sent_ms_ago, received_ms_ago) / 1000, sent_ms_ago <= received_ms_ago)
    return None


def _closed_last_at_exit(sock: socket.socket) -> socket.socket:
    """Put a copy of a socket into the receive queue of a new Unix socket, and return that. Closing it closes both.

    When a process is killed, Linux releases such a socket only after all of the process's own. The packets that close
    the relayed connections are then still translated. Otherwise, a client that only listens would wait forever.
    """
    sender, receiver = socket.socketpair()
    with sender:
        socket.send_fds(sender, [b"\0"], [sock.fileno()])
    return receiver
