"""The suites that the cluster has saved, as `raftchaos init --all` reads them."""

from collections.abc import Mapping, Sequence

from raftchaos.cli.peers.connection import call_peer
from raftchaos.client.api_client import Client
from raftchaos.client.messages.suite_plans import PlannedCell
from raftchaos.onboarding.http_request import Json


def read_namespace(peers: str) -> str | None:
    """Return the namespace to which the command is limited, by `-n` or by the user's rights."""
    return call_peer(peers, lambda client: client.session()).namespace


def read_saved_documents(peers: str, namespace: str | None) -> Mapping[str, Json]:
    """Return the ChaosSuite of each saved suite by its name, which within a namespace is the name in its file."""

    async def read(client: Client) -> dict[str, Json]:
        documents = {}
        for suite in await client.suites():
            name = suite.name if namespace is None else suite.name.removeprefix(f"{namespace}/")
            document = (await client.suite_document(suite.name)).document
            documents[name] = {**document, "metadata": {**document["metadata"], "name": name}}
        return documents

    return call_peer(peers, read)


def read_saved_cells(peers: str, name: str) -> Sequence[PlannedCell]:
    """Return the cells that a saved suite has with what discovery has seen by now."""
    return call_peer(peers, lambda client: client.plan_suite(name)).cells
