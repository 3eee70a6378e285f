"""Tests of the file that `raftchaos init --all` writes, and of what a repeated one adds and keeps."""

import codecs
import dataclasses
import json
import re
import stat
from collections.abc import Iterator
from types import SimpleNamespace
from typing import Any

import pytest
import yaml
from msgspec import to_builtins
from msgspec.structs import replace

from raftchaos.cli.init import all_services
from raftchaos.cli.passwords import PASSWORD_VARIABLE
from raftchaos.common.system import portability
from raftchaos.experiments.suites import SystemPart
from raftchaos.experiments.validation.loader import parse_suite
from raftchaos.faults.results.service_map import ServiceKind
from raftchaos.operator.documents import to_suite_document
from raftchaos.operator.policy import OperatorPolicy
from raftchaos.operator.validation import analyze_suite_in_worker
from raftchaos.suites.planning import division, plan_check
from tests.support.init_projects import Project, project
from tests.support.service_maps import map_of_links, service_link
from tests.support.services.order_service import API_TOKEN, PASSWORD, USER, order_service

__all__ = ["project"]

AUDIT = "--audit 'shop=POST http://shop.example/orders name={record}' '/orders/{record}'"
EDITED = """\
---
# Ask the shop's team first.
apiVersion:   raftchaos.io/v1
kind: ChaosSuite
metadata: { name: chaos }
spec:
    description: Two
        lines
    services:
        "shop":   # ours
            dependencies:
            - 'db'   # PostgreSQL
            # - ledger
        mail: {dependencies: db}

    # Never again.
    never: [ billing ]
"""


def ring(count: int) -> list[str]:
    """Return the links of services that call four others each."""
    names = [f"checkout-service-{number:03}" for number in range(count)]
    return [f"{name} {names[(index + step) % count]}" for index, name in enumerate(names) for step in (1, 3, 7, 11)]


def with_aliases(project: Project) -> None:
    service_map = map_of_links(*project.cluster.links)
    services = tuple(replace(each, aliases=(f"{each.name}.service",)) for each in service_map.services)
    project.cluster.service_map = replace(service_map, services=services)


