"""Tests of which services `raftchaos init --all` leaves out, and of what it keeps of earlier files."""

from __future__ import annotations

import shutil
from collections.abc import Callable
from pathlib import Path

import pytest
from msgspec.structs import replace

from raftchaos.cli.init import all_services as init_all
from raftchaos.cli.init.all_services import Omission, find_omission
from raftchaos.cli.init.files import read_acceptance
from raftchaos.cli.init.service import ServiceOptions, write_experiments
from raftchaos.common.system.generated_files import MANIFEST_NAME
from raftchaos.faults.results.inventory import ServiceKind
from raftchaos.faults.results.service_map import MappedService, ServiceInstance, ServiceMap
from raftchaos.onboarding.service_experiments import plan_experiments
from raftchaos.onboarding.service_plan import Dependency, ServicePlan

NO_LINKS = ServiceMap(watched_seconds=5, services=(), links=(), nodes=(), missing_nodes=(), index=0)


def service(name: str, kind: ServiceKind = ServiceKind.UNIT, nodes: str = "ab") -> MappedService:
    instances = tuple(ServiceInstance(node=node, addresses=()) for node in nodes)
    return MappedService(name=name, kind=kind, aliases=(), instances=instances)


def write_shop(folder: Path, objective: str = "errors") -> list[Path]:
    plan = ServicePlan(service("shop"), [Dependency("db", None, "a")], has_application=False, objectives=[objective])
    return write_experiments(folder, plan, list(plan_experiments(plan)), {}, force=True)


@pytest.mark.parametrize(
    ("candidate", "omission"),
    [
        (service("shop"), None),
        (service("docker-registry"), None),
        (service("shop/web", ServiceKind.WORKLOAD), None),
        (service("shop", nodes="a"), Omission.NOTHING_TO_TEST),
        (service("systemd-resolved"), Omission.SYSTEM_PROGRAM),
        (service("sshd", ServiceKind.PROGRAM), Omission.SYSTEM_PROGRAM),
        (service("kube-system/coredns", ServiceKind.WORKLOAD), Omission.SYSTEM_PROGRAM),
        (service("raftchaos", ServiceKind.PROGRAM), Omission.OWN),
        (service("raftchaos/operator", ServiceKind.WORKLOAD), Omission.OWN),
    ],
)
def test_only_the_users_services_get_experiments(
    candidate: MappedService, omission: Omission | None, tmp_path: Path
) -> None:
    assert find_omission(candidate, NO_LINKS, tmp_path, force=False) is omission


def test_earlier_experiments_are_replaced_only_by_force_and_never_if_they_have_pages(tmp_path: Path) -> None:
    write_shop(tmp_path / "shop")
    assert find_omission(service("shop"), NO_LINKS, tmp_path, force=False) is Omission.HAS_EXPERIMENTS
    assert find_omission(service("shop"), NO_LINKS, tmp_path, force=True) is None
    (tmp_path / "shop" / "application.yaml").touch()
    assert find_omission(service("shop"), NO_LINKS, tmp_path, force=True) is Omission.HAS_OWN_EXPERIMENTS


def test_a_replaced_file_keeps_its_acceptance(tmp_path: Path) -> None:
    file, other_file, *_ = write_shop(tmp_path)
    file.write_text(file.read_text().replace("  annotations:\n", "  annotations:\n    raftchaos.io/accepted: known\n"))
    assert file in write_shop(tmp_path, "latency")
    assert (read_acceptance(file), read_acceptance(other_file)) == ("known", None)
    assert "objective: latency" in file.read_text()


def test_force_keeps_edits_and_deletions(tmp_path: Path) -> None:
    edited, deleted, *unchanged = write_shop(tmp_path)
    text = edited.read_text().replace("spec:\n", "spec:\n  safety: {requireApproval: true}\n")
    edited.write_text(text)
    deleted.unlink()
    for objective in ("latency", "saturation"):
        assert write_shop(tmp_path, objective) == unchanged
        assert sorted(tmp_path.glob("experiments/*.yaml")) == sorted([edited, *unchanged])
        assert edited.read_text() == text
        assert f"objective: {objective}" in Path(f"{edited}.generated").read_text()


def test_deleting_all_experiments_starts_over(tmp_path: Path) -> None:
    files = write_shop(tmp_path)
    shutil.rmtree(tmp_path / "experiments")
    assert write_shop(tmp_path) == files


@pytest.fixture
def init_services(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Callable[..., list[str]]:
    """Return a function that runs `init --all` on a cluster with some services, and returns the folders' names."""

    def plan_service(_: ServiceMap, options: ServiceOptions, *__: object) -> ServicePlan:
        return ServicePlan(service(options.name), [Dependency("db", None, "a")], has_application=False)

    monkeypatch.setattr(init_all, "plan_service", plan_service)
    monkeypatch.setattr(init_all, "_try_experiments", lambda plan, _: list(plan_experiments(plan)))

    def run(*names: str, force: bool = False) -> list[str]:
        monkeypatch.setattr(init_all, "call_peer", lambda *_: replace(NO_LINKS, services=tuple(map(service, names))))
        options = ServiceOptions("", (), (), (), (), watch_seconds=1)
        init_all.init_all(tmp_path, options, peers="auto", output="json", force=force)
        return sorted(folder.name for folder in tmp_path.glob("*/"))

    return run


def test_a_service_whose_folder_was_deleted_stays_excluded(
    init_services: Callable[..., list[str]], tmp_path: Path
) -> None:
    assert init_services("shop", "billing") == ["billing", "shop"]
    shutil.rmtree(tmp_path / "billing")
    assert init_services("shop", "mail") == ["mail", "shop"]
    assert init_services("shop", "mail", "billing", force=True) == ["mail", "shop"]

    known_services = tmp_path / "known-services.txt"
    known_services.write_text(known_services.read_text().replace("billing\n", "pay/Ledger  # never\n"))
    assert init_services("billing", "pay/Ledger") == ["billing", "mail", "shop"]


def test_a_service_that_may_have_been_excluded_under_0_4_0_is_left_out(
    init_services: Callable[..., list[str]], tmp_path: Path
) -> None:
    write_shop(tmp_path / "shop")
    (tmp_path / "shop" / MANIFEST_NAME).unlink()
    assert init_services("shop", "billing") == ["shop"]
    assert init_services("shop", "billing", "mail") == ["mail", "shop"]
