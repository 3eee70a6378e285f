"""The suites that the cluster has saved, as `raftchaos init --all` reads them."""

from collections.abc import Mapping, Sequence

from raftchaos.cli.peers.connection import call_peer
from raftchaos.client.api_client import Client
from raftchaos.client.messages.suite_plans import PlannedCell
from raftchaos.onboarding.http_request import Json


def read_saved_documents(peers: str) -> Mapping[str, Json]:
    """Return the ChaosSuite of each saved suite, by its name."""

    async def read(client: Client) -> dict[str, Json]:
        return {suite.name: (await client.suite_document(suite.name)).document for suite in await client.suites()}

    return call_peer(peers, read)


def read_saved_cells(peers: str, name: str) -> Sequence[PlannedCell]:
    """Return the cells that a saved suite has with what discovery has seen by now."""
    return call_peer(peers, lambda client: client.plan_suite(name)).cells
