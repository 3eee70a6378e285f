"""TLS that begins within a protocol, as in PostgreSQL and MySQL: the proxy ends it, or refuses it.

This is a layer at the client's socket. The relay and the server see a connection on which nobody has asked for TLS.
"""

from __future__ import annotations

import asyncio
import contextlib
import ssl
from collections.abc import Callable
from typing import Any, Final, cast

from raftchaos import limits
from raftchaos.proxy.sides import Side

_ASKS: Final = b"\0\0\0\x08\x04\xd2\x16\x2f"  # PostgreSQL: SSLRequest
_ASKS_GSS: Final = b"\0\0\0\x08\x04\xd2\x16\x30"
_TLS: Final = 0x08  # MySQL: CLIENT_SSL, in the second byte of capabilities
_GREETS: Final = b"\0\0\x0a"  # MySQL: the rest of a short length, the number 0, and the version of the protocol
_LOGIN: Final = 64 * 1024  # bytes of a packet of a login


class InnerTls:
    """Both directions of one connection, without sockets."""

    def __init__(self, context: ssl.SSLContext | None, remark: Callable[[str, str], None]) -> None:
        """Without a `context` TLS is refused. `remark` gets the protocol and `tls_ended` or `tls_refused`."""
        self._context = context
        self._remark = remark
        self._tls: ssl.SSLObject | None = None
        self._in = ssl.MemoryBIO()
        self._out = ssl.MemoryBIO()
        self._refused: set[bytes] = set()
        self._heard = self._said = b""  # the beginning of a message of the client, and of the server
        self._ask: Callable[[], bytes] | None = self._first  # takes from `_heard` what the server gets; None: all of it
        self._say: Callable[[], bytes] | None = self._greeting

    def from_client(self, data: bytes) -> bytes:
        """What the server gets for this; `pending` has what the client gets. Raises ssl.SSLError."""
        if self._tls is not None:
            self._in.write(data)
            data = self._decrypted(self._tls)
        if self._ask is None:
            return data
        self._heard += data
        if len(self._heard) > _LOGIN + limits.PROXY_BUFFER:
            raise ssl.SSLError("the login is too long")
        return self._ask()

    def from_server(self, data: bytes) -> bytes:
        """What the client gets for this. Raises ssl.SSLError."""
        if self._say is not None:
            self._said += data
            data = self._say()
        if self._tls is None:
            return data
        if data:
            self._tls.write(data)
        return self.pending()

    def pending(self) -> bytes:
        """What the client is still to get."""
        return self._out.read()

    def goodbye(self) -> bytes:
        """What tells the client that nothing was cut off."""
        if self._tls is not None:
            with contextlib.suppress(ssl.SSLError):  # it would wait for the client's
                self._tls.unwrap()
        return self.pending()

    def _decrypted(self, tls: ssl.SSLObject) -> bytes:
        found = []
        with contextlib.suppress(ssl.SSLWantReadError, ssl.SSLZeroReturnError):
            while data := tls.read(limits.PROXY_BUFFER):
                found.append(data)
        return b"".join(found)

    def _begin(self, protocol: str, context: ssl.SSLContext) -> bytes:
        """What was heard, and all that follows, is TLS."""
        self._remark(protocol, "tls_ended")
        self._tls = context.wrap_bio(self._in, self._out, server_side=True)
        data = self._heard
        self._heard = b""
        return self.from_client(data)

    def _rest(self) -> bytes:
        """From now on the server gets what the client says."""
        data = self._heard
        self._heard = b""
        self._ask = None
        return data

    # ---- PostgreSQL: the client asks first, and the server answers with one letter

    def _first(self) -> bytes:
        for _ in range(2):  # a client asks for each kind of encryption once
            if (asked := self._heard[:8]) not in (_ASKS, _ASKS_GSS) or asked in self._refused:
                break
            self._refused.add(asked)
            self._heard = self._heard[8:]
            self._say = None
            if asked == _ASKS and self._context is not None:
                self._out.write(b"S")
                self._ask = None
                return self._begin("postgresql", self._context)
            self._out.write(b"N")
            if asked == _ASKS:
                self._remark("postgresql", "tls_refused")
        return b"" if _ASKS[:7].startswith(self._heard) else self._rest()

    # ---- MySQL: the server offers it, and the client takes that with a packet of its own, which the server never sees

    def _greeting(self) -> bytes:
        said = self._said
        greets = _GREETS.startswith(said[2:5])
        if greets and len(said) < max(5, 4 + int.from_bytes(said[:2], "little")):
            return b""
        self._said = b""
        self._say = None
        place = said.find(b"\0", 5) + 15  # behind the version, the id of the connection, eight bytes of salt and a zero
        if not greets or not 15 < place < len(said):
            return said
        if self._context is not None:
            self._ask = self._choice
        elif said[place] & _TLS:
            self._remark("mysql", "tls_refused")
        offer = said[place] & ~_TLS if self._context is None else said[place] | _TLS
        return said[:place] + bytes([offer]) + said[place + 1 :]

    def _choice(self) -> bytes:
        heard = self._heard
        size = 4 + int.from_bytes(self._heard[:3], "little")
        if len(heard) < max(6, size):
            return b""
        if not heard[5] & _TLS or self._context is None:
            return self._rest()
        self._heard = heard[size:]
        self._ask = self._login
        self._say = self._answer
        return self._begin("mysql", self._context)

    def _login(self) -> bytes:
        """Until the login is over, the client counts one packet more than the server."""
        found = b""
        while (packet := _packet(self._heard)) is not None:
            self._heard = self._heard[len(packet) :]
            packet[3] = (packet[3] - 1) % 256
            if packet[3] == 1 and len(packet) > 5:
                packet[5] &= ~_TLS
            found += packet
        return found

    def _answer(self) -> bytes:
        found = b""
        while self._say is not None and (packet := _packet(self._said)) is not None:
            self._said = self._said[len(packet) :]
            packet[3] = (packet[3] + 1) % 256
            found += packet
            if bytes(packet[4:5]) in (b"\0", b"\xff"):  # it is accepted, or refused
                found = found + self._said
                self._said = b""
                self._say = None
                self._ask = self._rest
        return found


