"""Tests of which services `raftchaos init --all` leaves out, and of what it keeps of earlier files."""

from __future__ import annotations

from pathlib import Path

import pytest

from raftchaos.cli.init_all import Omission, find_omission
from raftchaos.cli.init_files import read_acceptance
from raftchaos.cli.init_service import write_experiments
from raftchaos.cli.onboarding.service_experiments import plan_experiments
from raftchaos.cli.onboarding.service_plan import Dependency, ServicePlan
from raftchaos.faults.results.inventory import ServiceKind
from raftchaos.faults.results.service_map import MappedService, ServiceInstance, ServiceMap

NO_LINKS = ServiceMap(watched_seconds=5, services=(), links=(), nodes=(), missing_nodes=(), index=0)


def service(name: str, kind: ServiceKind = ServiceKind.UNIT, nodes: str = "ab") -> MappedService:
    instances = tuple(ServiceInstance(node=node, addresses=()) for node in nodes)
    return MappedService(name=name, kind=kind, aliases=(), instances=instances)


def write_shop(folder: Path) -> list[Path]:
    plan = ServicePlan(service("shop"), [Dependency("db", None, "a")], has_application=False, objectives=["errors"])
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
    write_shop(tmp_path)
    assert (read_acceptance(file), read_acceptance(other_file)) == ("known", None)
