"""Tests that faults reach the current Kubernetes context only if the user has shown that they are meant for it."""

import json
import sys
from types import SimpleNamespace

import pytest

from raftchaos.cli.commands import mcp
from raftchaos.cli.peers import connection
from raftchaos.client import contexts
from raftchaos.common.errors import Refused
from raftchaos.common.network.address import PEER_VARIABLE
from tests.support.planned_suites import suite_file

DELAY = ("fault", "inject", "network_delay", "--set", "dependency=db", "--set")


@pytest.fixture(autouse=True)
def requests(tmp_path, monkeypatch):
    """Provide a context with raftchaos, but no local peer, and return the addresses that are called through it."""
    called = []

    def refuse(address):
        called.append(address)
        raise Refused("the context has been called")

    gateway = SimpleNamespace(name="the Kubernetes context production", addresses=["voter-0:7480"], open=refuse)
    (tmp_path / "kubeconfig").touch()
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "kubeconfig"))
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    monkeypatch.delenv(PEER_VARIABLE, raising=False)
    monkeypatch.setattr(contexts, "local_address", lambda _finder: "127.0.0.1:1")
    for module in (contexts, connection):
        monkeypatch.setattr(module, "find_kubernetes", lambda: gateway)
    return called


def write_suite(folder, service, **metadata):
    document = suite_file("nightly", services={service: {"dependencies": ["db"]}})
    document["metadata"] |= metadata
    (folder / "suite.yaml").write_text(json.dumps(document))
    return str(folder / "suite.yaml")


@pytest.mark.parametrize("command", [("run",), ("suite", "save")])
def test_a_suite_for_a_host_stays_out_of_the_context(raftchaos, requests, tmp_path, command):
    result = raftchaos(*command, write_suite(tmp_path, "web"))
    assert not requests
    assert "--peer kubernetes" in result.err


@pytest.mark.parametrize(
    ("service", "metadata", "options"),
    [
        ("shop/web", {}, ()),
        ("web", {"namespace": "shop"}, ()),
        ("web", {}, ("-n", "shop")),
        ("web", {}, ("--peer", "kubernetes")),
    ],
)
def test_any_sign_of_kubernetes_is_enough(raftchaos, requests, tmp_path, service, metadata, options):
    raftchaos("run", write_suite(tmp_path, service, **metadata), *options)
    assert requests


@pytest.mark.parametrize(
    ("arguments", "is_meant"),
    [
        ((*DELAY, "service=web"), False),
        (("fault", "inject", "cpu_stress"), False),
        ((*DELAY, "service=shop/web"), True),
        (("fault", "inject", "cpu_stress", "--node", "worker-1"), True),
    ],
)
def test_a_single_fault_needs_such_a_sign_too(raftchaos, requests, arguments, is_meant):
    raftchaos(*arguments)
    assert bool(requests) == is_meant


@pytest.mark.parametrize(
    ("options", "address"),
    [((), "voter-0:7480"), (("--allow-run",), "127.0.0.1:1"), (("--allow-run", "--peer=kubernetes"), "voter-0:7480")],
)
def test_an_assistant_runs_faults_only_in_a_context_that_is_named(raftchaos, monkeypatch, options, address):
    served = []

    def make_server(client, **_options):
        async def serve():
            served.extend(client.peers)

        return SimpleNamespace(run_stdio_async=serve)

    monkeypatch.setitem(sys.modules, "raftchaos.cli.mcp.server", SimpleNamespace(make_server=make_server))
    monkeypatch.setitem(vars(mcp), "make_server", make_server)
    raftchaos("mcp", *options)
    assert served == [address]
