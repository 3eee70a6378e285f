"""Keeps a redirect in place while its proxy has faults, and afterwards closes its connections without harming a call.

The main process creates two nftables tables, each owned by a netlink socket, and passes these sockets to this process.
The kernel deletes such a table when its socket is closed, so neither can outlive the process that listens.

- The *rules* redirect new connections. They also expire unless this process renews them.
- The *NAT table* redirects nothing. It keeps the kernel translating the connections that were redirected earlier.
"""

from __future__ import annotations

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
from raftchaos.proxy.spec.redirects import RedirectedCalls, RedirectSpec, RedirectStatus

_RENEWAL_SECONDS: Final = 1.0
_POLL_SECONDS: Final = 0.05
_POLL_SECONDS_PER_CONNECTION: Final = 0.0002
"""This lengthens the interval, so that polling thousands of busy connections takes a small share of the CPU."""
_IN_FLIGHT_SECONDS: Final = 0.25
"""The time that the last connection attempts and the last closing packets get to arrive."""
_PREFER_PAUSE_SECONDS: Final = 2.0
"""For this long after the end, only a longer pause counts as idle, because calls tend to come in bursts."""
_LONG_PAUSE_SECONDS: Final = 0.75
_SHORT_PAUSE_SECONDS: Final = 0.05
_UNANSWERED_PAUSE_SECONDS: Final = 60.0
"""After this time, a client's last encrypted bytes are taken for an acknowledgment, as in HTTP/2, not for a request."""
_TCP_INFO_AGES: Final = struct.Struct("=44xI4xI")  # milliseconds since data was last sent and last received

log = logging.getLogger("raftchaos.proxy")


class Pause(NamedTuple):
    """The time since data last passed between a client and the proxy."""

    seconds: float
    follows_response: bool


def may_close(state: SessionState, pause: Pause, *, is_http: bool, seconds_since_end: float) -> bool:
    """Return whether closing a connection now would interrupt neither a call nor a transaction."""
    prefers_pause = seconds_since_end < _PREFER_PAUSE_SECONDS
    if state is SessionState.IDLE:
        return pause.seconds >= _SHORT_PAUSE_SECONDS or not prefers_pause
    if state is SessionState.IN_USE or not is_http:
        return False
    if not pause.follows_response:
        return pause.seconds >= _UNANSWERED_PAUSE_SECONDS
    return pause.seconds >= (_LONG_PAUSE_SECONDS if prefers_pause else _SHORT_PAUSE_SECONDS)


class HostedRedirect:
    """The data plane's part of one redirect."""

    def __init__(
        self, spec: RedirectSpec, proxy: ProxyServer, nat_table: socket.socket, on_rules_lost: Callable[[], None]
    ) -> None:
        """Take ownership of `nat_table`. `on_rules_lost` is called if the rules expire or never arrive."""
        self._spec = spec
        self._proxy = proxy
        self._nat_table = _closed_last_at_exit(nat_table)
        self._on_rules_lost = on_rules_lost
        self._rules: socket.socket | None = None
        self._calls: RedirectedCalls | None = None
        self._has_ended = False
        self._timer = asyncio.get_running_loop().call_later(limits.LEASE_SECONDS, on_rules_lost)

    @property
    def status(self) -> RedirectStatus:
        """The state of the redirect, and the number of its connections."""
        return RedirectStatus(
            self._spec.client, self._spec.destination, self._has_ended, self._proxy.client_count, self._calls
        )

    def set_rules(self, rules: socket.socket, renewal: bytes, calls: RedirectedCalls) -> None:
        """Take ownership of the socket of new rules, and delete the previous rules."""
        self._delete_rules()
        self._rules = rules
        self._calls = calls
        self._renew(rules, renewal)

    def _renew(self, rules: socket.socket, renewal: bytes) -> None:
        if _transact(rules, renewal):
            self._timer = asyncio.get_running_loop().call_later(_RENEWAL_SECONDS, self._renew, rules, renewal)
        else:
            log.warning("the rules of the redirect %s have expired", self._spec.proxy.name)
            self._on_rules_lost()

    def _delete_rules(self) -> None:
        self._timer.cancel()
        if self._rules is not None:
            self._rules.close()
            self._rules = None

    def end(self) -> None:
        """Let new connections go directly to their destinations. The caller must then run `drain`."""
        self._has_ended = True
        self._delete_rules()

    async def drain(self) -> None:
        """Close each connection once it is idle, and then delete the NAT table. If cancelled, close them all."""
        ended_at = self._proxy.now()
        try:
            self._close_idle_connections(0.0)
            await asyncio.sleep(_IN_FLIGHT_SECONDS)
            await self._proxy.drain()
            while count := self._proxy.client_count:
                self._close_idle_connections(self._proxy.now() - ended_at)
                await asyncio.sleep(_POLL_SECONDS + count * _POLL_SECONDS_PER_CONNECTION)
        finally:
            with self._nat_table:
                await self._proxy.stop()
                await asyncio.sleep(_IN_FLIGHT_SECONDS)

    def _close_idle_connections(self, seconds_since_end: float) -> None:
        def is_idle(state: SessionState, client: socket.socket | None) -> bool:
            pause = None if client is None else _current_pause(client)
            if pause is None:
                return False
            return may_close(state, pause, is_http=self._spec.is_http, seconds_since_end=seconds_since_end)

        for connection in self._proxy.connections:
            if is_idle(connection.session_state(), open_socket_of(connection.client.transport)):
                connection.abort()
        for relay, client in list(self._proxy.passthrough_clients.items()):
            if is_idle(SessionState.UNKNOWN, client):
                relay.cancel()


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
        if all(fcntl.ioctl(client.fileno(), queue, empty) == empty for queue in (termios.FIONREAD, termios.TIOCOUTQ)):
            tcp_info = client.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO_AGES.size)
            sent_ms_ago, received_ms_ago = _TCP_INFO_AGES.unpack(tcp_info)
            return Pause(min(sent_ms_ago, received_ms_ago) / 1000, sent_ms_ago <= received_ms_ago)
    return None


def _closed_last_at_exit(sock: socket.socket) -> socket.socket:
    """Move a socket into the receive queue of a new Unix socket, and return that. Closing it closes both.

    When a process is killed, Linux releases such a socket only after all of the process's own. The packets that close
    the relayed connections are then still translated. Otherwise, a client that only listens would wait forever.
    """
    sender, receiver = socket.socketpair()
    with sender, sock:
        socket.send_fds(sender, [b"\0"], [sock.fileno()])
    return receiver
