"""The supervisor's handling of each `connect()`: find its route, and then capture the call or let it proceed.

Nothing here waits. A call whose route is unknown stays suspended while the router is asked, and other calls overtake
it. Whenever something goes wrong, the call proceeds to its real destination.
"""

import contextlib
import errno
import os
import socket
import time
from collections.abc import Callable
from typing import Final, NamedTuple

from raftchaos.capture.addresses import MAX_SOCKADDR_BYTES, decode_sockaddr, encode_sockaddr, socket_address
from raftchaos.capture.listeners import Listener, ListenerTable, refuses_at_once
from raftchaos.capture.messages import PassedUntouched, Route, RouteAnswer, RouteQuery
from raftchaos.capture.notifications import Notifications, SuspendedCall
from raftchaos.capture.untouched import UntouchedReason
from raftchaos.common.network.address import UNIX_PREFIX

_QUERY_TIMEOUT_SECONDS: Final = 8.0
"""The time after which the router counts as stopped. It exceeds the router's own timeouts."""
_MAX_CACHED_ROUTES: Final = 4096
_FAMILY_BY_PROTOCOL: Final = {
    b"TCP": socket.AF_INET,
    b"MPTCP": socket.AF_INET,
    b"TCPv6": socket.AF_INET6,
    b"MPTCPv6": socket.AF_INET6,
    b"UNIX-STREAM": socket.AF_UNIX,
    b"UNIX": socket.AF_UNIX,  # Before Linux 5.15, stream sockets have this name, too.
}
"""The kinds of sockets that are captured, by the kernel's name for their protocol."""
_DIRECT: Final = Route()


class _Attempt(NamedTuple):
    """A call with its destination."""

    call: SuspendedCall
    family: int
    destination: str
    was_overwritten: bool = False
    """Whether the caller's memory holds a proxy's address in place of the destination, because of an earlier call."""


class _CachedRoute(NamedTuple):
    """A route, with the sockets that were listening when it was chosen."""

    route: Route
    server: Listener | None
    proxy: Listener | None


class _Query(NamedTuple):
    """An attempt that waits for the router."""

    attempt: _Attempt
    server: Listener | None
    deadline: float


