"""Serialization of Raft messages and log entries with msgpack.

By default, the Raft library PySyncObj uses pickle, which lets the sender of a message run code in the receiver. This
module is installed in place of the library's `pickle` module, so it provides `dumps` and `loads`.
"""

from typing import Any, Final

import msgpack

from raftchaos.raft.pysyncobj_import import Node


def _encode_node(value: object) -> tuple[str, str]:
    """Encode the PySyncObj `Node` in a membership change as its name and address."""
    if isinstance(value, Node):
        return value.id, value.address
    raise TypeError(f"a {type(value).__name__} cannot be sent to another peer")


def _reject_extension(code: int, data: bytes) -> None:
    raise ValueError(f"msgpack extension type {code} is not allowed")


# The packer is shared because creating one costs more than packing most values. Only the event loop's thread uses it.
_PACKER: Final = msgpack.Packer(default=_encode_node)


def dumps(value: object) -> bytes:
    """Return the value as msgpack.

    Raises:
        TypeError: The value contains something other than plain data and PySyncObj `Node` objects.
    """
    return bytes(_PACKER.pack(value))


def loads(data: bytes | memoryview) -> Any:
    """Return the value that `dumps` wrote, with arrays as tuples.

    Raises:
        ValueError: The data is not exactly one msgpack value.
    """
    try:
        return msgpack.unpackb(data, use_list=False, ext_hook=_reject_extension, strict_map_key=False)
    except (msgpack.UnpackException, TypeError, RecursionError) as error:
        raise ValueError(f"not msgpack: {str(error) or type(error).__name__}") from error
