"""Tests of clusters with mixed releases: commands are held back, or stop a peer before it diverges."""

from collections.abc import Iterator
from typing import ClassVar

import msgpack
import pytest

from raftchaos.cluster.state.registry import Node
from raftchaos.cluster.state_machine import commands as c
from raftchaos.cluster.state_machine import version_gate
from raftchaos.cluster.state_machine.machine import ReplicatedState
from raftchaos.common.errors import Refused, UsageError
from raftchaos.raft.replicated_log import CommittedEntry


class NoteNode(c.Command, frozen=True):
    """A command that a later release might add."""

    min_release: ClassVar[str] = "0.10.0"
    name: str


@pytest.fixture
def later(monkeypatch: pytest.MonkeyPatch) -> Iterator[bytes]:
    """An encoded command of a later release, which this peer is patched to know."""
    monkeypatch.setitem(c.KINDS, NoteNode.kind, NoteNode)
    return c.encode(NoteNode("a"))


def nodes(*versions: str) -> dict[str, Node]:
    return {f"n{number}": Node(f"n{number}", 1, "d", "", "", version=text) for number, text in enumerate(versions)}


@pytest.mark.parametrize("versions", [(), ("0.10.0",), ("0.10.0", "0.10.1", "1.0.0", "0.10.0.dev3")])
def test_a_command_that_all_nodes_know_passes_the_gate(later: bytes, versions: tuple[str, ...]) -> None:
    version_gate.check(later, nodes(*versions))


@pytest.mark.parametrize("version", ["0.1.0", "0.9.9", "", "unknown"])
def test_a_command_that_a_node_does_not_know_is_held_back(later: bytes, version: str) -> None:
    with pytest.raises(Refused, match=r"noteNode needs release 0\.10\.0; these nodes run an older one, .*: n1$"):
        version_gate.check(later, nodes("0.10.0", version, "1.2.3"))


def test_commands_of_the_first_release_are_never_held_back() -> None:
    version_gate.check(c.encode(c.Resume([])), nodes("0.1.0", "", "unknown"))


def test_every_command_says_which_release_brought_it() -> None:
    assert {kind for kind, cls in c.KINDS.items() if cls.min_release == c.FIRST_RELEASE} == set(c.KINDS), (
        "and no release did yet"
    )
    for kind, cls in c.KINDS.items():
        assert c.kind_of(msgpack.packb([c.VERSION, kind, {}])) is cls


def test_a_field_of_a_later_release_is_not_ignored() -> None:
    machine = ReplicatedState()
    data = msgpack.packb([c.VERSION, "resume", {"halts": [], "why": "since we can"}])
    assert machine.apply(CommittedEntry(1, 1, "a:1:1", 0, data))["ok"] is False
    assert machine.applied_index == 0
    assert "'resume'" in machine.incompatibility_reason
    assert "why" in machine.incompatibility_reason
    assert "upgrade this peer" in machine.incompatibility_reason


@pytest.mark.parametrize("fields", [{}, [], ["halts"], "halts", 7, None, {"halts": [], 3: 4}])
def test_a_malformed_command_is_a_usage_error(fields: object) -> None:
    data = msgpack.packb([c.VERSION, "resume", fields])
    with pytest.raises((UsageError, c.UnknownCommandError)):
        c.decode(data)


def test_an_element_after_the_caller_is_not_ignored() -> None:
    with pytest.raises(UsageError, match="not a valid command"):
        c.decode(msgpack.packb([c.VERSION, "resume", {"halts": []}, None, "more"]))
