"""Dialogs in SMTP for a proxy's engine, which the tests of its faults and of a scan's recorder share."""

import pytest

from raftchaos.proxy.commands import DOWNSTREAM, UPSTREAM
from tests.support.proxy.engine_driver import EngineDriver

Dialog = list[bytes]
"""The turns of the client and the server, beginning with the client."""
HELLO = [b"", b"220-mail\r\n220 ready\r\n", b"EHLO shop\r\n", b"250-mail\r\n250 PIPELINING\r\n"]
SENDER = b"MAIL FROM:<shop@example.org>\r\n"
RECIPIENT = b"RCPT TO:<ann@example.org>\r\n"
OK = b"250 ok\r\n"
GO_ON = b"354 go on\r\n"
REFUSED = b"550 no such user\r\n"
ACCEPTED = b"250 queued\r\n"
MESSAGE = b"Subject: order\r\n\r\nMAIL FROM:<x>\r\n..\r\na nee=\r\ndle\r\n.\r\n"
MAILS = {
    "plain": [SENDER, OK, RECIPIENT, OK, b"DATA\r\n", GO_ON, MESSAGE, ACCEPTED],
    "pipelined": [SENDER + RECIPIENT * 2 + b"DATA\r\n", OK + REFUSED + OK + GO_ON, MESSAGE, ACCEPTED],
    "chunked": [SENDER + RECIPIENT + b"BDAT 8\r\n\r\n.\r\nnee", OK * 3, b"BDAT 3 LAST\r\ndle", ACCEPTED],
}
every_mail = pytest.mark.parametrize("mail", MAILS.values(), ids=MAILS)


def play(driver: EngineDriver, dialog: Dialog, read_bytes: int = 4096) -> None:
    for index, data in enumerate(dialog):
        for offset in range(0, len(data), read_bytes):
            if driver.over is None:
                driver.data(DOWNSTREAM if index % 2 else UPSTREAM, data[offset : offset + read_bytes])
