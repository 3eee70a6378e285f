"""Tests of a client that reaches its peers through a gateway, whose forwards and logins come and go."""

import asyncio
import socket
from contextlib import aclosing
from dataclasses import dataclass, field

import pytest

from raftchaos.client.api_client import Client
from raftchaos.client.endpoints import Credentials, NotSentError, Passage
from raftchaos.common.errors import Unauthenticated, Unreachable
from raftchaos.common.identity.tokens import new_api_token
from tests.support.api.secured_peer import bearer_header, secured_peer

VOTERS = ["voter-0:7480", "voter-1:7480"]


@dataclass
class ScriptedGateway:
    """Offers the passages to each voter in turn, and moves on to the next only when one is reported as broken."""

    passages: dict[str, list[Passage]] = field(default_factory=dict)
    name = "the test's gateway"

    def reaches(self, address):
        return address in VOTERS

    def open(self, address):
        if not self.passages.get(address):
            raise NotSentError(f"{address} has no pod")
        return self.passages[address][0]

    def repair(self, address, passage, error):
        if passage in self.passages[address][:1]:
            self.passages[address].remove(passage)


@pytest.fixture
async def passages(tmp_path):
    """Provide a passage that works, one whose forward has ended, and one whose login has."""
    async with secured_peer(tmp_path) as secured:
        working = Passage(secured.address, secured.authorities.decode(), bearer_header(secured.token("viewer")))
        with socket.socket() as unused:
            unused.bind(("127.0.0.1", 0))
            yield {
                "working": working,
                "closed": working._replace(address=f"127.0.0.1:{unused.getsockname()[1]}"),
                "expired": working._replace(headers=bearer_header(new_api_token().text)),
            }


def client_of(gateway):
    return Client(VOTERS, credentials=Credentials(gateway=gateway))


@pytest.mark.parametrize("broken", ["closed", "expired"])
async def test_a_request_goes_on_with_a_repaired_passage(passages, broken):
    async with client_of(ScriptedGateway({VOTERS[0]: [passages[broken], passages["working"]]})) as client:
        assert (await client.session()).name == "viewer"


@pytest.mark.parametrize("broken", ["closed", "expired"])
async def test_so_does_a_stream(passages, broken):
    gateway = ScriptedGateway({VOTERS[0]: [passages[broken], passages["working"]]})
    async with client_of(gateway) as client, aclosing(client.messages()) as messages:
        assert (await anext(messages)).id


async def test_concurrent_requests_survive_the_loss_of_the_forward_and_then_of_the_login(passages):
    gateway = ScriptedGateway({VOTERS[0]: [passages["closed"], passages["expired"], passages["working"]]})
    async with client_of(gateway) as client:
        sessions = await asyncio.gather(*(client.session() for _ in range(3)))
    assert [session.name for session in sessions] == ["viewer"] * 3


async def test_the_next_voter_stands_in_and_observers_are_not_tried(passages):
    async with client_of(ScriptedGateway({VOTERS[1]: [passages["working"]]})) as client:
        await client.learn_peers()
        assert client.peers == VOTERS


async def test_a_login_is_renewed_only_once_for_a_request(passages):
    gateway = ScriptedGateway({VOTERS[0]: [passages["expired"], passages["expired"], passages["working"]]})
    async with client_of(gateway) as client:
        with pytest.raises(Unauthenticated):
            await client.session()


async def test_the_error_names_each_voter():
    async with client_of(ScriptedGateway()) as client:
        with pytest.raises(Unreachable, match="voter-0:7480 has no pod; voter-1:7480 has no pod"):
            await client.session()
