"""How the calls of HTTP/2 and gRPC are read, on new connections and on those that are older than the watch."""

import random
import struct
from collections import Counter

import hpack
import pytest

from raftchaos.probes.results.service_activity import LinkRole, RouteActivity, size_class
from raftchaos.probes.service.header_table import PartialDecoder
from raftchaos.probes.service.packets import ACK, FIN, RST
from raftchaos.probes.service.reader import Http2Quota
from raftchaos.probes.service.traffic import TrafficCounter
from raftchaos.proxy.wire.http2 import (
    CANCEL,
    DATA,
    END_STREAM,
    GOAWAY,
    HEADERS,
    INTERNAL_ERROR,
    PING,
    PREFACE,
    REFUSED_STREAM,
    RST_STREAM,
    SETTINGS,
    encode_data_frames,
    encode_frame,
)
from tests.support import watched_wire
from tests.support.watched_wire import Wire

UNNAMED = "a call to port 80"
END_HEADERS = 0x4
CONTINUATION = 9
MESSAGE = b"\0\0\0\0\2ok"
GRPC = [("content-type", "application/grpc")]
Fields = list[tuple[str, str]]


class Channel:
    """Both ends of a connection, with the header tables of the hpack library, which indexes every field."""

    def __init__(self, wire: Wire, port: int = 50_000) -> None:
        self.wire = wire
        self.tcp = wire.client(port)
        self._encoders = {True: hpack.Encoder(), False: hpack.Encoder()}
        self._stream = -1
        self.write(False, PREFACE + encode_frame(SETTINGS, 0, 0, b""))
        self.write(True, encode_frame(SETTINGS, 0, 0, b""))

    def begin_watch(self) -> None:
        """Make the connection older than the watch."""
        self.wire.counter = TrafficCounter(watched_wire.SETTINGS, self.wire.now)

    def write(self, is_sent: bool, data: bytes) -> None:
        (self.tcp.send if is_sent else self.tcp.receive)(data)

    def block(self, is_sent: bool, stream: int, fields: Fields, flags: int = 0) -> bytes:
        return encode_frame(HEADERS, END_HEADERS | flags, stream, self._encoders[is_sent].encode(fields))

    def get(self, path: str = "/items/17", *, indexes_path: bool = False) -> int:
        self._stream += 2
        path_field = (":path", path) if indexes_path else hpack.NeverIndexedHeaderTuple(":path", path)
        fields = [(":method", "GET"), (":scheme", "http"), (":authority", "shop"), path_field]
        self.write(False, self.block(False, self._stream, fields, END_STREAM))
        return self._stream

    def respond(self, stream: int, status: int = 200, body: bytes = b"page") -> None:
        head = self.block(True, stream, [(":status", str(status)), ("server", "shop")])
        self.write(True, head + encode_data_frames(stream, body, end=True))

    def call(self, method: str = "Get", timeout: str | None = None, *, ends: bool = True) -> int:
        self._stream += 2
        fields = [(":method", "POST"), (":scheme", "http"), (":path", f"/shop.Shop/{method}"), (":authority", "shop")]
        fields += GRPC + ([("grpc-timeout", timeout)] if timeout else [])
        self.write(False, self.block(False, self._stream, fields) + encode_data_frames(self._stream, MESSAGE, end=ends))
        return self._stream

    def reply(self, stream: int, code: int | None = 0, message: bytes = MESSAGE) -> None:
        """Send a message and OK, an error in the form Trailers-Only, or for None a message of a stream."""
        head = [(":status", "200"), *GRPC]
        status = [("grpc-status", str(code))]
        if code:
            self.write(True, self.block(True, stream, head + status, END_STREAM))
            return
        frames = self.block(True, stream, head) + encode_data_frames(stream, message)
        self.write(True, frames if code is None else frames + self.block(True, stream, status, END_STREAM))

    def reset(self, is_sent: bool, stream: int, code: int) -> None:
        self.write(is_sent, encode_frame(RST_STREAM, 0, stream, code.to_bytes(4)))

    def counts(self) -> dict[str, int]:
        """Return the counts since the last report, without those that are 0."""
        names = ("good", "declined", "unverified", "server_errors", "cut_off", "abandoned", "pending")
        routes = self.wire.report().routes
        return dict(+Counter({name: sum(getattr(route, name) for route in routes) for name in names}))


