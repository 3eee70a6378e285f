"""Tests of faults at the calls in SMTP's dialog."""

from raftchaos.proxy.commands import UPSTREAM, Reset
from raftchaos.proxy.results.calls import SMTP_MESSAGE_CALL
from tests.support.proxy.engine_driver import EngineDriver, fault
from tests.support.proxy.smtp_dialogs import (
    HELLO,
    Dialog,
    every_mail,
    play,
)


@every_mail
def test_a_reset_keeps_the_message_from_the_server(mail: Dialog) -> None:
    driver = EngineDriver([fault("reset_peer", afterMs=0, call={"name": SMTP_MESSAGE_CALL})])
    play(driver, HELLO + mail[:-1])
    assert driver.over is Reset
    assert driver.sent[UPSTREAM] == b"".join((HELLO + mail[:-2])[0::2])


@every_mail
def test_only_the_reply_that_accepts_the_message_is_lost(mail: Dialog) -> None:
    driver = EngineDriver([fault("lose_reply", call={"name": SMTP_MESSAGE_CALL})])
    play(driver, HELLO + mail)
    assert driver.sent == [b"".join((HELLO + mail)[0::2]), b"".join((HELLO + mail[:-1])[1::2])]