@pytest.fixture
def origin(monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    monkeypatch.setenv(PASSWORD_VARIABLE, PASSWORD)
    monkeypatch.setattr(portability, "tcp_connections", list)
    with order_service() as server:
        yield server.url


def test_one_short_file_is_all_that_is_written(project: Project) -> None:
    project.cluster.links += ["shop 10.0.0.9:443", "sshd db", "raftchaos db"]
    output = project.init("--allow restartService").out
    assert list(project.contents()) == ["suite.yaml"]
    assert project.spec() == {
        "allow": ["restartService"],
        "services": {"shop": {"dependencies": ["10.0.0.9:443", "db"]}},
    }
    assert "Added shop -> 10.0.0.9:443, db" in output
    assert re.search("system programs.*: sshd", output)
    assert project.untested() == []


def test_the_examples_in_the_comments_are_valid(project: Project) -> None:
    project.init()
    project.file.write_text(project.file.read_text().replace("\n  # ", "\n  "))
    saved = project.suite()
    plan = saved.suite.plan
    assert all((saved.schedule, saved.suite.window_seconds, plan.never, plan.skip, plan.accepted))


def test_the_last_line_names_what_a_schedule_still_needs(project: Project) -> None:
    assert "set `schedule` and `windowSeconds` in the file, and run" in project.init().out
    project.edit("# windowSeconds", "windowSeconds")
    assert "set `schedule` in the file, and run" in project.init().out
    project.edit("# schedule", "schedule")
    assert "To leave it to the cluster, run `raftchaos suite save" in project.init().out


def test_nothing_is_written_for_a_system_without_links(project: Project) -> None:
    project.cluster.links = ["sshd db"]
    assert "found no service to test" in project.init(code=2).err
    assert not project.folder.exists()


@pytest.mark.parametrize(("mark", "line_end"), [(b"", "\n"), (codecs.BOM_UTF8, "\r\n"), (b"", "\r")])
def test_a_repetition_adds_what_is_new_and_keeps_every_edit(project: Project, mark: bytes, line_end: str) -> None:
    project.folder.mkdir()
    project.file.write_bytes(mark + EDITED.replace("\n", line_end).encode())
    project.file.chmod(0o640)
    project.cluster.links += ["shop payments", "shop billing", "billing db", "mail db", "mail smtp", "search db"]
    output = project.init().out
    expected = EDITED.replace("PostgreSQL\n", "PostgreSQL\n            - payments\n").replace(
        "{dependencies: db}\n", "{dependencies: [db, smtp]}\n        search:\n          dependencies: [db]\n"
    )
    assert project.file.read_bytes() == mark + expected.replace("\n", line_end).encode()
    assert stat.S_IMODE(project.file.stat().st_mode) == 0o640
    assert re.findall("Added (.*)", output) == ["shop -> payments", "mail -> smtp", "search -> db"]
    assert project.untested() == []

    before = project.file.stat().st_mtime_ns
    assert "Kept" in project.init().out
    assert project.file.stat().st_mtime_ns == before


@pytest.mark.parametrize("name", ["nightly.yml", "suite.json"])
def test_a_suite_is_extended_in_whichever_file_it_is(project: Project, name: str) -> None:
    project.folder.mkdir()
    document = {"apiVersion": "raftchaos.io/v1", "kind": "ChaosSuite", "metadata": {"name": "nightly"}}
    (project.folder / name).write_text(json.dumps(document) if name.endswith("json") else yaml.safe_dump(document))
    project.init()
    assert list(project.contents()) == [name]
    assert "shop-db-slow" in project.cells()


@pytest.mark.parametrize(
    "text",
    ["", "services: [", "other: program", EDITED.replace("never", "nevr"), EDITED.replace("ChaosSuite", "Suite")],
)
def test_an_invalid_file_is_refused_unchanged(project: Project, text: str) -> None:
    project.folder.mkdir()
    project.file.write_text(text)
    assert "suite.yaml" in project.init(code=2).err
    assert project.contents() == {"suite.yaml": text.encode()}


def test_a_text_that_would_not_read_back_is_not_written(project: Project, monkeypatch: pytest.MonkeyPatch) -> None:
    project.init()
    before = project.contents()
    project.cluster.links += ["mail db"]
    monkeypatch.setattr("raftchaos.suites.planning.suite_file.update_yaml", lambda text, *_: text + "  services: {}\n")
    assert "left as it is" in project.init(code=2).err
    assert project.contents() == before


def test_an_edit_during_the_watch_is_not_overwritten(project: Project, monkeypatch: pytest.MonkeyPatch) -> None:
    project.init()
    project.cluster.links += ["mail db"]
    watch = all_services.watch_system

    def watch_while_editing(*arguments: Any) -> Any:
        project.edit("  # never: [billing]", "  never: [mail]")
        return watch(*arguments)

    monkeypatch.setattr(all_services, "watch_system", watch_while_editing)
    assert "has changed meanwhile" in project.init(code=5).err
    assert project.spec()["never"] == ["mail"]


@pytest.mark.parametrize(
    ("old", "new", "cell"),
    [
        ("    mail:\n      dependencies: [db]\n", "", "mail-db-slow"),
        ("[bank, db]", "[db]", "shop-bank-slow"),
        ("  # never: [billing]", "  never: [bank]", "shop-bank-slow"),
        ("  # skip: [{service: shop, dependency: redis,", "  skip: [{dependency: bank,", "shop-bank-restart"),
        ("[restartDependency]", "[]", "mail-db-restart"),
    ],
)
def test_it_fails_until_the_saved_suite_spares_what_the_file_does(
    project: Project, old: str, new: str, cell: str
) -> None:
    project.cluster.links += ["shop bank", "mail db"]
    project.init("--allow restartDependency")
    project.save()
    project.init()
    project.edit(old, new)
    before = project.contents()
    result = project.init(code=5)
    assert cell in result.err
    assert f"suite save {project.folder} --replace" in result.err
    assert project.contents() == before
    project.save()
    project.init()


def test_a_deleted_link_is_named_with_the_way_to_exclude_it(project: Project) -> None:
    project.cluster.links += ["shop [fd00::1]:443"]
    project.init()
    project.save()
    project.edit("'[fd00::1]:443', ", "")
    project.cluster.links += ["shop payments"]
    (entry,) = re.findall("add it to `skip`, as in `(.*?)`", project.init(code=5).err)
    assert project.spec()["services"]["shop"]["dependencies"] == ["db", "payments"]
    project.edit("  services:\n", f"  skip: [{entry}]\n  services:\n")
    project.save()
    assert "Found no new" in project.init().out


def test_a_new_folder_begins_with_the_saved_suite_of_its_name(project: Project) -> None:
    project.cluster.links += ["billing db"]
    project.init()
    project.edit("  # never", "  never")
    project.save()
    project.file.unlink()
    project.init()
    assert project.suite() == project.cluster.saved["chaos"]


def test_fifty_services_make_a_suite_that_can_be_saved_and_a_short_output(project: Project) -> None:
    project.cluster.links = [*ring(50)]
    result = project.init()
    project.save()
    assert len(project.cells()) == 50 * 4 * 4
    assert len(project.file.read_text().splitlines()) < 2 * 50 + 15
    assert len(f"{result.err}{result.out}") < 3000


def test_a_system_that_is_too_large_is_divided_as_advised(project: Project, monkeypatch: pytest.MonkeyPatch) -> None:
    for module in (division, plan_check):
        monkeypatch.setattr(module, "MAX_SUITE_CELLS", 100)
    monkeypatch.setattr(division, "_FILLED_CELLS", 80)
    project.cluster.links = [*ring(16), "billing db"]
    project.folder.mkdir()
    project.file.write_text(EDITED.partition("spec:")[0] + "spec: {never: [billing]}\n")
    suites = [project]
    while "in a further folder" in " ".join(suites[-1].init().out.split()):
        suites[-1].save()
        suites.append(dataclasses.replace(project, folder=project.folder.with_name(f"chaos-{len(suites)}")))
    suites[-1].save()
    assert [len(suite.spec()["services"]) for suite in suites] == [5, 5, 6]
    assert len({name for suite in suites for name in suite.spec()["services"]}) == 16
    for suite in suites:
        assert "Kept" in suite.init().out
        assert (suite.untested(), suite.spec()["never"]) == ([], ["billing"])
    del project.cluster.saved["chaos-2"]
    assert len(project.untested()) == 6


def test_the_options_go_into_the_file_and_stay(project: Project) -> None:
    project.cluster.links += ["mail db"]
    project.init()
    options = "--optional shop=db --http db --dns-name shop=db db.example --restart-command mail=mail again"
    project.init(f"{options} {AUDIT} --outage-seconds 9 --allow restartDependency")
    project.cluster.links += ["shop payments"]
    assert "opt-ins apply to what was added too: restartDependency" in project.init().err
    spec = project.spec()
    assert spec["services"]["shop"].pop("audit")["read"] == "/orders/{record}"
    assert spec == {
        "services": {
            "mail": {"dependencies": ["db"], "restartCommands": {"mail": "again"}, "http": ["db"]},
            "shop": {
                "dependencies": ["db", "payments"],
                "optional": ["db"],
                "dnsNames": {"db": "db.example"},
                "http": ["db"],
            },
        },
        "allow": ["restartDependency"],
        "outageSeconds": 9,
    }


def test_a_later_url_keeps_the_audit_and_the_edits_of_the_application(project: Project, origin: str) -> None:
    project.init(f"{AUDIT} --url shop={origin}/login --max-latency-ms 700")
    project.edit("maxLatencyMs: 700}}", "maxLatencyMs: 5000}}  # slow on Mondays")
    project.edit("        requests:\n", "        description: Ours\n        requests:\n")
    project.init("--url shop=/login?page=2")
    project.init(f"--header 'shop=Authorization: Bearer {API_TOKEN}'")
    application = project.spec()["services"]["shop"]["application"]
    assert [request["path"] for request in application["requests"]] == ["/login", "/login?page=2"]
    assert (application["description"], list(application["headers"])) == ("Ours", ["Authorization"])
    assert "maxLatencyMs: 5000}}  # slow on Mondays" in project.file.read_text()
    assert API_TOKEN not in project.file.read_text()
    assert project.planned_spec("shop-db-short-outage")["load"][0]["audit"]


def test_a_login_without_a_service_is_not_sent_to_several(project: Project, origin: str) -> None:
    project.cluster.links += ["mail db"]
    urls = f"--url shop={origin}/login --url mail={origin}/login"
    assert "SERVICE=" in project.init(f"{urls} --user {USER}", code=2).err
    project.init(f"{urls} --user shop={USER}")
    assert ["login" in each["application"] for each in project.spec()["services"].values()] == [True, False]


def test_options_use_the_names_that_the_file_has(project: Project, origin: str) -> None:
    with_aliases(project)
    project.init(f"--url shop={origin}/login")
    project.edit("[db]", "[db.service]")
    project.init("--optional shop.service=db --url shop.service=/login?page=2")
    (shop,) = project.spec()["services"].values()
    assert (shop["dependencies"], shop["optional"]) == (["db.service"], ["db.service"])
    assert len(shop["application"]["requests"]) == 2


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ("--optional shop=bd", "expected one dependency of shop"),
        ("--optional bd", "expected a dependency of the suite"),
        ("--optional shpo=db", "no node has a service named 'shpo'"),
        ("--dns-name db 'no name'", "expected a host name"),
        ("--restart-command shop=db /bin/sh", "in --restart-command"),
        ("--steady-state errors", "must name its service"),
        ("--status shop=200", "add --url shop=URL"),
        (f"{AUDIT} {AUDIT}", "twice"),
        ("--service shop", "only without --all"),
    ],
)
def test_a_wrong_option_changes_nothing(project: Project, options: str, expected: str) -> None:
    project.init()
    before = project.contents()
    project.cluster.links += ["mail db"]
    assert expected in project.init(options, code=2).err
    assert project.contents() == before


