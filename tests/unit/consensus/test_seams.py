"""Every private name of PySyncObj that is used still exists, and nothing of it can unpickle."""

from __future__ import annotations

import ast
import importlib
import inspect
import pickle
import socket
from collections.abc import Iterator
from pathlib import Path

import pysyncobj
import pysyncobj.journal
import pysyncobj.pickle
import pysyncobj.syncobj
import pytest

from raftchaos.consensus import codec, seams
from raftchaos.consensus.node import PeerNode
from raftchaos.consensus.timings import Timings
from raftchaos.errors import UsageError


def test_it_is_the_version_that_was_mended() -> None:
    assert pysyncobj.syncobj.VERSION == "0.3.17"


def test_other_libraries_can_write_addresses_beside_it() -> None:
    assert socket.inet_ntop(socket.AF_INET, bytes([127, 0, 0, 1])) == "127.0.0.1"


def _declared() -> Iterator[tuple[str, ast.stmt]]:
    """Module or class, and what the type stubs of PySyncObj say is in it."""
    for stub in (Path(__file__).parents[3] / "typings/pysyncobj").glob("[!_]*.pyi"):
        for statement in ast.parse(stub.read_text()).body:
            yield stub.stem, statement
            if isinstance(statement, ast.ClassDef):
                yield from ((f"{stub.stem}.{statement.name}", inner) for inner in statement.body)


def test_every_name_that_the_stubs_declare_exists() -> None:
    source = inspect.getsource(pysyncobj.SyncObj.__init__)
    methods = attributes = 0
    for place, statement in _declared():
        module, _, owner = place.partition(".")
        holder = getattr(importlib.import_module(f"pysyncobj.{module}"), owner) if owner else None
        if isinstance(statement, ast.FunctionDef):
            name = statement.name
            private = name.startswith("__") and not name.endswith("__")
            member = getattr(holder, f"_{owner}{name}" if private else name)
            given = inspect.signature(member.fget if isinstance(member, property) else member).parameters
            assert {argument.arg for argument in statement.args.args} <= given.keys(), name
            methods += 1
        elif isinstance(statement, ast.AnnAssign) and isinstance(statement.target, ast.Name):
            if owner == "SyncObj":
                assert f"self.{statement.target.id} =" in source
                attributes += 1
            elif not owner:
                assert hasattr(importlib.import_module(f"pysyncobj.{module}"), statement.target.id)
    assert methods > 10
    assert attributes > 10


def test_the_callbacks_exist() -> None:
    for name in ("_onMessageReceived", "_onNodeConnected", "_onNodeDisconnected"):
        assert callable(getattr(pysyncobj.syncobj.Transport, name))


def test_overridden_methods_are_the_ones_that_are_called() -> None:
    for name in ("onMessageReceived", "onNodeConnected", "sendAppendEntries", "generateRaftTimeout", "doApplyCommand"):
        assert f"_SyncObj__{name}" in vars(seams.Seams)


def test_no_pickle_is_left() -> None:
    bomb = pickle.dumps(ValueError("bang"))
    for loads in (pysyncobj.pickle.loads, pysyncobj.journal.loads, codec.loads):
        assert loads is codec.loads
        with pytest.raises(ValueError):
            loads(bomb)
    assert pysyncobj.syncobj.pickle.dumps is codec.dumps


def test_a_node_travels_with_its_address_and_is_equal_by_name() -> None:
    node = codec.loads(codec.dumps({"node": PeerNode("a", "10.0.0.1:7481")}))["node"]
    assert (node.name, node.address) == ("a", "10.0.0.1:7481")
    assert node == PeerNode("a", "elsewhere:1")
    assert hash(node) == hash(PeerNode("a", "elsewhere:1"))
    with pytest.raises(TypeError):
        codec.dumps(object())


@pytest.mark.parametrize(
    "data", [b"", b"\xc1", b"\x81\xa1", b"\x01\x02", b"\xd4\x05x", b"\xc7\x01\x01\x01", b"\x91" * 5_000]
)
def test_the_codec_takes_only_data(data: bytes) -> None:
    with pytest.raises(ValueError):
        codec.loads(data)


def test_timeouts_that_cannot_work_are_explained() -> None:
    with pytest.raises(UsageError, match="three times"):
        Timings(election_min=0.1, election_max=0.3, append_period=0.05)
    with pytest.raises(UsageError, match="split the vote"):
        Timings(election_min=0.3, election_max=0.3)
