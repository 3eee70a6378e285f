"""Tests that `raftchaos init --all` turns a generated folder into a suite that does the same."""

import json
import shlex
import shutil
from pathlib import Path

import pytest
import yaml

from raftchaos.common.system import portability
from raftchaos.common.system.generated_files import MANIFEST_NAME
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.suites.planning.suite_cells import resolve_cell
from tests.support.earlier_directories import DATA, releases_with
from tests.support.init_projects import Project, project
from tests.support.service_maps import service_link
from tests.support.services.order_service import order_service

__all__ = ["project"]

AUDIT = "--audit 'POST http://shop.example/orders name={record}' '/orders/{record}'"
SUITE = "apiVersion: raftchaos.io/v1\nkind: ChaosSuite\nmetadata: {name: chaos}\nspec: {allow: [%s]}\n"


def generate(project: Project, service: str, options: str = "") -> None:
    """Write a service's subfolder, and note its links in the list, as `init --all` of 0.5.0 did."""
    folder = project.folder / service.replace("/", "-").lower()
    result = project.raftchaos("init", str(folder), "--service", service, "--force", *shlex.split(options))
    assert result.code == 0, result.err
    links = [f"{service} -> {link.dependency}\n" for link in project.cluster.seen[service].links]
    with (project.folder / "known-services.txt").open("a") as known:
        known.writelines([f"{service}\n", *links])


def files(project: Project, pattern: str) -> list[Path]:
    found = sorted(project.folder.glob(f"*/experiments/{pattern}.yaml"))
    assert found
    return found


def delete(project: Project, pattern: str) -> None:
    for file in files(project, pattern):
        file.unlink()


def behavior(project: Project) -> dict[str, object]:
    """Return what each experiment of the suite does, and whether its failure is accepted."""
    suite = project.suite().suite
    experiments = {name: resolve_cell(suite, cell) for name, cell in project.cells().items()}
    return {
        name: (each.steps, each.steady_state, each.load, each.targets, each.seed, each.cell and each.cell.acceptance)
        for name, each in experiments.items()
    }


def convert(project: Project) -> None:
    """Convert the folder, and check that the suite does what it did, leaves nothing untested, and then stays."""
    before = behavior(project)
    project.init()
    assert behavior(project) == before
    assert project.untested() == []
    contents = project.contents()
    assert "Converted" not in project.init().out
    assert project.contents() == contents


@pytest.mark.parametrize("release", releases_with("project/chaos/known-services.txt"))
def test_the_folder_of_a_release_keeps_its_cells_and_their_names(project: Project, release: str) -> None:
    shutil.copytree(DATA / release / "project" / "chaos", project.folder)
    expected = json.loads((DATA / release / "project" / "expected.json").read_text())
    (edited,) = (name for name, change in expected["userChanges"].items() if change == "edited")
    edited_text = project.contents()[f"shop/experiments/{edited}"]
    project.cluster.links = ["shop cache"]
    project.save()
    project.init()
    assert {name: cell.definition.acceptance for name, cell in project.cells().items()} == expected["acceptances"]
    assert project.contents() == {f"shop/experiments/{edited}": edited_text, "suite.yaml": project.file.read_bytes()}
    assert project.spec()["services"] == {"shop": {"dependencies": ["cache"], "optional": ["cache"]}}
    assert "never changes this file" not in project.file.read_text()


