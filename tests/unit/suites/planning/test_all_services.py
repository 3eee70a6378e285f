"""Tests of which services `raftchaos init --all` leaves out, and of what it keeps of earlier files."""

import shutil
from pathlib import Path

import pytest
from msgspec.structs import replace

from raftchaos.faults.results.inventory import ServiceKind
from raftchaos.faults.results.service_map import MappedService, ServiceInstance, ServiceMap
from raftchaos.suites.planning.all_services import EarlierService, Omission, find_omission, plan_all_services
from raftchaos.suites.planning.experiment_files import read_acceptance, write_experiments
from raftchaos.suites.planning.planner import ServiceOptions
from raftchaos.suites.planning.service_experiments import plan_experiments
from raftchaos.suites.planning.service_folders import read_earlier_services
from raftchaos.suites.planning.service_plan import Dependency, ServicePlan

NO_LINKS = ServiceMap(watched_seconds=5, services=(), links=(), nodes=(), missing_nodes=(), index=0)


def service(name: str, kind: ServiceKind = ServiceKind.UNIT, nodes: str = "ab") -> MappedService:
    instances = tuple(ServiceInstance(node=node, addresses=()) for node in nodes)
    return MappedService(name=name, kind=kind, aliases=(), instances=instances)


def write_shop(folder: Path, objective: str = "errors") -> list[Path]:
    plan = ServicePlan(service("shop"), [Dependency("db", None, "a")], has_application=False, objectives=[objective])
    return write_experiments(folder, "shop", list(plan_experiments(plan)), {}, force=True).written


def omission_below(folder: Path, candidate: MappedService, *, force: bool) -> Omission | None:
    earlier = read_earlier_services(folder, [candidate.name], force=force)
    return find_omission(candidate, NO_LINKS, earlier[candidate.name].omission)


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
    assert omission_below(tmp_path, candidate, force=False) is omission


def test_earlier_experiments_are_replaced_only_by_force_and_never_if_they_have_pages(tmp_path: Path) -> None:
    write_shop(tmp_path / "shop")
    assert omission_below(tmp_path, service("shop"), force=False) is Omission.HAS_EXPERIMENTS
    assert omission_below(tmp_path, service("shop"), force=True) is None
    (tmp_path / "shop" / "application.yaml").touch()
    assert omission_below(tmp_path, service("shop"), force=True) is Omission.HAS_OWN_EXPERIMENTS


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


def test_a_map_yields_documents_and_omissions_without_files() -> None:
    names = ("shop", "Shop", "sshd", "mail", "billing")
    service_map = replace(NO_LINKS, services=tuple(map(service, names)))
    system = plan_all_services(service_map, ServiceOptions(), {}, {"billing": EarlierService(Omission.EXCLUDED)})
    for plan in system.plans:
        system.add_experiments(plan, [] if plan.service.name == "mail" else list(plan_experiments(plan)))
    assert list(system.experiments) == ["shop"]
    assert system.omitted == {
        Omission.SYSTEM_PROGRAM: ["sshd"],
        Omission.EXCLUDED: ["billing"],
        Omission.NAME_TAKEN: ["Shop"],
        Omission.REFUSED: ["mail"],
    }
