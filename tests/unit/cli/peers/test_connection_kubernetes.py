"""Tests of when a command turns to the current Kubernetes context, and of what it says if that fails."""

from types import SimpleNamespace

import pytest

from raftchaos.cli.peers import connection, local_peer
from raftchaos.cli.peers.connection import call_peer, select_cluster
from raftchaos.client import contexts
from raftchaos.client.contexts import TOKEN_VARIABLE, Login, write_context
from raftchaos.client.endpoints import NotSentError
from raftchaos.common.errors import Forbidden, Unreachable
from raftchaos.common.identity.tokens import new_api_token
from raftchaos.common.network.address import AUTO_PEER


def _no_pod(address):
    raise NotSentError(f"{address} has no pod")


GATEWAY = SimpleNamespace(name="the Kubernetes context staging", addresses=["voter-0:7480"], open=_no_pod)


@pytest.fixture(autouse=True)
def context(tmp_path, monkeypatch):
    """Provide a kubeconfig, whose context leads to `outcome`."""
    context = SimpleNamespace(outcome=GATEWAY)
    (tmp_path / "kubeconfig").touch()
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "kubeconfig"))
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    for module in (contexts, connection):
        monkeypatch.setattr(module, "find_kubernetes", lambda: context.outcome)
    return context


def uses_kubernetes(peers=AUTO_PEER, **options):
    return select_cluster(peers, **options)[0] == GATEWAY.addresses


def test_the_context_is_used_if_nothing_else_names_a_cluster():
    assert uses_kubernetes()
    assert not uses_kubernetes("127.0.0.1:1")
    assert not uses_kubernetes(f"http://{AUTO_PEER}")
    assert not uses_kubernetes(allow_fallback=False)


@pytest.mark.parametrize("other", ["token", "login", "local peer", "killed peer", "no kubeconfig"])
def test_anything_else_comes_first_unless_the_context_is_named(other, monkeypatch, tmp_path):
    match other:
        case "token":
            monkeypatch.setenv(TOKEN_VARIABLE, new_api_token().text)
        case "login":
            write_context("default", Login(["127.0.0.1:1"], new_api_token().text, ""))
        case "local peer":
            monkeypatch.setattr(contexts, "find_socket", lambda _address: tmp_path / "api.sock")
        case "killed peer":
            monkeypatch.setattr(contexts, "killed_machine_peer", lambda: "127.0.0.1:1")
        case "no kubeconfig":
            (tmp_path / "kubeconfig").unlink()
    assert not uses_kubernetes()
    assert uses_kubernetes("kubernetes")


def test_an_experiment_for_this_machine_does_not_go_to_the_context(monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(local_peer, "find_or_start", lambda *_: SimpleNamespace(address="own:1", started_pid=None))
    assert local_peer.ensure_peer(AUTO_PEER, ()) == "own:1"
    assert local_peer.ensure_peer(AUTO_PEER, (), needs_kubernetes=True) == AUTO_PEER


def test_an_error_names_the_context_that_was_used():
    with pytest.raises(Unreachable, match="through the Kubernetes context staging, no peer responded: voter-0"):
        call_peer(AUTO_PEER, lambda client: client.session())


def test_an_error_says_why_the_context_was_not_used(context, monkeypatch):
    context.outcome = Forbidden("the context is denied", hint="get a role")
    monkeypatch.setattr(contexts, "local_address", lambda _finder: "127.0.0.1:1")
    with pytest.raises(
        Unreachable, match=r"127.0.0.1:1: no peer is running there; the context is denied \(get a role\)"
    ):
        call_peer(AUTO_PEER, lambda client: client.session())
    with pytest.raises(Forbidden):
        select_cluster("kubernetes")
