"""Tests of the JVM's attach socket, which any user could create."""

import asyncio
import contextlib
import os
import shutil
import socket
import subprocess
from collections.abc import Iterator
from pathlib import Path

import psutil
import pytest

from raftchaos.scan.evidence.stacks import Stack
from raftchaos.scan.source_lines import jvm_stacks

NOBODY = 65534
THREAD = b"\tat shop.Cart.total(Cart.java:3)\n\n"

pytestmark = pytest.mark.usefixtures("virtual_clock")


@pytest.fixture
def jvm(tmp_path: Path) -> Iterator[psutil.Process]:
    """A process of this user whose program is named `java`."""
    with subprocess.Popen([shutil.copy("/bin/cat", tmp_path / "java")], stdin=subprocess.PIPE) as process:
        yield psutil.Process(process.pid)


async def take_stacks(jvm: psutil.Process, listener_uid: int, reply: bytes) -> list[Stack]:
    """Take the stacks while a user listens on the attach socket. Its file belongs to the JVM's user in any case."""

    async def respond(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer):
            if await reader.read(100):
                writer.write(reply)

    path = Path(f"/tmp/.java_pid{jvm.pid}")
    own_uid = os.geteuid()
    with socket.socket(socket.AF_UNIX) as listener, contextlib.ExitStack() as stack:
        listener.bind(str(path))
        stack.callback(os.unlink, path)
        os.seteuid(listener_uid)
        try:
            listener.listen()
        finally:
            os.seteuid(own_uid)
        loop = asyncio.get_running_loop()
        listener.setblocking(False)
        taking = asyncio.create_task(jvm_stacks.JvmStacks().take([jvm]))
        connection, _ = await loop.sock_accept(listener)
        await respond(*await asyncio.open_unix_connection(sock=connection))
        return await taking


async def test_the_socket_of_the_jvms_user_is_read_up_to_a_limit(
    jvm: psutil.Process, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert len(await take_stacks(jvm, os.geteuid(), 3 * THREAD)) == 3
    monkeypatch.setattr(jvm_stacks, "_MAX_DUMP_BYTES", 2 * len(THREAD))
    assert len(await take_stacks(jvm, os.geteuid(), 3 * THREAD)) == 2


@pytest.mark.root
async def test_the_socket_of_another_user_is_not_used(jvm: psutil.Process) -> None:
    assert await take_stacks(jvm, NOBODY, THREAD) == []
