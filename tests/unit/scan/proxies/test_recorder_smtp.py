"""Tests of the calls that the recorder finds in SMTP."""

import pytest

from raftchaos.proxy.commands import UPSTREAM
from raftchaos.proxy.results.calls import LOGIN_CALL, SMTP_MESSAGE_CALL, CallKind, CallOutcome, CallProtocol
from raftchaos.scan.proxies.recorder import CallRecorder
from tests.support.proxy.engine_driver import EngineDriver, fault
from tests.support.proxy.smtp_dialogs import (
    HELLO,
    MAILS,
    OK,
    RECIPIENT,
    REFUSED,
    SENDER,
    Dialog,
    every_mail,
    play,
)


@pytest.fixture
def recorder() -> CallRecorder:
    return CallRecorder("p", b"key")


def outcomes(recorder: CallRecorder) -> list[tuple[str, CallOutcome]]:
    return [(call.name, call.outcome) for call in recorder.take().calls if call.kind is not CallKind.CONNECT]


@every_mail
@pytest.mark.parametrize("read_bytes", [1, 7, 4096])
def test_a_mail_is_one_write(mail: Dialog, read_bytes: int, recorder: CallRecorder) -> None:
    recorder.sought_patterns = frozenset({b"needle"})
    driver = EngineDriver()
    play(driver, HELLO)
    driver.set_faults(recorder)
    dialog = [*mail, *mail, b"QUIT\r\n", b"221 bye\r\n"]
    play(driver, dialog, read_bytes)
    assert driver.sent == [b"".join((HELLO + dialog)[0::2]), b"".join((HELLO + dialog)[1::2])]
    first, second = recorder.take().calls
    assert (first.name, first.kind, first.outcome) == (SMTP_MESSAGE_CALL, CallKind.WRITE, CallOutcome.ANSWERED)
    assert (first.is_message, first.has_request_data, first.is_idempotent) == (True, True, False)
    assert first.digest == second.digest
    assert "example" not in repr(first)


@pytest.mark.parametrize(
    "failure",
    [
        [SENDER, REFUSED],
        [SENDER, OK, RECIPIENT, REFUSED],
        [SENDER + RECIPIENT + b"DATA\r\n", OK + REFUSED * 2],
        [*MAILS["plain"][:-1], REFUSED],
    ],
    ids=["sender", "recipient", "pipelined", "message"],
)
def test_a_refused_mail_is_an_error(failure: Dialog, recorder: CallRecorder) -> None:
    play(EngineDriver([recorder]), [*HELLO, *failure, b"RSET\r\n", OK, *MAILS["plain"]])
    assert outcomes(recorder)[1:] == [
        (SMTP_MESSAGE_CALL, CallOutcome.ERROR),
        ("RSET", CallOutcome.ANSWERED),
        (SMTP_MESSAGE_CALL, CallOutcome.ANSWERED),
    ]


def test_the_responses_to_challenges_are_no_commands(recorder: CallRecorder) -> None:
    login = [b"AUTH LOGIN\r\n", b"334 VXNlcg==\r\n", b"MAIL\r\n", b"334 UGFzcw==\r\n", b"RSET\r\n", b"235 ok\r\n"]
    play(EngineDriver([recorder]), HELLO + login)
    assert outcomes(recorder) == [(LOGIN_CALL, CallOutcome.ANSWERED)] * 2


@pytest.mark.parametrize(
    ("dialog", "protocol"),
    [
        ([*HELLO, b"STARTTLS\r\n", b"220 go on\r\n", b"\x16\3\1\0\1\1", b"\x16", b"\x17\3\3\0\1x"], CallProtocol.TLS),
        ([b"", b"220 files\r\n", b"USER ann\r\n", b"331 password\r\n", b"PASS secret\r\n"], CallProtocol.TCP),
    ],
    ids=["STARTTLS", "FTP"],
)
def test_what_cannot_be_read_is_relayed(dialog: Dialog, protocol: CallProtocol, recorder: CallRecorder) -> None:
    driver = EngineDriver([recorder])
    play(driver, dialog)
    assert driver.sent == [b"".join(dialog[0::2]), b"".join(dialog[1::2])]
    assert recorder.take().calls[-1].protocol is protocol


@every_mail
def test_a_message_is_held_until_the_revert(mail: Dialog, recorder: CallRecorder) -> None:
    hold = fault("latency", latencyMs=60_000, direction="upstream", call={"name": SMTP_MESSAGE_CALL, "count": 1})
    hold.trial_id = "hold"
    driver = EngineDriver([recorder, hold])
    play(driver, HELLO + mail[:-1])
    call = recorder.take().calls[-1]
    assert (call.outcome, call.fault_ids) == (CallOutcome.PENDING, ("hold",))
    assert driver.sent[UPSTREAM] == b"".join((HELLO + mail[:-2])[0::2])
    driver.set_faults(recorder)
    assert driver.sent[UPSTREAM] == b"".join((HELLO + mail)[0::2])