@pytest.fixture(params=["new", "old"])
def channel(request: pytest.FixtureRequest) -> Channel:
    channel = Channel(Wire())
    if request.param == "old":
        channel.reply(channel.call("Earlier", "1S"))
        channel.respond(channel.get())
        channel.begin_watch()
    return channel


def test_calls_are_timed_apart_and_named_alike_on_any_connection(channel: Channel) -> None:
    first, second = channel.get(), channel.get("/items/18?key=secret")
    channel.get("/cart", indexes_path=True)
    channel.wire.older_call().send(bytes(10))
    channel.wire.now = 1.0
    channel.respond(second, 503)
    channel.wire.now = 2.0
    channel.respond(first, body=bytes(40_000))
    report = channel.wire.report()
    assert report.routes == (
        RouteActivity(
            "GET /items/{id}",
            good=1,
            server_errors=1,
            with_calls=2,
            with_prompt_calls=2,
            total_ms=3000,
            slowest_ms=2000,
            body_sizes=((size_class(40_000), 1),),
        ),
        RouteActivity(UNNAMED, pending=1, oldest_pending_ms=2000),
    )
    link = report.links[-1]
    assert (link.is_http, link.is_http2, link.turns, report.is_incomplete) == (True, True, None, False)


@pytest.mark.parametrize("code", range(1, 17))
def test_a_status_of_grpc_blames_the_service_or_the_client(channel: Channel, code: int) -> None:
    for _ in range(2):  # The second time, the field is an index.
        channel.reply(channel.call(), code)
    assert channel.counts() == ({"server_errors": 2} if code in (2, 4, 12, 13, 14, 15) else {"good": 2, "declined": 2})


def test_an_unknown_status_is_no_success_until_replies_have_shown_it() -> None:
    channel = Channel(Wire())
    channel.reply(channel.call(), 0)
    channel.reply(channel.call(), 14)
    channel.respond(channel.get(), 503)
    channel.begin_watch()
    for _ in range(5):
        channel.reply(channel.call(), message=b"\0" + (20_000).to_bytes(4) + bytes(20_000))
    assert channel.counts() == {"good": 5, "unverified": 2}
    channel.reply(channel.call(), 14)
    channel.respond(channel.get(), 503)
    assert channel.counts() == {"good": 2, "declined": 2, "unverified": 2}


def test_a_subscription_is_no_hang(channel: Channel) -> None:
    channel.reply(channel.call())
    channel.counts()
    silent, late = channel.call("Watch"), channel.call("Watch", "1H")
    channel.call("Chat", "5S", ends=False)
    channel.wire.now = 500.0
    assert channel.counts() == {}
    channel.reply(late, None)
    channel.reset(False, silent, CANCEL)
    assert channel.wire.report().routes == (RouteActivity(UNNAMED, good=1),)


def test_a_call_hangs_if_it_has_a_deadline_or_its_method_has_finished_before(channel: Channel) -> None:
    channel.reply(channel.call())
    channel.counts()
    stream = channel.call()
    channel.write(True, channel.block(True, stream, [(":status", "200"), *GRPC]))
    channel.call("Other", "2999m")
    assert channel.counts() == {"pending": 2}
    channel.reset(False, stream, CANCEL)
    assert channel.counts() == {"pending": 1, "abandoned": 1}


def test_a_stream_may_fail_after_its_first_message(channel: Channel) -> None:
    stream = channel.call()
    channel.reply(stream, None)
    channel.write(True, channel.block(True, stream, [("grpc-status", "13")], END_STREAM))
    assert channel.counts() == {"server_errors": 1}


def test_resets_end_calls(channel: Channel) -> None:
    channel.reset(True, channel.get(), INTERNAL_ERROR)
    channel.reset(True, channel.get(), REFUSED_STREAM)
    channel.reset(False, channel.get(), CANCEL)
    assert channel.counts() == {"cut_off": 1, "good": 1, "declined": 1, "abandoned": 1}


@pytest.mark.parametrize(("code", "lost"), [(0, {}), (INTERNAL_ERROR, {"cut_off": 1})])
def test_a_graceful_goaway_fails_no_call(channel: Channel, code: int, lost: dict[str, int]) -> None:
    accepted = channel.get()
    channel.get()
    channel.write(True, encode_frame(GOAWAY, 0, 0, struct.pack("!II", accepted, code)))
    channel.get()
    channel.respond(accepted)
    channel.tcp.send(flags=FIN | ACK)
    assert channel.counts() == {"good": 1, **lost}


