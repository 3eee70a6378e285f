"""Scans from an OpenAPI document, and `init` with flows, on a service with a real PostgreSQL."""

import copy
import json
import re
import shlex
import shutil
import signal
import sys
from collections.abc import Iterator
from pathlib import Path

import psycopg
import pytest
import yaml

from raftchaos.common.subprocesses.ports import free_port
from raftchaos.scan.inputs.openapi.security import PASSWORD_VARIABLE
from tests.support.live_scans import live_scan
from tests.support.processes.cluster_driver import wait_until
from tests.support.services import archive_service, club_service
from tests.support.services.real_servers import postgres
from tests.support.terminal import UserTerminal, accepts_connections

pytestmark = [pytest.mark.servers, pytest.mark.timeout(900)]

REWARD = "POST /clubs/{club_id}/members/{member_id}/reward"
REPORTS = ("scan.json", "scan.md", "scan.html", "scan.xml", "scan.sarif")


class Project(UserTerminal):
    """The terminal of a user whose folder has the service's code."""

    def __init__(self, folder: Path, database_port: int) -> None:
        super().__init__(folder)
        del self.environment["RAFTCHAOS_PEER"]
        self.environment |= {"XDG_CONFIG_HOME": str(folder / "config"), "TMPDIR": str(folder)}
        self.port = free_port()
        self.origin = f"http://127.0.0.1:{self.port}"
        self.openapi = f"--openapi {self.origin}/openapi.json"
        self.service = f"{sys.executable} club_service.py {self.port} {database_port}"
        shutil.copy(club_service.__file__, folder)
        (folder / "chaos").mkdir()

    def scan(self, arguments: str, *, code: int) -> str:
        """Run a scan, assert its exit code, and return all that it has printed."""
        with live_scan() as command:
            output = self.type(f"{shlex.join(command)} {arguments} 2>&1", seconds=600, code=code)
        self.assert_no_secrets(output)
        return output

    def assert_no_secrets(self, text: str) -> None:
        assert club_service.PASSWORD not in text
        assert club_service.TOKEN_PREFIX not in text

    def read(self, name: str) -> str:
        text = (self.folder / name).read_text()
        self.assert_no_secrets(text)
        return text


@pytest.fixture(scope="module")
def database_port() -> Iterator[int]:
    with postgres() as port:
        with psycopg.connect(host="127.0.0.1", port=port, user="shop", dbname="postgres") as database:
            database.execute(club_service.SCHEMA)
            database.execute(archive_service.SCHEMA)
        yield port


@pytest.fixture
def project(tmp_path: Path, database_port: int) -> Iterator[Project]:
    terminal = Project(tmp_path, database_port)
    yield terminal
    terminal.close()


def test_a_race_is_found_replayed_accepted_and_repaired(project: Project) -> None:
    project.environment[PASSWORD_VARIABLE] = club_service.PASSWORD
    options = f"{project.openapi} --user ann --allow-writes --check race_condition --check wrong_status"
    weak = f"{options} -- {project.service}"

    output = project.scan(" ".join([*(f"--report {name}" for name in REPORTS), weak]), code=1)
    assert "can send 7 of 7 operations" in output
    (finding,) = json.loads(project.read("scan.json"))["result"]["findings"]
    assert finding["fingerprint"].startswith(f"race_condition:{REWARD}")
    assert "401" not in " ".join(json.loads(project.read("scan.json"))["notTested"]), "a token has expired unnoticed"
    line = re.search(r"club_service\.py:(\d+) in reward", output)
    assert line is not None, output
    assert "database.execute" in Path(club_service.__file__).read_text().splitlines()[int(line[1]) - 1]
    for name in REPORTS:
        assert finding["replay"] in project.read(name)

    assert line[0] in project.scan(f"--replay {finding['replay']} {weak}", code=1)

    assert line[0] in project.scan(f"--accepted chaos/accepted.yaml --update-accepted {weak}", code=0)
    (entry,) = yaml.safe_load(project.read("chaos/accepted.yaml"))["accepted"]
    assert entry["fingerprint"] == finding["fingerprint"]
    assert "did not occur" not in project.scan(f"--verbose --accepted chaos/accepted.yaml {weak}", code=0)

    project.scan(f"{weak} repaired", code=0)