def _packet(data: bytes) -> bytearray | None:
    """The first packet of MySQL, if it is complete. Raises ssl.SSLError for one that no login has."""
    size = 4 + int.from_bytes(data[:3], "little")
    if size > _LOGIN:
        raise ssl.SSLError("the login is too long")
    return bytearray(data[:size]) if len(data) >= size else None


class Layer(asyncio.Protocol):
    """The protocol of the client's socket."""

    def __init__(self, side: Side, inner: InnerTls) -> None:
        self._side = side
        self._inner = inner

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self._inside = _Inside(self._transport, self._inner)
        self._side.connection_made(cast(asyncio.Transport, self._inside))

    def data_received(self, data: bytes) -> None:
        try:
            data = self._inner.from_client(data)
        except ssl.SSLError:
            self._inside.close()
            return
        if pending := self._inner.pending():
            self._transport.write(pending)
        if data:
            self._side.data_received(data)

    def eof_received(self) -> bool:
        return self._side.eof_received()

    def connection_lost(self, exc: Exception | None) -> None:
        self._side.connection_lost(exc)

    def pause_writing(self) -> None:
        self._side.pause_writing()

    def resume_writing(self) -> None:
        self._side.resume_writing()


class _Inside:
    """The transport of the client's side."""

    def __init__(self, transport: asyncio.Transport, inner: InnerTls) -> None:
        self._transport = transport
        self._inner = inner

    def write(self, data: bytes) -> None:
        """The client gets this."""
        try:
            self._transport.write(self._inner.from_server(data))
        except ssl.SSLError:  # such as a server that speaks before the handshake is over
            self._transport.abort()

    def close(self) -> None:
        """After what was written."""
        if not self._transport.is_closing():
            self._transport.write(self._inner.goodbye())
        self._transport.close()

    def can_write_eof(self) -> bool:
        """TLS has no half-close."""
        return False

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        """See `sides.is_plain`."""
        return True if name == "rewritten" else self._transport.get_extra_info(name, default)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._transport, name)
