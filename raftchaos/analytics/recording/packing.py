"""Compresses numpy arrays with zlib, and decompresses them into arrays of a known size."""

import zlib
from typing import Any

import numpy as np
import numpy.typing as npt


def compress_array(array: npt.NDArray[Any]) -> bytes:
    """Return the compressed bytes of an array."""
    return zlib.compress(np.ascontiguousarray(array).tobytes(), 1)


def decompress_into(array: npt.NDArray[Any], data: Any) -> None:
    """Fill `array` from the compressed bytes of an array with the same shape and dtype.

    Raises:
        ValueError: The data is damaged, or its decompressed size differs from the size of `array`.
    """
    if not isinstance(data, bytes):
        raise ValueError(f"found {type(data).__name__}, expected bytes")
    inflater = zlib.decompressobj()
    try:
        raw = inflater.decompress(data, array.nbytes + 1)
    except zlib.error as error:
        raise ValueError(str(error)) from None
    if len(raw) != array.nbytes or not inflater.eof:
        raise ValueError(f"found {len(raw)} bytes, expected {array.nbytes}")
    array[...] = np.frombuffer(raw, array.dtype).reshape(array.shape)
