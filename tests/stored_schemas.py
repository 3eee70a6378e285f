"""Pins the schema of everything that raftchaos stores to the version of its format.

    python -m tests.stored_schemas      (part of `make pages`)

writes `tests/data/schemas/FORMAT.txt`: the version, then one `PATH = DESCRIPTION` line for each part of the type.
Within one version lines may be added (a new command, fault or parameter), because data that is already stored still
means the same. Lines may not change or disappear: this program refuses such a change until the version is raised.

Types are described by their structure, so renaming a class changes nothing unless its name is stored.
"""

import sys
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import msgpack
import msgspec
from msgspec import inspect

from raftchaos.analytics.analyst.protocol import Observation
from raftchaos.analytics.recording.faults import SavedFault
from raftchaos.analytics.recording.gauges import RecordedFileSystem
from raftchaos.analytics.recording.store import ChaosAnalytics
from raftchaos.cluster.state.cluster_state import HaltRecord
from raftchaos.cluster.state.task_summary import FinishedTask
from raftchaos.cluster.state_machine import commands, snapshot
from raftchaos.cluster.state_machine.audit import AuditLine
from raftchaos.cluster.state_machine.backup import Backup
from raftchaos.common.identity.address_book import AddressBook
from raftchaos.common.identity.callers import Caller
from raftchaos.common.records import checksummed, formats
from raftchaos.faults.journal import plan
from raftchaos.faults.journal import records as journal_records
from raftchaos.faults.spec.registry import FAULTS
from raftchaos.node.data_directory import StoredIdentity
from raftchaos.node.joining.residence import Residence
from raftchaos.node.proxies.proxy_config import ProxyConfig
from raftchaos.probes import catalog
from raftchaos.proxy.spec.proxy_spec import AnnouncedServers
from raftchaos.raft.entries import Call, MemberChange
from raftchaos.raft.storage.hard_state import HardState
from raftchaos.raft.storage.snapshot import Snapshot
from raftchaos.raft.storage.wal import Batch, LogHeader
from raftchaos.suites.judging.judged_cell import Grounds
from raftchaos.verdicts.task_records.task_history import TaskRecord

PINS = Path(__file__).parent / "data" / "schemas"

Lines = Iterator[tuple[str, str]]
_OBJECT_TYPES = (inspect.StructType, inspect.DataclassType, inspect.NamedTupleType, inspect.TypedDictType)


@dataclass(frozen=True)
class Schema:
    """A format's version, and the description of each of its parts by path."""

    version: int
    parts: Mapping[str, str]

    def to_text(self) -> str:
        lines = [f"{path} = {description}" for path, description in sorted(self.parts.items())]
        return "\n".join([f"version {self.version}", *lines, ""])

    @classmethod
    def from_text(cls, text: str) -> Schema:
        first, *lines = text.splitlines()
        return cls(int(first.removeprefix("version ")), dict(line.split(" = ", 1) for line in lines))


def unversioned_changes(pinned: Schema, current: Schema) -> list[str]:
    """Return the paths that have changed or disappeared although the version was not raised."""
    if current.version > pinned.version:
        return []
    return [path for path, description in pinned.parts.items() if current.parts.get(path) != description]


def describe(path: str, stored_type: Any) -> dict[str, str]:
    """Describe a type and everything inside it, as msgspec encodes it."""
    return dict(_describe_type(path, inspect.type_info(stored_type), (), set()))


def _describe_type(path: str, info: inspect.Type, enclosing: tuple[type, ...], described: set[type]) -> Lines:
    if isinstance(info, inspect.Metadata):
        yield from _describe_type(path, info.type, enclosing, described)
    elif isinstance(info, _OBJECT_TYPES):
        yield from _describe_object(path, info, enclosing, described)
    elif isinstance(info, inspect.UnionType) and any(map(_is_tagged, info.types)):
        yield from _describe_tagged_union(path, info, described)
    elif isinstance(info, inspect.EnumType):
        yield path, f"one of {sorted(member.value for member in info.cls)}"
    elif isinstance(info, inspect.CustomType):
        yield path, info.cls.__name__
    else:
        constraints = []
        for name, value in msgspec.structs.asdict(info).items():
            if isinstance(value, inspect.Type):
                suffix = "[key]" if name == "key_type" else "[]"
                yield from _describe_type(path + suffix, value, enclosing, described)
            elif name in ("types", "item_types"):
                constraints.append(f"of {len(value)}")
                for position, member in enumerate(value):
                    yield from _describe_type(f"{path}[{position}]", member, enclosing, described)
            elif value is not None:
                # `typing` caches equal annotations, so whether a bound is 0 or 0.0 depends on the order of imports.
                bound = float(value) if isinstance(info, inspect.FloatType) else value
                constraints.append(f"{name}={bound!r}")
        yield path, " ".join([type(info).__name__.removesuffix("Type"), *constraints])