def test_the_trace_decides_in_each_run_what_is_deleted_and_the_reports_list_the_rest(
    project: Project, database_port: int
) -> None:
    shutil.copy(archive_service.__file__, project.folder)
    service = project.service.replace("club_service", "archive_service")
    options = f"{project.openapi} --allow-writes --check swallowed_error --check race_condition --no-locations"
    options += " --no-rows --verbose"
    reports = " ".join(f"--report {name}" for name in REPORTS)
    output = project.scan(f"{options} {reports} -- {service}", code=1)

    with psycopg.connect(host="127.0.0.1", port=database_port, user="shop", dbname="postgres") as database:
        boxes, desks, notes, addresses = (
            {str(key) for (key,) in database.execute(f"SELECT id FROM {table}")}
            for table in ("boxes", "desks", "notes", "addresses")
        )
    existing = {"1001", "1002", "1003"}
    assert existing <= boxes, "a run whose INSERT had failed has deleted the box that it got"
    assert desks == existing
    assert len(addresses) == 2, "the creation was sent again after it had changed the default"

    result = json.loads(project.read("scan.json"))["result"]
    assert "DELETE /boxes/{id}" in {request["name"] for request in result["requests"] if request["calls"]}
    assert any(finding["fingerprint"].startswith("swallowed_error") for finding in result["findings"])
    changed = {change["operation"]: change["table"] for change in result["changedRecords"]}
    assert changed == {"POST /rates": "rates", "POST /addresses": "addresses"}
    left = {entry["operation"]: entry for entry in result["leftRecords"]}
    for operation, rows in (("POST /notes", notes), ("POST /boxes", boxes - existing)):
        assert set(left[operation]["identifiers"]) <= rows
        assert 0 < left[operation]["count"] <= len(rows) <= left[operation]["count"] + left[operation]["possibleCount"]
    for text in (output, *map(project.read, REPORTS)):
        assert "POST /addresses wrote to a row of the table addresses" in text
        assert f"POST /notes: {left['POST /notes']['count']} records" in text
        assert "The rows of postgresql were not compared" in " ".join(text.split())


HIDDEN_CHANGES = """
    CREATE TABLE quotas (id int PRIMARY KEY, used int, owner text);
    CREATE TABLE members (email text PRIMARY KEY, last_seen timestamptz);
    CREATE TABLE labels (id int PRIMARY KEY, box_id int REFERENCES boxes ON DELETE CASCADE);
    CREATE TABLE measurements AS SELECT generate_series(1, 20000) AS amount;
    INSERT INTO quotas VALUES (7, 0, 'Planted Name'), (8, 0, 'Planted Name');
    INSERT INTO members VALUES ('planted@example.com', NULL);
    INSERT INTO labels VALUES (1, NULL), (2, NULL), (3, 1001);
    CREATE FUNCTION fill_box() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        UPDATE labels SET box_id = NEW.id WHERE box_id IS NULL;
        UPDATE quotas SET used = used + 1 WHERE id = 7;
        UPDATE members SET last_seen = now();
        RETURN NEW;
    END $$;
    CREATE TRIGGER fill AFTER INSERT ON boxes FOR EACH ROW EXECUTE FUNCTION fill_box();
    CREATE FUNCTION drop_notes() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN DELETE FROM notes; RETURN NEW; END $$;
    CREATE TRIGGER expire AFTER INSERT ON notes FOR EACH ROW EXECUTE FUNCTION drop_notes();
"""
"""A new box takes the free labels, which its deletion would remove. A new note is gone at once."""
BOXES_AND_NOTES = "--allow-writes --include /boxes* --include /notes --no-locations"


