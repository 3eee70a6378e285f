"""Tests of the JSON form of a proxy's counters, which the console and users' scripts read by key."""

import msgspec

from raftchaos.proxy.results.proxy_statistics import ProxyStatistics


def test_every_counter_is_in_the_json_even_if_it_is_zero() -> None:
    assert msgspec.to_builtins(ProxyStatistics(bytes_up=7)) == {
        "protocol": "",
        "connections": 0,
        "active": 0,
        "refused": 0,
        "requests": 0,
        "bytesUp": 7,
        "bytesDown": 0,
        "forwardedBytesUp": 0,
        "forwardedBytesDown": 0,
        "upstreamErrors": 0,
        "tls": 0,
        "certificateRejections": 0,
        "passthroughConnections": 0,
    }