def _is_tagged(info: inspect.Type) -> bool:
    return isinstance(info, inspect.StructType) and info.tag is not None


def _describe_tagged_union(path: str, info: inspect.UnionType, described: set[type]) -> Lines:
    """List the tags at the path, and describe each member only once, under its tag.

    Unions such as the reasons of a verdict are large and nested, so that expanding them at every path would take
    hundreds of thousands of lines. A new member changes the list: an older peer could not decode it.
    """
    tagged = [member for member in info.types if _is_tagged(member)]
    yield path, f"tagged {' '.join(sorted(str(member.tag) for member in tagged))}"
    for position, member in enumerate(member for member in info.types if not _is_tagged(member)):
        yield from _describe_type(f"{path}[{position}]", member, (), described)
    for member in tagged:
        if member.cls not in described:
            described.add(member.cls)
            yield from _describe_object(f"<{member.tag_field}:{member.tag}>", member, (), described)


def _describe_object(path: str, info: Any, enclosing: tuple[type, ...], described: set[type]) -> Lines:
    if info.cls in enclosing:
        yield path, "recursive"
        return
    fields = [_field_with_default(field) for field in info.fields]
    if isinstance(info, inspect.NamedTupleType) or getattr(info, "array_like", False):
        layout = "array"
    else:
        layout = "map"
        fields.sort()  # In a map the order of the fields means nothing.
    if getattr(info, "tag", None) is not None:
        fields.insert(0, f"{info.tag_field}:{info.tag}")
    yield path, f"{layout}({', '.join(fields)})"
    for field in info.fields:
        yield from _describe_type(f"{path}.{field.encode_name}", field.type, (*enclosing, info.cls), described)


def _field_with_default(field: inspect.Field) -> str:
    """Return a field's name and default. The default is part of the schema, because many records omit such values."""
    if field.required:
        return field.encode_name
    default = field.default if field.default_factory is msgspec.NODEFAULT else field.default_factory()
    if isinstance(default, msgspec.Raw):
        default = msgspec.msgpack.decode(default)
    return f"{field.encode_name}={msgspec.json.encode(default).decode()}"


def _describe_sample(path: str, value: Any) -> dict[str, str]:
    """Describe data that has no declared type by the keys and types in a sample of it."""
    if isinstance(value, dict):
        parts = {path: f"map({', '.join(sorted(map(str, value)))})"}
        for key, item in value.items():
            parts |= _describe_sample(f"{path}.{key}", item)
        return parts
    if isinstance(value, list) and value:
        return {path: "list"} | _describe_sample(f"{path}[]", value[0])
    return {path: type(value).__name__}


def _describe_parameters(path: str, parameters: Any) -> dict[str, str]:
    """List parameters and their choices one by one, so that adding one does not change the others' lines."""
    return dict.fromkeys([path, *_names_within(path, inspect.type_info(parameters))], "exists")


def _names_within(path: str, info: inspect.Type) -> Iterator[str]:
    if isinstance(info, inspect.StructType):
        for field in info.fields:
            yield f"{path}.{field.encode_name}"
            yield from _names_within(f"{path}.{field.encode_name}", field.type)
    elif isinstance(info, inspect.LiteralType):
        yield from (f"{path}:{choice}" for choice in info.values)
    elif isinstance(info, inspect.EnumType):
        yield from (f"{path}:{choice.value}" for choice in info.cls)
    elif isinstance(info, inspect.UnionType):
        for member in info.types:
            yield from _names_within(path, member)
    elif isinstance(info, inspect.Metadata):
        yield from _names_within(path, info.type)
    elif isinstance(info, inspect.CollectionType):
        yield from _names_within(path, info.item_type)


def _catalog() -> dict[str, str]:
    """Describe the names of faults, probes and parameters, which resolved experiments store as plain strings."""
    parts: dict[str, str] = {}
    for name, fault in FAULTS.items():
        parts |= _describe_parameters(f"fault:{name}", fault.parameters)
    for name in catalog.PROBES:
        probe = catalog.probe_type(name)
        parts |= _describe_parameters(f"probe:{name}", probe.parameters)
        parts |= _describe_parameters(f"probe:{name}.expect", probe.expect)
    return parts