@pytest.mark.parametrize("flags", [FIN | ACK, RST])
@pytest.mark.parametrize("by_service", [True, False])
def test_a_closed_connection_ends_all_calls(channel: Channel, flags: int, by_service: bool) -> None:
    channel.get()
    channel.write(True, channel.block(True, channel.get(), [(":status", "200")]))
    (channel.tcp.send if by_service else channel.tcp.receive)(flags=flags)
    assert channel.counts() == ({"cut_off": 2} if by_service else {"abandoned": 1, "good": 1, "unverified": 1})


def test_padding_priorities_and_continuations_are_removed(channel: Channel) -> None:
    stream = channel.get()
    block = channel.block(True, stream, [(":status", "103")])[9:]
    channel.write(True, encode_frame(HEADERS, END_HEADERS, stream, block))
    block = channel.block(True, stream, [(":status", "201")])[9:]
    channel.write(True, encode_frame(HEADERS, 0x28, stream, b"\3" + bytes(5) + block[:2] + bytes(3)))
    channel.write(True, encode_frame(CONTINUATION, END_HEADERS, stream, block[2:]))
    channel.write(True, encode_frame(DATA, 0x9, stream, b"\xc8" + bytes(10 + 200)))
    assert channel.wire.report().routes == (RouteActivity("GET /items/{id}", 1, body_sizes=((size_class(10), 1),)),)


def test_an_upgraded_request_is_answered_on_the_first_stream() -> None:
    wire = Wire()
    client = wire.client()
    client.receive(b"GET /cart HTTP/1.1\r\nUpgrade: h2c\r\n\r\n")
    switch = b"HTTP/1.1 101 Switching Protocols\r\nUpgrade: h2c\r\nConnection: Upgrade\r\n\r\n"
    client.send(switch + encode_frame(SETTINGS, 0, 0, b""))
    client.receive(PREFACE)
    wire.now = 1.0
    client.send(encode_frame(HEADERS, END_HEADERS | END_STREAM, 1, hpack.Encoder().encode([(":status", "502")])))
    assert wire.report().routes == (RouteActivity("GET /cart", server_errors=1, total_ms=1000, slowest_ms=1000),)


def test_an_answer_that_was_not_copied_leaves_no_hang(channel: Channel) -> None:
    stream = channel.call(timeout="1S")
    channel.wire.copied_bytes = 200
    channel.reply(stream, message=MESSAGE + bytes(1000))
    report = channel.wire.report()
    assert (report.routes[0].pending, report.is_incomplete) == (0, True)
    channel.respond(channel.get(), 500)
    assert channel.counts() == {"server_errors": 1}


def test_a_link_with_a_server_is_recognized_by_both_directions() -> None:
    wire = Wire()
    wire.copied_bytes = 9
    call = wire.older_call()
    call.send(encode_frame(HEADERS, END_HEADERS, 77, b"\x83"))
    assert not wire.report().links[0].is_http2
    call.receive(encode_frame(PING, 0, 0, bytes(8)))
    (link,) = wire.report().links
    assert (link.role, link.is_http2, link.is_http) == (LinkRole.DEPENDENCY, True, False)


def test_the_calls_that_are_followed_are_bounded_and_their_room_is_freed() -> None:
    channel = Channel(Wire())
    block = b"\x82\x86\x84"
    streams = range(1, 2 * Http2Quota().calls + 100, 2)
    for first in range(0, len(streams), 5000):
        frames = (encode_frame(HEADERS, 0x5, stream, block) for stream in streams[first : first + 5000])
        channel.write(False, b"".join(frames))
    report = channel.wire.report()
    assert (report.routes[0].pending, report.is_incomplete) == (Http2Quota().calls, True)
    channel.wire.counter.note_loss()
    channel.get()
    assert channel.counts() == {"pending": 1}


@pytest.mark.parametrize("seed", range(20))
def test_a_late_decoder_is_never_wrong(seed: int) -> None:
    generator = random.Random(seed)
    encoder = hpack.Encoder()
    decoder = PartialDecoder()
    fields_by_entry: dict[int, tuple[bytes, bytes]] = {}
    first_seen = generator.randrange(100)
    for number in range(300):
        if generator.random() < 0.02:
            encoder.header_table_size = generator.choice((0, 200, 4096))
        names = generator.choices((b":status", b"grpc-status", b":path", b"grpc-timeout"), k=4)
        fields = [(name, b"%d" % generator.randrange(20)) for name in names]
        block = encoder.encode(fields, huffman=generator.random() < 0.5)
        if number < first_seen:
            continue
        for field, (name, value) in zip(decoder.decode(block) or (), fields, strict=True):
            assert field.name in (name, None)
            assert field.value in (value, None)
            assert field.entry is None or fields_by_entry.setdefault(field.entry, (name, value)) == (name, value)


