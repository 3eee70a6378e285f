"""The coupling to PySyncObj: its version, its private names, and the formats of its messages and entries."""

import ast
import inspect
import pickle
import re
import socket
from collections.abc import Callable
from pathlib import Path

import pytest
from pysyncobj import SyncObj, SyncObjConsumer, serializer, syncobj

import raftchaos
from raftchaos.common.errors import UsageError
from raftchaos.raft import codec, pysyncobj_adapter
from raftchaos.raft.config import Timeouts
from raftchaos.raft.entries import APPLY_COMMAND, CONFIRM_RECOVERY, NO_OP, VOTER_CHANGE, Call, MemberChange
from raftchaos.raft.protocol.replicated_commands import ReplicatedCommands
from raftchaos.raft.transport.messages import LIBRARY_MESSAGES
from tests.support.consensus.virtual_cluster import VirtualCluster

PACKAGE = Path(raftchaos.__file__).parent


def test_the_version_is_the_one_that_the_corrections_were_written_for() -> None:
    assert syncobj.VERSION == "0.3.17"


def test_the_library_builds_exactly_the_expected_messages() -> None:
    """Compare every message literal in the library's source with the schema."""
    actual = set()
    for node in ast.walk(ast.parse(inspect.getsource(syncobj))):
        if isinstance(node, ast.Dict):
            fields = {key.value: value for key, value in zip(node.keys, node.values, strict=True)}
            if "type" in fields:
                actual.add((fields.pop("type").value, frozenset(fields)))
    header = {"term", "commit_index"}
    assert actual - {(kind, frozenset(fields)) for kind, fields in LIBRARY_MESSAGES.items()} == {
        ("append_entries", frozenset({*header, "serialized"})),  # Flow control completes it.
        # The others are never sent: no entry is large enough to be split, and no command has a callback.
        ("append_entries", frozenset({*header, "prevLogIdx", "prevLogTerm", "transmission", "data"})),
        ("apply_command_response", frozenset({"request_id", "log_idx", "log_term"})),
        ("apply_command_response", frozenset({"request_id", "error"})),
    }
    assert len(actual) == len(LIBRARY_MESSAGES) + 4


def test_the_library_writes_entries_in_the_expected_format(make_cluster: Callable[..., VirtualCluster]) -> None:
    cluster = make_cluster("abc")
    cluster.disks["c"].recovering = True
    cluster.start("abc")
    leader = cluster.elect("a")
    cluster.write("w", size=1)
    change = MemberChange(VOTER_CHANGE, "add", "d", "d:1")
    leader.node.leader.change_members(change)
    leader.tick()
    no_op, confirmation, command, member_change = (payload for payload, _, _ in leader.journal.entries[4:])
    call = Call.decode(command)
    assert no_op == NO_OP
    assert Call.decode(confirmation).method == CONFIRM_RECOVERY
    assert (call.method, call.request_id, call.command, call.encode()) == (APPLY_COMMAND, "w", b"\0", command)
    assert member_change == change.encode() == b"\x02\x93\xa3add\xa1d\x92\xa1d\xa3d:1"


def test_the_listed_private_names_are_those_in_use() -> None:
    used = set()
    for node in ast.walk(ast.parse(inspect.getsource(pysyncobj_adapter))):
        if isinstance(node, ast.Attribute):
            owner = ast.unparse(node.value)
            is_patch = owner == "syncobj"
            is_private = node.attr.startswith("_") and not node.attr.startswith("__") and owner != "self"
            if is_patch or is_private or node.attr.startswith("_on"):
                used.add(node.attr)
    assert used == set(pysyncobj_adapter.PRIVATE_NAMES)


def test_no_other_module_reaches_into_the_library() -> None:
    private_use = re.compile(r"_SyncObj|\b_syncobj\b|import .*\b(syncobj|SyncObj|Transport)\b|pysyncobj\.syncobj")
    offenders = [path.name for path in (PACKAGE / "raft").rglob("*.py") if private_use.search(path.read_text())]
    assert sorted(offenders) == ["pysyncobj_adapter.py", "pysyncobj_import.py"]


def test_no_method_of_the_library_is_overridden() -> None:
    assert SyncObj.__subclasses__() == []
    inherited = {name for name, value in vars(SyncObjConsumer).items() if callable(value)}
    assert inherited & vars(ReplicatedCommands).keys() == {"__init__"}
    for library_class in (SyncObj, SyncObjConsumer, serializer.Serializer):
        methods = [value for value in vars(library_class).values() if inspect.isfunction(value)]
        assert {method.__module__ for method in methods} == {library_class.__module__}


def test_the_library_reads_only_data() -> None:
    assert syncobj.pickle is codec
    for data in (pickle.dumps({"type": "ping"}), b"\xd4\x01\x00", b"\x01\x02", b""):
        with pytest.raises(ValueError):
            codec.loads(data)
    with pytest.raises(TypeError):
        codec.dumps(object())


def test_other_libraries_can_still_format_addresses() -> None:
    assert socket.inet_ntop(socket.AF_INET, bytes([127, 0, 0, 1])) == "127.0.0.1"


def test_timeouts_that_cannot_work_are_explained() -> None:
    with pytest.raises(UsageError, match="three times"):
        Timeouts(election_min=0.1, election_max=0.3, heartbeat=0.05)
    with pytest.raises(UsageError, match="splitting the vote"):
        Timeouts(election_min=0.3, election_max=0.3)
