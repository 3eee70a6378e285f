"""Tests of the MongoDB filter, the address rewriter and the fault `mongodb_error`, without sockets."""

import random
import subprocess
import sys

import pytest

from raftchaos.common import limits, zstandard
from raftchaos.proxy.commands import DOWNSTREAM, UPSTREAM
from raftchaos.proxy.protocols.mongodb import codec
from raftchaos.proxy.protocols.mongodb.address_rewrite import MongoDbAddressRewriter
from raftchaos.proxy.results.coverage import MissCause
from raftchaos.proxy.runtime.announcements import bypasses_proxies
from raftchaos.proxy.spec.proxy_spec import ProxySpec
from tests.support.protocols.mongodb_wire import SNAPPY, ZLIB, ZSTD, bodies, compressed, message, reply
from tests.support.proxy.engine_driver import EngineDriver, fault
from tests.support.proxy.mongodb_dialogs import INSERT, PRIMARY, STREAM_REQUEST, VERSION, connect


def test_the_protocol_is_detected_whatever_the_size_of_the_first_message() -> None:
    for padding in range(700, 956):
        driver = EngineDriver()
        driver.client(message({"hello": 1, "comment": "x" * padding}))
        driver.catch_up()
        assert driver.stats.protocol == "mongodb", padding


def test_a_monitor_sees_a_secondary_from_the_first_refusal_until_the_fault_ends() -> None:
    step_down = fault("mongodb_error")
    monitor = connect(step_down)
    monitor.client(STREAM_REQUEST)
    monitor.advance(1)
    assert (monitor.sent[DOWNSTREAM], step_down.effect.report()["affected"]) == (b"", 0)
    connect(step_down).client(message(INSERT))
    monitor.advance(0.1)
    monitor.service(reply(PRIMARY, flags=2))
    monitor.set_faults()
    hellos = bodies(monitor.sent[DOWNSTREAM])
    assert [hello["isWritablePrimary"] for hello in hellos] == [False, False, True]
    assert [hello["topologyVersion"] for hello in hellos] == [VERSION] * 3
    assert monitor.engine.is_passive


def test_a_stream_that_opens_after_the_fault_corrects_a_changed_handshake() -> None:
    step_down = fault("mongodb_error")
    connect(step_down).client(message(INSERT))
    monitor = connect(step_down)
    monitor.set_faults()
    monitor.client(STREAM_REQUEST)
    assert bodies(monitor.sent[DOWNSTREAM]) == [PRIMARY]


def test_the_end_of_a_polled_stream_reaches_the_client() -> None:
    monitor = connect(fault("mongodb_error"))
    monitor.client(STREAM_REQUEST)
    monitor.eof(DOWNSTREAM)
    assert monitor.shut[DOWNSTREAM]


@pytest.mark.parametrize("compressor", [ZLIB, ZSTD])
def test_a_refusal_aborts_its_transaction_on_the_server(compressor: int) -> None:
    driver = connect(fault("mongodb_error", call={}))
    driver.client(compressed(message({**INSERT, "autocommit": False}), compressor))
    driver.service(compressed(reply({"ok": 1.0}), compressor))
    assert bodies(driver.sent[UPSTREAM])[0].items() >= {"abortTransaction": 1, "txnNumber": 1}.items()
    assert bodies(driver.sent[DOWNSTREAM])[0]["errorLabels"] == ["TransientTransactionError"]


@pytest.mark.parametrize("compressor", [ZLIB, ZSTD])
def test_the_flags_of_a_large_compressed_message_are_read_from_its_first_fragment(compressor: int) -> None:
    hardly_compressible = bytes(random.Random(0).choices(range(128), k=500_000))
    request = compressed(message({**INSERT, "comment": hardly_compressible}, flags=codec.MORE_TO_COME), compressor)
    splitter = codec.MessageSplitter(lambda: codec.INSPECTED_BYTES)
    parts = [request[start : start + 1000] for start in range(0, len(request), 1000)]
    fragments = [fragment for part in parts for fragment, _ in splitter.feed(part)]
    parsed = codec.parse_message(fragments[0], codec.INSPECTED_BYTES)
    assert (parsed.flags, parsed.is_complete) == (codec.MORE_TO_COME, False)
    assert 0 < len(parsed.body) <= codec.INSPECTED_BYTES
    assert len(fragments) > 1


def test_a_python_without_zstd_relays_and_reports_it(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(zstandard, "is_available", lambda: False)
    request = compressed(message(INSERT), ZSTD)
    refusal = fault("mongodb_error")
    driver = connect(refusal)
    driver.client(request)
    assert driver.sent[UPSTREAM] == request
    assert refusal.effect.report() == {"affected": 0, MissCause.COMPRESSION: 1}


@pytest.mark.parametrize("cause", [MissCause.COMPRESSION, MissCause.MONGODB_MESSAGE])
def test_what_cannot_be_parsed_is_relayed_and_reported(cause: MissCause) -> None:
    if cause is MissCause.COMPRESSION:
        request = compressed(message(INSERT), compressor=SNAPPY)
    else:
        request = message({**INSERT, "comment": "x" * 2 * limits.MAX_REWRITE_BYTES})
    refusal = fault("mongodb_error")
    driver = connect(refusal)
    for start in range(0, len(request), 1 << 20):
        driver.client(request[start : start + (1 << 20)])
        assert start - len(driver.sent[UPSTREAM]) <= limits.MAX_REWRITE_BYTES
    assert driver.sent[UPSTREAM] == request
    assert refusal.effect.report() == {"affected": 0, cause: 1}


def test_all_members_are_rewritten_and_documents_are_not() -> None:
    rewriter = MongoDbAddressRewriter(lambda address: ("proxy", address[1] + 100), pytest.fail)
    hello = {**PRIMARY, "passives": ["b:2"], "arbiters": ["[::1]:3"], "me": "a:1", "primary": "a:1"}
    rows = {"cursor": {"firstBatch": [hello]}, "ok": 1.0}
    output = b"".join(rewriter.on_server_data(bytes([byte])) for byte in reply(hello) + reply(rows))
    members = {"hosts": ["proxy:101"], "passives": ["proxy:102"], "arbiters": ["proxy:103"]}
    assert bodies(output) == [{**hello, **members, "me": "proxy:101", "primary": "proxy:101"}, rows]


@pytest.mark.parametrize(
    ("servers", "is_temporary", "expected"),
    [
        (["db:27017"], False, True),
        ([], False, True),
        (["localhost:17017", "db:1"], False, False),
        (["db:27017"], True, False),
    ],
)
def test_announced_servers_bypass_a_proxy_that_is_not_among_them(
    servers: list[str], is_temporary: bool, expected: bool
) -> None:
    proxy = ProxySpec("p", "127.0.0.1:17017", "db:27017", is_temporary=is_temporary)
    assert bypasses_proxies(servers, proxy, proxy.listen) is expected


def test_without_pymongo_the_fault_is_refused_and_a_replica_set_is_reported() -> None:
    program = f"""
import sys
sys.modules["bson"] = None
from tests.support.proxy.engine_driver import EngineDriver, fault
driver = EngineDriver()
driver.stats.on_servers_announced = print
driver.client({message({"hello": 1})!r})
driver.service({reply(PRIMARY)!r})
driver.catch_up()
fault("mongodb_error")
"""
    result = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, timeout=60, check=False)
    assert result.stdout == "()\n", result.stderr
    assert result.stderr.endswith("pip install 'raftchaos[mongodb]'\n")