class Interceptor:
    """Responds to the notifications of one filter."""

    def __init__(self, notifications: Notifications, send: Callable[[RouteQuery | PassedUntouched], None]) -> None:
        self.notifications = notifications
        self._send = send
        self._listeners = ListenerTable()
        self._network_namespace = os.readlink("/proc/self/ns/net")
        self._routes: dict[str, _CachedRoute] = {}
        self._queries: dict[int, _Query] = {}
        """The open queries by ID, oldest first."""
        self._destinations_by_proxy: dict[str, str] = {}
        """The destinations that have been overwritten in the memory of callers, who may use that memory again."""
        self._is_router_responsive = True

    def close(self) -> None:
        """Release all descriptors, once no process uses the filter any more."""
        self.notifications.close()
        self._listeners.close()

    @property
    def next_deadline(self) -> float | None:
        """The time of the monotonic clock at which `expire_queries` is due, if it is."""
        return next((query.deadline for query in self._queries.values()), None)

    def handle_call(self, call: SuspendedCall) -> None:
        """Respond to a `connect()`, unless the router must be asked."""
        try:
            attempt = self._inspect(call)
            if attempt is not None:
                self._route(attempt)
                return
        except PermissionError:  # The program is not dumpable, which hides even its destination.
            self._send(PassedUntouched(f"connections of {_program_name(call)}", UntouchedReason.NOT_CAPTURABLE))
        except OSError, OverflowError:
            pass  # The caller is gone, or its arguments are invalid, which the kernel will tell it.
        self.notifications.proceed(call)

    def handle_answer(self, answer: RouteAnswer) -> None:
        """Respond to the call that was waiting for this route."""
        self._is_router_responsive = True
        query = self._queries.pop(answer.id, None)
        if query is None:
            return
        route = answer.route
        self._routes.pop(query.attempt.destination, None)
        if route.is_reusable:
            if len(self._routes) >= _MAX_CACHED_ROUTES:
                del self._routes[next(iter(self._routes))]
            proxy = self._find_proxy(route)
            if proxy is not None or not route.proxy:
                self._routes[query.attempt.destination] = _CachedRoute(route, query.server, proxy)
        self._follow(query.attempt, route)

    def expire_queries(self) -> None:
        """Stop waiting for a router that is overdue, until it answers again."""
        deadline = self.next_deadline
        if deadline is not None and deadline <= time.monotonic():
            self._stop_asking()

    def disconnect_router(self) -> None:
        """Let all calls proceed to their real destinations from now on."""
        self._routes.clear()
        self._stop_asking()

    def _stop_asking(self) -> None:
        self._is_router_responsive = False
        for query in self._queries.values():
            self._follow(query.attempt, Route(reason=UntouchedReason.NO_PROXY))
        self._queries.clear()

    def _inspect(self, call: SuspendedCall) -> _Attempt | None:
        """Return the call with its destination, or None if it is not one that is captured. Raise OSError."""
        protocol = os.getxattr(f"/proc/{call.thread}/fd/{call.fd}", "system.sockprotoname").rstrip(b"\0")
        if protocol not in _FAMILY_BY_PROTOCOL:
            return None
        decoded = decode_sockaddr(self.notifications.read_address(call, MAX_SOCKADDR_BYTES))
        if decoded is None or decoded[0] != _FAMILY_BY_PROTOCOL[protocol]:
            return None
        family, destination = decoded
        if destination in self._destinations_by_proxy:
            return _Attempt(call, family, self._destinations_by_proxy[destination], was_overwritten=True)
        path = destination.removeprefix(UNIX_PREFIX)
        if family == socket.AF_UNIX and not path.startswith("@"):
            directory = os.readlink(f"/proc/{call.thread}/cwd")
            absolute_path = os.path.realpath(os.path.join(directory, path))
            destination = UNIX_PREFIX + os.fsencode(absolute_path).decode(errors="replace")
        return _Attempt(call, family, destination)

    def _route(self, attempt: _Attempt) -> None:
        server = self._listeners.find(attempt.destination)
        if attempt.family == socket.AF_UNIX and server is None:
            self._follow(attempt, _DIRECT)
            return
        if (obstacle := self._find_obstacle(attempt)) is not None:
            self._follow(attempt, Route(reason=obstacle))
            return
        cached = self._routes.get(attempt.destination)
        if cached is not None and cached.server == server and self._still_holds(cached, attempt.destination):
            self._follow(attempt, cached.route)
        elif self._is_router_responsive:
            self._queries[attempt.call.id] = _Query(attempt, server, time.monotonic() + _QUERY_TIMEOUT_SECONDS)
            self._send(RouteQuery(attempt.call.id, attempt.destination))
        else:
            self._follow(attempt, Route(reason=UntouchedReason.NO_PROXY))

    def _still_holds(self, cached: _CachedRoute, destination: str) -> bool:
        if cached.route.is_for_closed_port:
            return refuses_at_once(destination)
        return cached.proxy == self._find_proxy(cached.route)

    def _find_proxy(self, route: Route) -> Listener | None:
        return self._listeners.find(route.proxy) if route.proxy else None

    def _find_obstacle(self, attempt: _Attempt) -> UntouchedReason | None:
        """Return why a proxy would not reach the server that the caller would, or not as the same user."""
        caller = f"/proc/{attempt.call.thread}"
        if os.readlink(f"{caller}/ns/net") != self._network_namespace:
            return UntouchedReason.OTHER_NAMESPACE
        if attempt.family != socket.AF_UNIX:
            return None
        if os.stat(caller).st_uid != os.geteuid():
            return UntouchedReason.OTHER_USER
        path = attempt.destination.removeprefix(UNIX_PREFIX)
        if path.startswith("@"):
            # Without its NUL characters, the name would be that of another socket.
            return None if path.count("@") == 1 and path.isprintable() else UntouchedReason.NOT_CAPTURABLE
        return None if os.path.samefile(path, f"{caller}/root{path}") else UntouchedReason.OTHER_NAMESPACE

    def _follow(self, attempt: _Attempt, route: Route) -> None:
        """Respond to a call according to its route."""
        if route.is_refused:
            self.notifications.finish(attempt.call, errno.ECONNREFUSED)
            if route.reason is not None:
                self._send(PassedUntouched(attempt.destination, route.reason))
            return
        reason = route.reason
        if route.proxy:
            try:
                self._connect_to_proxy(attempt, route)
                if reason is not None:
                    self._send(PassedUntouched(attempt.destination, reason))
                return
            except OSError:
                reason = UntouchedReason.NOT_CAPTURABLE if self.notifications.is_suspended(attempt.call) else None
        if attempt.was_overwritten:
            with contextlib.suppress(OSError):  # The caller is gone.
                self.notifications.write_address(attempt.call, encode_sockaddr(attempt.family, attempt.destination))
        self.notifications.proceed(attempt.call)
        if reason is not None:
            self._send(PassedUntouched(attempt.destination, reason))

    def _connect_to_proxy(self, attempt: _Attempt, route: Route) -> None:
        """Connect the caller's socket to the proxy. If this raises OSError, the call has had no response."""
        proxy = route.proxy
        if route.proxy_ipv6 and attempt.destination.startswith("["):
            proxy = route.proxy_ipv6
        with contextlib.ExitStack() as stack:
            try:
                caller_socket = stack.enter_context(self.notifications.borrow_socket(attempt.call))
            except OSError:
                self._overwrite_destination(attempt, proxy)
                return
            is_blocking = os.get_blocking(caller_socket.fileno())
            error_number = _start_connecting(caller_socket, proxy)
        if is_blocking and error_number in (errno.EINPROGRESS, errno.EALREADY):
            # For a socket that is already connecting, the kernel ignores the address and only waits for the result.
            self.notifications.proceed(attempt.call)
        elif error_number in (errno.ENETUNREACH, errno.EINVAL) or (is_blocking and error_number == errno.EAGAIN):
            # The socket is bound to an address that cannot reach the proxy, or the proxy's backlog is full.
            raise OSError(error_number, os.strerror(error_number))
        else:
            self.notifications.finish(attempt.call, error_number)

    def _overwrite_destination(self, attempt: _Attempt, proxy: str) -> None:
        """Capture a call without access to its socket, by changing its argument."""
        self.notifications.write_address(attempt.call, encode_sockaddr(attempt.family, proxy))
        self._destinations_by_proxy[proxy] = attempt.destination
        self.notifications.proceed(attempt.call)


def _start_connecting(caller_socket: socket.socket, proxy: str) -> int:
    """Connect a socket to a proxy without blocking, and return the errno."""
    fd = caller_socket.fileno()
    was_blocking = os.get_blocking(fd)
    os.set_blocking(fd, False)
    try:
        return caller_socket.connect_ex(socket_address(caller_socket.family, proxy))
    finally:
        os.set_blocking(fd, was_blocking)


def _program_name(call: SuspendedCall) -> str:
    try:
        with open(f"/proc/{call.thread}/comm", errors="replace") as file:
            return file.read().strip()
    except OSError:
        return "an unknown program"
