"""Tests of the faults' requirements on the host."""

from pathlib import Path
from unittest.mock import Mock

import pytest

from raftchaos.common.counters.interface import Meter
from raftchaos.common.errors import NotFound, Refused, UsageError
from raftchaos.common.system.clock import SystemClock
from raftchaos.faults.base import Host
from raftchaos.faults.requirements import capabilities
from raftchaos.faults.requirements.capabilities import REQUIREMENTS, Finding, Requirement
from raftchaos.faults.requirements.trials import InconclusiveTrialError
from raftchaos.faults.runtime.executor import FaultExecutor
from raftchaos.faults.runtime.factory import build_fault
from raftchaos.faults.spec.registry import FAULTS
from raftchaos.faults.spec.resolved import ResolvedFault, ResolvedStep
from tests.support.fakes.fake_data_plane import FakeDataPlane


class NoReaper:
    running = False
    lease_end = 0.0


def host(folder: Path) -> Host:
    return Host(proxy=FakeDataPlane(SystemClock()), data_dir=folder, meter=Meter())


def test_every_requirement_in_the_catalog_is_explained() -> None:
    assert {requirement for fault in FAULTS.values() for requirement in fault.needs} <= set(REQUIREMENTS)
    assert all(requirement.meaning and requirement.remedy for requirement in REQUIREMENTS.values())


def test_every_requirement_check_returns_none_or_one_line() -> None:
    for name in REQUIREMENTS:
        problem = capabilities.check_requirement(name)
        assert problem is None or (problem and "\n" not in problem)


def test_a_missing_requirement_is_reported_with_its_remedy(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(REQUIREMENTS, "gold", Requirement("gold", "gold", "dig", lambda: "there is no gold here"))
    assert capabilities.unsupported_reason(["proxy", "gold"]) == "there is no gold here (dig)"


def test_a_target_is_refused_with_each_cause_once(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("gold", "silver"):
        monkeypatch.setitem(REQUIREMENTS, name, Requirement(name, name, "dig", lambda: "there is no mine"))
    with pytest.raises(Refused) as refused:
        capabilities.require(["proxy", "gold", "silver"], "mint coins")
    assert (refused.value.message, refused.value.hint) == ("this node cannot mint coins: there is no mine", "dig")


def test_only_a_requirement_that_is_met_is_remembered_for_good(monkeypatch: pytest.MonkeyPatch) -> None:
    check = Mock(side_effect=[InconclusiveTrialError("busy"), "there is no gold here", None])
    monkeypatch.setitem(REQUIREMENTS, "gold", Requirement("gold", "gold", "dig", check))
    assert capabilities.examine("gold") == Finding(obstacle="busy")
    assert capabilities.unsupported_reason(["gold"]) is None, "an inconclusive trial refuses nothing"
    monkeypatch.setattr(capabilities, "_RECHECK_SECONDS", 0)
    findings = [capabilities.examine("gold") for _ in range(3)]
    assert findings == [Finding(problem="there is no gold here"), Finding(), Finding()]


async def test_a_fault_that_the_host_does_not_support_is_not_offered(tmp_path: Path) -> None:
    faults = {name: build_fault(host(tmp_path), name) for name in ("latency", "http_error")}
    faults["latency"].unsupported_reason = lambda: "no proxy was ever built for it"  # type: ignore[method-assign]
    executor = FaultExecutor(
        host(tmp_path), node="a", clock=SystemClock(), reaper=NoReaper(), proxies=tuple, faults=faults
    )
    assert executor.types == ("http_error",)
    assert executor.unsupported["latency"].startswith("no proxy was ever built for it; ")
    with pytest.raises(NotFound, match="no proxy was ever built"):
        await executor.resolve(ResolvedStep("s", "latency", (ResolvedFault("latency", {}),), 1.0))
    executor.close()


def test_every_fault_agrees_with_its_catalog_entry(tmp_path: Path) -> None:
    faults = {name: build_fault(host(tmp_path), name) for name in FAULTS}
    for name, fault in faults.items():
        entry = FAULTS[name]
        assert (fault.type, fault.kind, fault.revert_seconds) == (entry.type, entry.kind, entry.revert_seconds)


def test_parameters_of_another_release_are_refused_with_an_explanation(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match="found 0 in workers of the fault cpu_load, expected a number of at least 1"):
        build_fault(host(tmp_path), "cpu_load").decode({"workers": 0})


@pytest.mark.parametrize(
    ("folder", "is_found"), [("", True), ("x86_64-linux-gnu", True), ("python3/dist-packages", False)]
)
def test_libfaketime_is_searched_only_where_packages_install_it(folder: str, is_found: bool, tmp_path: Path) -> None:
    """The search blocks the main process's loop, and scanning all libraries of a busy host outlasted a lease."""
    library = tmp_path / folder / "faketime" / "libfaketime.so.1"
    library.parent.mkdir(parents=True)
    library.touch()
    assert capabilities.faketime_library([str(tmp_path)]) == (str(library) if is_found else None)
