"""SCRAM logins at servers that misbehave. The system tests log in at a real PostgreSQL."""

from __future__ import annotations

import asyncio
import contextlib

import pytest

from raftchaos.model.load_parameters import LoadParameters
from raftchaos.probes.access import DirectAccess
from raftchaos.probes.base import ProbePolicy
from raftchaos.probes.write_audit.postgresql import PostgreSqlStore
from raftchaos.probes.write_audit.store import StoreResponseError

AUTHENTICATION_OK = 0
SASL_START = 10
SASL_CONTINUE = 11
SASL_FINAL = 12
MECHANISM = b"SCRAM-SHA-256\0"
SALT = "c2FsdCBvZiAxNiBieXRlcw=="
FORGED_SIGNATURE = b"v=Zm9yZ2VkIHNpZ25hdHVyZQ=="


def authentication_message(code: int, payload: bytes = b"") -> bytes:
    return b"R" + (8 + len(payload)).to_bytes(4) + code.to_bytes(4) + payload


async def read_payload(reader: asyncio.StreamReader) -> bytes:
    length = int.from_bytes(await reader.readexactly(4))
    return await reader.readexactly(length - 4)


async def log_in(challenge_template: str, final_message: bytes) -> None:
    """Log in at a server that sends this challenge, with the client's nonce filled in, and then this message."""

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer):
            await read_payload(reader)
            writer.write(authentication_message(SASL_START, MECHANISM + b"\0"))
            await reader.readexactly(1)
            client_nonce = (await read_payload(reader)).rpartition(b"r=")[2].decode()
            challenge = challenge_template.format(nonce=client_nonce, salt=SALT)
            writer.write(authentication_message(SASL_CONTINUE, challenge.encode()) + final_message)

    async with await asyncio.start_server(serve, "127.0.0.1", 0) as server, asyncio.timeout(30):
        url = f"postgresql://shop:secret@127.0.0.1:{server.sockets[0].getsockname()[1]}/shop"
        store = PostgreSqlStore(
            url, LoadParameters(url=url, requests_per_second=1), "book", DirectAccess(ProbePolicy())
        )
        await store.read(1)


@pytest.mark.parametrize(
    "challenge_template",
    ["r={nonce}server,s={salt},i=100001", "r={nonce}server,s={salt},i=0", "r=foreign,s={salt},i=4096", "nonsense"],
    ids=["too many iterations", "no iterations", "foreign nonce", "malformed"],
)
async def test_an_invalid_challenge_is_refused(challenge_template: str) -> None:
    with pytest.raises(StoreResponseError, match="SCRAM challenge is not valid"):
        await log_in(challenge_template, b"")


@pytest.mark.parametrize(
    "final_message",
    [authentication_message(SASL_FINAL, FORGED_SIGNATURE), authentication_message(AUTHENTICATION_OK)],
    ids=["forged signature", "no signature"],
)
async def test_a_server_must_prove_that_it_knows_the_password(final_message: bytes) -> None:
    with pytest.raises(StoreResponseError, match="could not prove that it knows the password"):
        await log_in("r={nonce}server,s={salt},i=4096", final_message)