def test_faults_last_long_enough_for_an_objective(project: Project, monkeypatch: pytest.MonkeyPatch) -> None:
    documents = []

    async def preview(document: dict[str, Any]) -> Any:
        documents.append(document)
        probe = SimpleNamespace(name="errors", interval_seconds=30, window_seconds=None, failure=None, too_coarse=None)
        return SimpleNamespace(refusals=(), metric_probes=(probe,))

    client = SimpleNamespace(preview=preview)
    monkeypatch.setattr(all_services, "call_peer", lambda _, request: all_services.asyncio.run(request(client)))
    project.cluster.links += ["mail db"]
    project.init("--steady-state shop=errors")
    assert len(documents) == 1
    assert project.planned_spec("shop-db-slow")["steps"][0]["durationSeconds"] == 60
    project.init("--forget steady-state")
    assert project.spec()["services"]["shop"] == {"dependencies": ["db"]}


@pytest.mark.parametrize(
    ("advice", "cell"),
    [
        ("http", "shop-10-0-0-9-80-errors"),
        ("dnsNames", "shop-db-example-80-new-address"),
        ("restartCommands", "shop-10-0-0-9-80-restart"),
    ],
)
def test_the_edit_that_a_note_advises_gives_the_cell(project: Project, advice: str, cell: str) -> None:
    project.cluster.links = [service_link("shop", "10.0.0.9:80")]
    (line,) = re.findall(f"`({advice}: .*?)`", project.init("--allow restartDependency").err)
    assert cell not in project.cells()
    with project.file.open("a") as file:
        file.write(f"      {line.replace('NAME', 'db.example').replace('COMMAND', 'restart-db')}\n")
    assert cell in project.cells()