def _commands() -> dict[str, str]:
    parts = describe("envelope", commands._CommandEnvelope) | describe("caller", Caller)
    for kind, command in commands.KINDS.items():
        parts |= describe(kind, command)
    return parts | _catalog()


def _undo_journal() -> dict[str, str]:
    record = journal_records.UndoRecord("run", 0, "continuous", ({"do": "step"},), done=True, effects=({"counter": 1},))
    parts: dict[str, str] = {}
    for _, body in checksummed.iter_records(journal_records.encode_record(record), 0):
        entry = msgpack.unpackb(body)
        parts |= _describe_sample(entry["t"], entry)
    for step in ("proxy.revert", plan.PLUGIN_STEP_PREFIX, *plan._STEP_HANDLERS, *plan._BATCH_HANDLERS):
        parts[f"step:{step}"] = "exists"
    return parts


def _recording() -> dict[str, str]:
    sample = ChaosAnalytics().snapshot()
    # Earlier releases ignore this key, and it may be missing, so it is pinned as a part of its own.
    optional = _describe_sample("recording.faultStorage", sample.pop("faultStorage"))
    steps = {"ring steps": str([ring["step"] for ring in sample["rings"]])}
    items = describe("recording.faults[]", SavedFault) | describe("recording.fileSystems[]", RecordedFileSystem)
    return _describe_sample("recording", sample) | optional | items | steps


def current_schemas() -> dict[str, Schema]:
    """Return the schemas of this build by the names of their formats."""
    # A format that contains another one lists that version, so both versions must be raised together.
    contains_commands = {"version of commands": str(commands.VERSION)}
    contains_snapshot = {"version of snapshots": str(snapshot.VERSION)}
    directory = (
        describe("identity", StoredIdentity) | describe("audit", AuditLine) | contains_commands | contains_snapshot
    )
    entry_payloads = describe("call", Call) | describe("change", MemberChange)
    files = {
        formats.DATA_DIRECTORY: directory,
        formats.RAFT_LOG: describe("header", LogHeader) | describe("batch", Batch) | entry_payloads,
        formats.RAFT_SNAPSHOT: describe("snapshot", Snapshot) | entry_payloads,
        formats.RAFT_VOTE: describe("slot", HardState),
        formats.HALTS: describe("halts", list[HaltRecord]),
        formats.ADDRESS_BOOK: describe("book", AddressBook),
        formats.RESIDENCE: describe("residence", Residence),
        formats.PROXIES: describe("proxies", list[ProxyConfig]),
        formats.CLUSTER_SERVERS: describe("servers", AnnouncedServers),
        formats.TASK_REPORT: describe("report", TaskRecord) | contains_snapshot,  # for the names of faults
        formats.RECORDING: _recording(),
        formats.READINGS: describe("readings", list[Observation]),
        formats.WARNINGS: describe("warnings", bytes),
        formats.UNDO_JOURNAL: _undo_journal(),
        formats.BACKUP: describe("backup", Backup) | contains_snapshot,
    }
    # Finished tasks and judged cells are encoded separately, and appear as bytes within a snapshot.
    state = (
        describe("state", snapshot._StoredSnapshot) | describe("finished", FinishedTask) | describe("grounds", Grounds)
    )
    return {
        **{file_format.name: Schema(file_format.version, parts) for file_format, parts in files.items()},
        "peer-protocol": Schema(formats.PEER_PROTOCOL, entry_payloads | contains_commands | contains_snapshot),
        "commands": Schema(commands.VERSION, _commands()),
        "snapshot": Schema(snapshot.VERSION, state | _catalog()),
    }


def pinned_schema(name: str) -> Schema:
    """Return the committed schema of a format, or an empty one of version 0 if there is none yet."""
    file = PINS / f"{name}.txt"
    return Schema.from_text(file.read_text()) if file.exists() else Schema(0, {})


def main() -> None:
    """Write the schemas, except those whose version has to be raised first."""
    refusals = []
    for name, schema in current_schemas().items():
        if changes := unversioned_changes(pinned_schema(name), schema):
            refusals.append(f"Raise the version of the format {name!r}. Changed or removed: {', '.join(changes[:5])}")
        else:
            (PINS / f"{name}.txt").write_text(schema.to_text())
    if refusals:
        sys.exit("\n".join(refusals))


if __name__ == "__main__":
    main()
