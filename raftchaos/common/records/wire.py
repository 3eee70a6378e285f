"""Length-prefixed framing: each frame is a four-byte big-endian length, followed by that many bytes of MessagePack.

The main process, the proxy process and the reaper use frames to exchange maps with string keys. Traffic between the
nodes of a cluster has its own codec, `raftchaos.raft.codec`.

This module avoids heavy imports, because the reaper depends on it to revert any remaining faults after the main process
is killed.
"""

import socket
import struct
import time
from collections.abc import Mapping
from typing import Any, Final

import msgpack

from raftchaos.common import limits

LENGTH_PREFIX: Final = struct.Struct(">I")
_RECEIVE_BYTES: Final = 65_536
_MIN_TIMEOUT_SECONDS: Final = 0.001  # A timeout of zero would make the socket non-blocking.


class FrameError(ValueError):
    """A frame or its message is invalid. The connection cannot be used any more."""


def frame(body: bytes) -> bytes:
    """Prefix a body with its length."""
    return LENGTH_PREFIX.pack(len(body)) + body


class FrameDecoder:
    """An incremental decoder that splits a byte stream into the bodies of its frames."""

    def __init__(self, max_body_bytes: int = limits.MAX_CONTROL_FRAME_BYTES) -> None:
        self.max_body_bytes = max_body_bytes
        self._buffer = bytearray()

    def __len__(self) -> int:
        """Return the number of buffered bytes."""
        return len(self._buffer)

    def feed(self, data: bytes) -> None:
        """Append received bytes to the buffer."""
        self._buffer += data

    def next_frame(self) -> bytes | None:
        """Remove and return the body of the next frame, or None if it is incomplete.

        Raises FrameError as soon as a length prefix exceeds `max_body_bytes`.
        """
        buffer = self._buffer
        if len(buffer) < LENGTH_PREFIX.size:
            return None
        (size,) = LENGTH_PREFIX.unpack_from(buffer)
        if size > self.max_body_bytes:
            raise FrameError(f"the frame is too large ({size} bytes); the limit is {self.max_body_bytes}")
        end = LENGTH_PREFIX.size + size
        if len(buffer) < end:
            return None
        body = bytes(buffer[LENGTH_PREFIX.size : end])
        del buffer[:end]
        return body


def encode(message: Mapping[str, Any]) -> bytes:
    """Encode a message as a frame. Raises FrameError if it is too large."""
    return checked_frame(msgpack.packb(message))


def checked_frame(body: bytes) -> bytes:
    """Return the frame of an encoded message. Raises FrameError if it is too large."""
    if len(body) > limits.MAX_CONTROL_FRAME_BYTES:
        raise FrameError(f"the message is too large ({len(body)} bytes); the limit is {limits.MAX_CONTROL_FRAME_BYTES}")
    return frame(body)


def decode(body: bytes) -> dict[str, Any]:
    """Decode the body of a frame. Raises FrameError unless it is a map with string keys."""
    try:
        message = msgpack.unpackb(body)
    except ValueError as error:
        raise FrameError(f"invalid message: {error}") from None
    if not isinstance(message, dict) or not all(isinstance(key, str) for key in message):
        raise FrameError("the message is not a map with string keys")
    return message


def send_request(connection: socket.socket, request: Mapping[str, Any], deadline: float) -> dict[str, Any]:
    """Send a request that has an `id`, and block until its response arrives.

    Args:
        deadline: The `time.monotonic` value at which to give up.

    Raises:
        OSError, FrameError: The call failed. Discard the connection, because a late response may still arrive.
    """
    data = encode(request)
    decoder = FrameDecoder()
    connection.settimeout(max(_MIN_TIMEOUT_SECONDS, deadline - time.monotonic()))
    connection.sendall(data)
    while (body := decoder.next_frame()) is None:
        remaining_seconds = deadline - time.monotonic()
        if remaining_seconds <= 0:
            raise TimeoutError("no response in time")
        connection.settimeout(remaining_seconds)
        data = connection.recv(_RECEIVE_BYTES)
        if not data:
            raise ConnectionError("the other process closed the connection")
        decoder.feed(data)
    response = decode(body)
    if response.get("id") != request["id"]:
        raise FrameError("the response belongs to another request")
    return response
