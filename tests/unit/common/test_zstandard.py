"""Tests of the bounded decompression of Zstandard."""

import random
import struct
import subprocess
import sys
import tracemalloc
from compression import zstd

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raftchaos.common.zstandard import HTTP_WINDOW_LOG, ZstandardError, ZstandardStream

SKIPPABLE_FRAME = struct.pack("<II", 0x184D2A50, 3) + b"abc"
CONTENTS = [b"", b"short", bytes(64 * 1024), bytes(300_000), random.Random(0).randbytes(10_000)]


@settings(max_examples=100)
@given(
    contents=st.lists(st.sampled_from(CONTENTS), min_size=1, max_size=4),
    separator=st.sampled_from([b"", SKIPPABLE_FRAME]),
    trailer=st.sampled_from([b"", b"\r\n" + zstd.compress(b"ignored")]),
    part_bytes=st.sampled_from([1, 7, 4096, 100_000]),
)
def test_frames_are_joined_however_they_arrive(
    contents: list[bytes], separator: bytes, trailer: bytes, part_bytes: int
) -> None:
    data = b"".join(separator + zstd.compress(content) for content in contents) + trailer
    stream = ZstandardStream()
    parts = [data[start : start + part_bytes] for start in range(0, len(data), part_bytes)]
    assert b"".join(piece for part in parts for piece in stream.decompress(part)) == b"".join(contents)
    assert not stream.is_within_frame


def test_every_truncation_of_a_frame_is_noticed() -> None:
    frame = zstd.compress(b"text " * 100)
    for length in range(1, len(frame)):
        stream = ZstandardStream()
        assert stream.decompress_start(frame + frame[:length], 10_000).startswith(b"text " * 100)
        assert stream.is_within_frame


def test_only_the_requested_start_is_expanded() -> None:
    gigabyte = zstd.compress(bytes(16 << 20)) * 64
    tracemalloc.start()
    try:
        assert ZstandardStream().decompress_start(gigabyte, 100_000) == bytes(100_000)
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak_bytes < 1 << 20


def test_a_larger_window_than_the_limit_is_refused() -> None:
    compressor = zstd.ZstdCompressor(options={zstd.CompressionParameter.window_log: HTTP_WINDOW_LOG + 1})
    frame = compressor.compress(b"text") + compressor.flush()
    assert ZstandardStream().decompress_start(frame, 10) == b"text"
    with pytest.raises(ZstandardError):
        ZstandardStream(HTTP_WINDOW_LOG).decompress_start(frame, 10)


def test_a_python_without_zstd_loads_the_proxy_and_the_probes() -> None:
    program = """
import sys
sys.modules["_zstd"] = None
import raftchaos.probes.http.response, raftchaos.proxy.protocols.mongodb.codec
from raftchaos.proxy.wire.content_coding import decodable_codings
print(sorted(decodable_codings()))
"""
    assert subprocess.check_output([sys.executable, "-c", program], text=True) == "[b'deflate', b'gzip', b'x-gzip']\n"