@pytest.fixture
def archive(tmp_path: Path) -> Iterator[Project]:
    """A project whose service changes existing rows in ways that no statement shows."""
    with postgres() as port:
        with psycopg.connect(host="127.0.0.1", port=port, user="shop", dbname="postgres") as database:
            database.execute(archive_service.SCHEMA + HIDDEN_CHANGES)
        terminal = Project(tmp_path, port)
        shutil.copy(archive_service.__file__, tmp_path)
        terminal.service = terminal.service.replace("club_service", "archive_service")
        yield terminal
        terminal.close()


def test_the_rows_show_what_a_trigger_has_changed_and_prevent_a_cascade(archive: Project) -> None:
    reports = " ".join(f"--report {name}" for name in REPORTS)
    options = f"{archive.openapi} {BOXES_AND_NOTES} --url {archive.origin}/users --check wrong_status {reports}"

    output = archive.scan(f"{options} -- {archive.service}", code=1)  # A failed creation of a box is swallowed.

    result = json.loads(archive.read("scan.json"))["result"]
    changes = [change for change in result["rowComparison"]["changes"] if change["operation"] != "insert"]
    assert {change["table"]: (change["operation"], change["origin"], change["rows"]) for change in changes} == {
        "labels": ("update", "scan", [{"key": "1", "columns": ["box_id"]}, {"key": "2", "columns": ["box_id"]}]),
        "quotas": ("update", "scan", [{"key": "7", "columns": ["used"]}]),
        "users": ("update", "scan", [{"key": "1001", "columns": ["noted_at"]}]),
        "members": ("update", "bookkeeping", [{"key": None, "columns": ["last_seen"]}]),
    }
    assert not result["leftRecords"], "the notes are gone, although no request has deleted them"
    assert "planted" not in output.lower()
    for text in map(archive.read, REPORTS):
        assert "labels: 2 existing rows" in text
        assert "Not compared because of their size: measurements" in text
        assert "planted" not in text.lower()
    assert "changed or deleted 4 existing rows" in " ".join(output.split())


def test_an_interrupted_scan_lists_the_changed_rows_and_says_what_it_has_missed(archive: Project) -> None:
    """Without a read, the service first connects to its database in a creation."""
    with live_scan() as command:
        archive.start(f"{shlex.join(command)} {archive.openapi} {BOXES_AND_NOTES} --verbose -- {archive.service}")
        log = archive.folder / "0.log"
        wait_until(lambda: "Round 1" in log.read_text(), 120, "the trials have begun")
        ((_, scan),) = archive.endless
        scan.send_signal(signal.SIGINT)
        scan.wait(120)

    output = " ".join(archive.read(log.name).split())
    assert "quotas: 1 existing row (ID 7) changed in used." in output
    assert "only after it had begun to write" in output
    assert "labels: 2 existing rows" not in output, "the first box has taken its labels along"
    assert "boxes: 1 existing row" not in output, "the scan has taken its own first box for an existing one"


@pytest.mark.parametrize(("shelf", "is_deleted"), [("cellar", False), ("attic", True)])
def test_the_rows_decide_whether_a_value_of_an_enumeration_names_an_existing_record(
    tmp_path: Path, shelf: str, is_deleted: bool
) -> None:
    with postgres() as port:
        with psycopg.connect(host="127.0.0.1", port=port, user="shop", dbname="postgres") as database:
            database.execute(archive_service.SCHEMA)
            database.execute("CREATE TABLE shelves (name text PRIMARY KEY); INSERT INTO shelves VALUES ('cellar')")
        document = copy.deepcopy(archive_service.DOCUMENT)
        parameter = {"in": "header", "name": "Shelf", "required": True, "schema": {"enum": [shelf]}}
        document["paths"]["/boxes"]["post"]["parameters"] = [parameter]
        (tmp_path / "openapi.json").write_text(json.dumps(document))
        shutil.copy(archive_service.__file__, tmp_path)
        project = Project(tmp_path, port)
        options = f"--openapi openapi.json {BOXES_AND_NOTES} --url {project.origin}/users --check wrong_status"
        try:
            service = project.service.replace("club_service", "archive_service")
            project.scan(f"{options} --report scan.json -- {service}", code=1)
        finally:
            project.close()

    operations = json.loads(project.read("scan.json"))["result"]["operations"]
    gaps = {operation["name"]: operation["gap"] for operation in operations}
    assert gaps["DELETE /boxes/{id}"] == (None if is_deleted else "may_cascade")