class FragmentedChannel(Channel):
    """Cuts each write into segments at random."""

    def __init__(self, generator: random.Random) -> None:
        self.generator = generator
        self.max_cuts = 0
        self.mishap_share = 0.0
        """The share of the segments that are not copied, or only in part."""
        super().__init__(Wire())

    def write(self, is_sent: bool, data: bytes) -> None:
        cuts = sorted(self.generator.sample(range(1, len(data)), self.generator.randint(0, self.max_cuts)))
        for start, end in zip([0, *cuts], [*cuts, len(data)], strict=True):
            has_mishap = self.generator.random() < self.mishap_share
            if has_mishap and end < len(data) and self.generator.random() < 0.5:
                self.tcp.sequences[is_sent] += end - start
                continue
            self.wire.copied_bytes = self.generator.randrange(60) if has_mishap else 65_535
            super().write(is_sent, data[start:end])

    def make_calls(self, count: int) -> Counter[int]:
        """Make calls that overlap, and return how many ended with each code."""
        codes = self.generator.choices((0, 5, 14), (8, 1, 1), k=count)
        streams = []
        for number, code in enumerate(codes, 1):
            streams.append((self.call(timeout=f"{self.generator.randrange(1, 3000)}m"), code))
            self.generator.shuffle(streams)
            while streams and (number == count or self.generator.random() < 0.5):
                self.reply(*streams.pop(), MESSAGE + self.generator.randbytes(self.generator.choice((0, 50, 20_000))))
        return Counter(codes)


@pytest.mark.parametrize("seed", range(20))
def test_every_call_is_counted_however_its_frames_are_cut(seed: int) -> None:
    channel = FragmentedChannel(random.Random(seed))
    channel.max_cuts = 4
    codes = channel.make_calls(100)
    expected = {"good": codes[0] + codes[5], "declined": codes[5], "server_errors": codes[14]}
    assert channel.counts() == expected


@pytest.mark.parametrize("seed", range(20))
def test_no_failure_on_an_old_connection_counts_as_a_success(seed: int) -> None:
    channel = FragmentedChannel(random.Random(seed))
    channel.make_calls(channel.generator.randrange(1, 200))
    channel.begin_watch()
    codes = channel.make_calls(100)
    counts = Counter(channel.counts())
    assert counts["good"] - counts["declined"] == codes[0]
    assert counts["good"] + counts["server_errors"] == 100
    assert counts["server_errors"] <= codes[14] <= counts["server_errors"] + counts["unverified"]


@pytest.mark.parametrize("seed", range(40))
def test_missing_bytes_invent_neither_a_hang_nor_an_error(seed: int) -> None:
    channel = FragmentedChannel(random.Random(seed))
    channel.max_cuts = 2
    channel.mishap_share = 0.05
    codes = channel.make_calls(100)
    counts = Counter(channel.counts())
    assert counts["pending"] == counts["cut_off"] == counts["abandoned"] == 0
    assert counts["server_errors"] <= codes[14]
    assert counts["good"] - counts["declined"] <= codes[0]


@pytest.mark.parametrize("seed", range(20))
def test_any_frames_can_be_read(seed: int) -> None:
    generator = random.Random(seed)
    channel = Channel(Wire())
    requests = 500
    for _ in range(requests):
        stream = generator.choice((channel.get, channel.call))()
        start = generator.choice((b"", b"\x88", b"\x82\x86", b"\xff\xff", b"\x48\x83"))
        payload = start + generator.randbytes(generator.choice((0, 1, 4, 8, 30)))
        flags = generator.choice((0, 1, 4, 5, 8, 0x2D, generator.randrange(256)))
        channel.write(generator.random() < 0.7, encode_frame(generator.randrange(11), flags, stream, payload))
    routes = channel.wire.report().routes
    assert all(0 <= route.declined <= route.good for route in routes)
    assert sum(route.ended + route.pending for route in routes) <= 2 * requests
