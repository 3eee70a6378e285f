"""Tests that Ctrl-C ends a command that would otherwise wait forever."""

import asyncio
import signal
import threading

import pytest

from raftchaos.cli.peers.connection import call_peer
from raftchaos.client.api_client import Client


def test_a_signal_that_interrupts_no_system_call_is_noticed() -> None:
    """A signal can arrive just before the event loop starts to wait. Sending it to another thread simulates that."""

    async def wait(_: Client) -> None:
        interrupt = threading.Timer(0.1, lambda: signal.pthread_kill(threading.get_ident(), signal.SIGINT))
        interrupt.start()
        await asyncio.Event().wait()

    with pytest.raises(KeyboardInterrupt):
        call_peer("127.0.0.1:1", wait)