def test_a_document_with_only_a_public_server_gets_the_port_of_the_command(project: Project) -> None:
    (project.folder / "openapi.json").write_text(json.dumps(club_service.DOCUMENT))
    project.scan(
        f"--openapi openapi.json --include /statistics --check wrong_status --report scan.html -- {project.service}",
        code=0,
    )
    assert f"localhost:{project.port}" in project.read("scan.html")


def test_a_scan_without_the_login_says_what_is_missing(project: Project) -> None:
    output = project.scan(f"{project.openapi} --exclude /statistics -- {project.service}", code=4)
    assert "add --user NAME" in output
    assert "Compose" not in output


def test_init_saves_the_document_and_an_experiment_that_needs_no_login(project: Project) -> None:
    project.write_peer_settings()
    (project.folder / "chaos" / "scan.yaml").write_text("check: wrong_status")
    options = f"--force {project.openapi} --user ann --password-stdin --allow-writes --exclude '*/reward' -o json"
    init = f"echo {club_service.PASSWORD} | raftchaos init {options} -- {project.service}"
    scan_again, start_service, run_experiment = json.loads(project.type(init, seconds=600))["commands"]

    assert "application" not in yaml.safe_load(project.read("chaos/scan.yaml"))
    requests = yaml.safe_load(project.read("chaos/application.yaml"))["spec"]["requests"]
    assert [request["path"] for request in requests] == ["/statistics"]
    assert scan_again == "raftchaos scan"
    project.environment[PASSWORD_VARIABLE] = club_service.PASSWORD
    assert "can send 6 of 6 operations" in project.scan("", code=0)

    project.start(start_service)
    wait_until(lambda: accepts_connections(str(project.port)), 60, "the service listens")
    project.type(f"curl --fail {project.origin}/statistics")
    assert "verdict passed" in project.type(run_experiment)


def test_init_says_what_to_add_if_a_flow_has_no_read_for_an_experiment(project: Project) -> None:
    (project.folder / "chaos" / "scan.yaml").write_text("check: wrong_status")
    (project.folder / "flow.sh").write_text(
        f"TOKEN=$(curl -s -d 'username=ann&password={club_service.PASSWORD}' {project.origin}/token | cut -d'\"' -f4)\n"
        f'curl --fail -H "Authorization: Bearer $TOKEN" {project.origin}/clubs\n'
    )
    output = project.type(f"raftchaos init --force --flow 'sh flow.sh' -- {project.service} 2>&1", seconds=600)
    assert "there is no experiment for" in output
    assert not (project.folder / "chaos" / "application.yaml").exists()

    # The saved flow stays, and the request is added to it.
    project.type(f"raftchaos init --force --url {project.origin}/statistics -- {project.service}", seconds=600)
    settings = yaml.safe_load(project.read("chaos/scan.yaml"))
    assert (settings["flow"], settings["application"]) == (["sh flow.sh"], "chaos/application.yaml")
    assert "-down" in project.type("raftchaos validate chaos/experiments")


def test_init_keeps_a_handwritten_application_for_experiments_only(project: Project) -> None:
    (project.folder / "chaos" / "scan.yaml").write_text("check: wrong_status")
    spec = {"baseUrl": project.origin, "requests": [{"name": "overview", "path": "/statistics"}]}
    document = {"apiVersion": "raftchaos.io/v1", "kind": "Application", "metadata": {"name": "club"}, "spec": spec}
    (project.folder / "chaos" / "application.yaml").write_text(json.dumps(document))
    project.type(f"raftchaos init --force {project.openapi} --include /statistics -- {project.service}", seconds=600)
    assert json.loads(project.read("chaos/application.yaml")) == document
    assert "application" not in yaml.safe_load(project.read("chaos/scan.yaml"))
    assert "-down" in project.type("raftchaos validate chaos/experiments")
