"""The destinations of outside writes in the trace."""

import pytest
from pamqp.body import ContentBody
from pamqp.commands import Basic
from pamqp.header import ContentHeader

from raftchaos.proxy.calls.destinations import MAX_DESTINATIONS, destination_digest, destination_key
from raftchaos.proxy.results.calls import Call
from raftchaos.scan.proxies.recorder import CallRecorder
from tests.support.protocols import amqp_wire
from tests.support.proxy.conversations import AMQP, HTTP, KAFKA, REDIS, Conversation, http_request, kafka_frame
from tests.support.proxy.conversations import redis_command as command
from tests.support.proxy.engine_driver import EngineDriver


def digest_of(destination: bytes) -> str:
    return destination_digest(destination_key(b"key"), destination)


def traced(conversation: Conversation, request: bytes) -> Call:
    recorder = CallRecorder("p", b"key")
    conversation.connect(recorder).client(request)
    return recorder.take().calls[-1]


def publish(exchange: str, routing_key: str, body: bytes) -> bytes:
    method = Basic.Publish(exchange=exchange, routing_key=routing_key)
    return amqp_wire.encode(method, ContentHeader(body_size=len(body)), ContentBody(body))


def produce(topic: bytes, records: bytes) -> bytes:
    """Return a Produce request of version 3 for one partition."""
    header = b"\0\0\0\3\0\0\0\1\0\1c" + b"\xff\xff\0\1\0\0\0\1"
    partitions = b"\0\0\0\1" + bytes(4) + len(records).to_bytes(4) + records
    return kafka_frame(header + b"\0\0\0\1" + len(topic).to_bytes(2) + topic + partitions)


def post(host: str, path: str, body: bytes) -> bytes:
    return http_request(f"POST {path}", f"Host: {host}", body=body)


@pytest.mark.parametrize(
    ("conversation", "first", "same", "other"),
    [
        (REDIS, command(b"lpush", b"mails", b"1"), command(b"lpush", b"mails", b"2"), command(b"lpush", b"ops", b"1")),
        (AMQP, publish("a", "mails", b"1"), publish("a", "mails", b"2"), publish("a", "ops", b"1")),
        (AMQP, publish("a", "mails", b"1"), publish("a", "mails", b"2"), publish("b", "mails", b"1")),
        (KAFKA, produce(b"mails", b"1"), produce(b"mails", b"2"), produce(b"ops", b"1")),
        (HTTP, post("a", "/hooks/1?n=1", b"1"), post("A", "/hooks/1?n=2", b"2"), post("a", "/hooks/2?n=1", b"1")),
        (HTTP, post("a", "/hooks", b"1"), post("a", "/hooks", b"2"), post("b", "/hooks", b"1")),
    ],
    ids=["queue", "routing key", "exchange", "topic", "path", "host"],
)
def test_a_destination_does_not_depend_on_the_content(
    conversation: Conversation, first: bytes, same: bytes, other: bytes
) -> None:
    destinations = traced(conversation, first).destinations
    assert len(destinations) == 1
    assert traced(conversation, same).destinations == destinations != traced(conversation, other).destinations


@pytest.mark.parametrize(
    "body",
    [
        b'{"from": "shop@example.org", "To": "Ann <Ann+1@example.org>"}',
        b'{"personalizations":[{"to":[{"email":"ann+1@example.org"}]}],"from":{"email":"shop@example.org"}}',
        b'{"reply_to": "shop@example.org", "to": ["ann+1@example.org"]}',
        rb'{"to": "\"Ann\" \u003cann\u002B1@example.org\u003e"}',
        b'{"channel": "web", "to" : [\n  {\n    "email" : "ann+1@example.org"}]}',
        b"Action=SendEmail&Destination.ToAddresses.member.1=ann%2B1%40example.org",
        b"from=shop%40example.org&to=Ann+%3Cann%2B1%40example.org%3E&text=hello",
    ],
)
def test_the_recipient_of_a_mail_api_is_its_destination(body: bytes) -> None:
    assert traced(HTTP, post("mail", "/send", body)).destinations == (digest_of(b"ann+1@example.org"),)


@pytest.mark.parametrize("body", [b'{"channel": "web"}', b'{"to": "2027-01-02"}', b"to=acct_1", rb'{"to": "\x"}'])
def test_a_field_without_a_recipient_leaves_the_host_and_the_path(body: bytes) -> None:
    assert traced(HTTP, post("api", "/send", body)).destinations == (digest_of(b"api/send"),)


@pytest.mark.parametrize(
    ("body", "is_message"),
    [
        (b'{"to": "ann@example.org", "subject": "Hello"}', True),
        (b'{"channel": "#orders", "text": "Hello"}', True),
        (b"To=%2B15550100&Body=Hello", True),
        (b'{"to": "ann@example.org", "text": "Rent", "amount": 5}', False),
        (b'{"to": "ann@example.org", "ticket": 7}', False),
    ],
)
def test_a_text_for_a_recipient_is_a_message(body: bytes, is_message: bool) -> None:
    assert traced(HTTP, post("api", "/send", body)).is_message == is_message


def test_a_read_has_no_destination() -> None:
    assert traced(HTTP, http_request("GET /users/1")).destinations == ()
    assert traced(REDIS, command(b"get", b"mails")).destinations == ()


def test_a_mail_lists_its_first_recipients_without_revealing_them() -> None:
    recorder = CallRecorder("p", b"key")
    driver = EngineDriver([recorder])
    driver.service(b"220 ready\r\n")
    driver.client(b"EHLO shop\r\nMAIL FROM:<shop@example.org>\r\n")
    for number in range(MAX_DESTINATIONS + 1):
        driver.client(b"RCPT TO:<Ann%d@example.org> NOTIFY=NEVER\r\n" % number)
    mail = recorder.take().calls[-1]
    assert mail.destinations == tuple(digest_of(b"ann%d@example.org" % number) for number in range(MAX_DESTINATIONS))
    assert "example" not in repr(mail)