def test_the_folder_of_a_namespace_becomes_a_resource_that_needs_no_other_rights(project: Project) -> None:
    service_map = map_of_links("shop/web shop/db")
    workloads = tuple(replace(service, kind=ServiceKind.WORKLOAD) for service in service_map.services)
    project.cluster.service_map = replace(service_map, services=workloads)
    project.init("--allow restartService")
    resource = yaml.safe_load(project.raftchaos("operator", "suite", str(project.folder)).out)
    assert parse_suite(resource, "resource") == project.suite()
    resource["metadata"]["namespace"] = "shop"
    policy = OperatorPolicy(max_blast_radius={"maxPods": 2})
    analysis = analyze_suite_in_worker(to_builtins(policy), to_suite_document(resource, policy), "chaos")
    assert analysis.namespaces == ("shop",)


def test_within_a_namespace_the_file_is_its_resource(project: Project) -> None:
    project.cluster.service_map = map_of_links("shop/web shop/db")
    project.cluster.namespace = "shop"
    commands = json.loads(project.init("-o json").out)["commands"]
    assert commands == [f"raftchaos run {project.folder} -n shop", f"kubectl apply --server-side -f {project.file}"]
    assert yaml.safe_load(project.file.read_bytes())["metadata"]["namespace"] == "shop"
    project.cluster.namespace = "bank"
    assert "is for the namespace shop, not bank" in project.init(code=2).err


def test_a_resource_gets_no_value_from_the_environment(project: Project, monkeypatch: pytest.MonkeyPatch) -> None:
    assert project.raftchaos("init", str(project.folder), "--service", "shop").code == 0
    (file,) = project.folder.glob("experiments/*-slow.yaml")
    document = yaml.safe_load(file.read_text())
    document["spec"]["variables"] = {"key": {"fromEnvironment": "SHOP_KEY", "default": "none"}}
    file.write_text(yaml.safe_dump(document))
    monkeypatch.setenv("SHOP_KEY", "hunter2")
    result = project.raftchaos("operator", "suite", str(project.folder))
    assert (result.code, "hunter2" in result.out) == (0, False)


def test_a_service_without_options_may_be_a_bare_name(project: Project) -> None:
    project.init()
    project.edit("      dependencies: [db]\n", "")
    assert project.untested() == [SystemPart("shop", "db")]
    project.init()
    assert project.untested() == []
