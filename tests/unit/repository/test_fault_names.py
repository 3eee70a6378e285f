"""A fault type declares its own traits, so no other module may list fault types or compare a type with a name."""

import ast
from collections.abc import Iterator
from importlib.util import find_spec

import pytest

from raftchaos.faults.catalog import HOST_FAULTS
from raftchaos.faults.parameters.host_fault_type import HostFaultType
from raftchaos.faults.spec.registry import FAULTS
from raftchaos.proxy.catalog import ALL_PROXY_FAULTS
from tests.support.paths import REPOSITORY_ROOT

FAULT_NAMES = {*HOST_FAULTS, *ALL_PROXY_FAULTS}
ORDINARY_WORDS = {"corrupt", "grpc", "latency", "scale", "websocket"}
"""The names that also occur in lists of protocols, measurements or actions."""

MAY_NAME_FAULTS = (
    # These write experiments or trials with faults of their own choice.
    "cli/demo/",
    "cli/scan/",
    "raftchaos/api/toxiproxy/",
    "raftchaos/experiments/spec/builtin_scenarios.py",
    "raftchaos/onboarding/",
    "raftchaos/suites/planning/",
    "raftchaos/scan/",
    # This recommends other faults for the errors that only a client can raise.
    "raftchaos/proxy/catalog/mysql_error.py",
    # These lists decide how a stored log is applied, so no fault may ever join them.
    "raftchaos/cluster/admission/capability.py",
    "raftchaos/faults/spec/resolved.py",
)


def decisions_by_name(source: str, names: set[str]) -> Iterator[int]:
    """Yield the lines that list one of the names, or compare something with it."""
    for node in ast.walk(ast.parse(source)):
        match node:
            case ast.Set(elts=items) | ast.List(elts=items) | ast.Tuple(elts=items) | ast.Dict(keys=items):
                is_about_types = False
            case ast.Compare(left=left, comparators=comparators):
                items = [left, *comparators]
                is_about_types = "type" in ast.unparse(node)
            case ast.MatchValue(value=value):
                items = [value]
                is_about_types = False
            case _:
                continue
        found = {item.value for item in items if isinstance(item, ast.Constant)} & names
        if found - ORDINARY_WORDS or (found and is_about_types):
            yield node.lineno


def test_no_module_decides_by_the_name_of_another_fault() -> None:
    files = {file.resolve() for folder in ("raftchaos", "cli") for file in (REPOSITORY_ROOT / folder).rglob("*.py")}
    places = []
    for file in sorted(files):
        path = file.relative_to(REPOSITORY_ROOT).as_posix()
        source = file.read_text(encoding="utf-8")
        names = {name for name in FAULT_NAMES - {file.stem} if f'"{name}"' in source}
        if names and not path.startswith(MAY_NAME_FAULTS):
            places += [f"{path}:{line}" for line in decisions_by_name(source, names)]
    assert not places, "declare a trait on FaultType instead"


@pytest.mark.parametrize(
    ("source", "is_found"),
    [
        ('frozenset({"pod_kill", "scale"})', True),
        ('{"cpu_load": 0.5}', True),
        ('name == "reset_peer"', True),
        ('fault.type == "latency"', True),
        ('match name:\n  case "blackhole": pass', True),
        ('("availability", "latency")', False),
        ('fault_step("partition")', False),
    ],
)
def test_lists_and_comparisons_are_recognized(source: str, is_found: bool) -> None:
    assert any(decisions_by_name(source, FAULT_NAMES)) is is_found


@pytest.mark.parametrize("name", HOST_FAULTS)
def test_a_built_in_host_fault_declares_its_traits_and_its_implementation(name: str) -> None:
    entry = FAULTS[name]
    assert isinstance(entry, HostFaultType)
    assert entry.implementation.endswith(f".{name}")
    assert find_spec(entry.implementation) is not None