def test_every_option_becomes_a_field(project: Project, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(portability, "tcp_connections", list)
    project.cluster.links += ["shop cache", "mail db"]
    options = "--optional cache --http db --dns-name db db.example --restart-command db again --steady-state errors"
    with order_service() as server:
        generate(
            project, "shop", f"{options} {AUDIT} --url {server.url}/login --outage-seconds 9 --allow restartDependency"
        )
    generate(project, "mail")
    convert(project)
    assert list(project.contents()) == ["suite.yaml"]
    assert (project.spec()["services"]["mail"], "allow" in project.spec()) == ({"dependencies": ["db"]}, False)


def test_edited_and_handwritten_files_stay_with_their_application(
    project: Project, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(portability, "tcp_connections", list)
    with order_service() as server:
        generate(project, "shop", f"--url {server.url}/login")
    (slow,) = files(project, "*-slow")
    slow.write_text(slow.read_text().replace("2000", "500"))
    files(project, "*-down")[0].rename(slow.with_name("mine.yaml"))
    (failover,) = files(project, "*-failover")
    failover.write_text(
        failover.read_text().replace("annotations:\n", "annotations:\n    raftchaos.io/accepted: Known.\n")
    )
    before = project.contents()
    convert(project)
    kept = ["shop/application.yaml", f"shop/experiments/{slow.name}", "shop/experiments/mine.yaml"]
    assert project.contents() == {name: before[name] for name in kept} | {"suite.yaml": project.file.read_bytes()}
    handwritten = [name for name, cell in project.cells().items() if isinstance(cell.source, ResolvedOrchestration)]
    assert handwritten == ["shop-db-slow", "shop-db-down"]


@pytest.mark.parametrize("has_list", [True, False])
def test_deleted_files_and_links_are_skipped(project: Project, has_list: bool) -> None:
    project.cluster.links += ["shop bank", "shop 10.0.0.9:443"]
    generate(project, "shop")
    for pattern in ("*-bank-*", "*-443-*", "*-db-down"):
        delete(project, pattern)
    if not has_list:
        (project.folder / "known-services.txt").unlink()
    project.cluster.links.remove("shop bank")
    project.cluster.seen = {}
    project.init()
    project.cluster.links += ["shop bank"]
    project.init()
    assert sorted(project.cells()) == ["shop-db-failover", "shop-db-short-outage", "shop-db-slow"]
    assert project.untested() == []


@pytest.mark.parametrize("deletes_folder", [True, False])
@pytest.mark.parametrize(("keeps_link", "field"), [(True, "skip"), (False, "never")])
def test_a_deleted_service_is_protected_unless_its_callers_kept_their_files(
    project: Project, deletes_folder: bool, keeps_link: bool, field: str
) -> None:
    project.cluster.links += ["shop pay/Ledger", "pay/Ledger db"]
    generate(project, "shop")
    generate(project, "pay/Ledger")
    if deletes_folder:
        shutil.rmtree(project.folder / "pay-ledger")
    else:
        shutil.rmtree(project.folder / "pay-ledger" / "experiments")
        (project.folder / "known-services.txt").unlink()
    if not keeps_link:
        delete(project, "*-shop-pay-ledger-*")
    convert(project)
    assert project.spec()[field][0] in ("pay/Ledger", {"service": "pay/Ledger"})
    assert list(project.contents()) == ["suite.yaml"]


def test_a_list_alone_excludes_what_it_has_even_if_that_does_not_run_yet(project: Project) -> None:
    project.folder.mkdir()
    (project.folder / "known-services.txt").write_text("pay-ledger  # never\r\nshop->bank\r\nmail (refused)\r\n")
    project.init()
    project.cluster.links += ["pay/Ledger db", "shop bank", "mail db"]
    project.init()
    assert project.spec()["services"] == {"shop": {"dependencies": ["db"]}, "mail": {"dependencies": ["db"]}}


def test_a_saved_suite_that_hits_a_deleted_service_is_named(project: Project) -> None:
    project.cluster.links += ["mail db"]
    generate(project, "shop")
    generate(project, "mail")
    project.save()
    shutil.rmtree(project.folder / "shop")
    assert "shop-db-slow" in project.init(code=5).err
    project.save()
    project.init()


def test_a_consent_reaches_only_the_links_that_had_it(project: Project) -> None:
    project.cluster.links = [service_link("shop", "db", protocol="postgresql"), "mail db"]
    generate(project, "shop", "--allow closeDatabaseConnections --allow restartDependency --allow restartService")
    earlier = project.contents()
    project.cluster.links += [service_link("shop", "cache", protocol="redis")]
    generate(project, "shop")
    manifest = project.folder / "shop" / MANIFEST_NAME
    digests = json.loads(manifest.read_text())["digests"] | json.loads(earlier[f"shop/{MANIFEST_NAME}"])["digests"]
    manifest.write_text(json.dumps({"version": 1, "digests": digests}))
    for name in (name for name in earlier if "experiments" in name):
        (project.folder / name).write_bytes(earlier[name])
    generate(project, "mail")
    project.file.write_text(SUITE % "restartService")
    convert(project)
    assert [file.name for file in files(project, "*")] == ["6-shop-cache-failover.yaml"]


def test_a_link_that_was_silent_is_not_taken_for_a_deleted_one(project: Project) -> None:
    project.cluster.links += ["shop bank"]
    generate(project, "shop", "--optional bank")
    project.cluster.links.remove("shop bank")
    project.cluster.seen = {}
    generate(project, "shop")
    project.init()
    assert project.spec() == {"services": {"shop": {"dependencies": ["bank", "db"], "optional": ["bank"]}}}


def test_what_only_the_files_know_of_a_link_is_kept(project: Project) -> None:
    project.cluster.links = [service_link("shop", "db", protocol="http", host_names=("db.example",))]
    generate(project, "shop")
    delete(project, "*-dns-failure")
    project.cluster.links = ["shop db"]
    project.cluster.seen = {}
    convert(project)


def test_files_without_digests_stay_and_nothing_that_may_have_been_deleted_returns(project: Project) -> None:
    project.cluster.links += ["shop bank", "billing db"]
    generate(project, "shop", f"--optional db {AUDIT}")
    for pattern in ("*-bank-*", "*-db-down"):
        delete(project, pattern)
    for name in ("known-services.txt", "shop/init.yaml", f"shop/{MANIFEST_NAME}"):
        (project.folder / name).unlink()
    before = project.contents()
    convert(project)
    assert project.contents().items() >= before.items()
    experiments = behavior(project)
    delete(project, "*")
    assert behavior(project) == experiments


@pytest.mark.parametrize("removed_count", [0, 3])
def test_an_interrupted_conversion_loses_nothing_and_is_finished(
    project: Project, monkeypatch: pytest.MonkeyPatch, removed_count: int
) -> None:
    generate(project, "shop", "--optional db")
    before = behavior(project)
    unlink = Path.unlink
    removals = iter(range(removed_count))

    def unlink_some(file: Path, *, missing_ok: bool = False) -> None:
        if file.parent.name == "experiments" and next(removals, None) is None:
            raise PermissionError(13, "Permission denied", str(file))
        unlink(file, missing_ok=missing_ok)

    with monkeypatch.context() as patch:
        patch.setattr(Path, "unlink", unlink_some)
        assert "repeat the command" in project.raftchaos("init", str(project.folder), "--all").err
    assert behavior(project) == before
    edited = files(project, "*")[-1]
    edited.write_text(edited.read_text() + "# mine\n")
    project.init()
    assert behavior(project) == before
    assert (files(project, "*"), "skip" in project.spec()) == ([edited], False)


def test_the_files_of_a_later_init_of_one_service_are_the_users(project: Project) -> None:
    project.init()
    assert project.raftchaos("init", str(project.folder / "shop"), "--service", "shop").code == 0
    before = project.contents()
    project.init()
    assert project.contents() == before


def test_the_options_for_all_services_become_those_of_the_suite(project: Project) -> None:
    generate(project, "shop", "--outage-seconds 9 --optional db")
    (project.folder / "init.yaml").write_text(yaml.safe_dump({"(all services)": {"outage-seconds": 9, "seconds": 7}}))
    convert(project)
    assert (project.spec()["outageSeconds"], list(project.contents())) == (9, ["suite.yaml"])
