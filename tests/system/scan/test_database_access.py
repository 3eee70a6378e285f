"""A whole scan gets to the rows of its database, says so, and keeps the password to itself."""

import json
import lzma
import os
import re
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from raftchaos.common.subprocesses.ports import free_port
from tests.support.live_scans import live_scan
from tests.support.read_databases import PASSWORD, SqlServer, sql_server
from tests.support.services import note_service

pytestmark = pytest.mark.servers

PASSWORD_VARIABLE = "RAFTCHAOS_DATABASE_PASSWORD"


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SqlServer]:
    with sql_server("postgresql", tmp_path_factory.mktemp("server")) as running:
        yield running


@dataclass
class Project:
    folder: Path
    account: str
    url: str

    def scan(self, *options: str, **variables: str) -> tuple[str, Any]:
        """Return the output of a scan, and the entry of its database in the result."""
        port = free_port()
        options += ("--check=wrong_status", "--report=scan.json", f"--url=POST http://127.0.0.1:{port}/notes")
        with live_scan() as command:
            scan = subprocess.run(
                [*command, *options, "--", sys.executable, note_service.__file__, "127.0.0.1", str(port)],
                cwd=self.folder,
                env=os.environ | {"XDG_STATE_HOME": str(self.folder / "state")} | variables,
                capture_output=True,
                text=True,
                check=False,
            )
        output = " ".join((scan.stdout + scan.stderr).split())
        assert scan.returncode == 0, output
        (database,) = json.loads((self.folder / "scan.json").read_text())["result"]["databases"]
        return output, database


@pytest.fixture
def project(server: SqlServer, tmp_path: Path) -> Project:
    account = server.create_account()
    tables = ("CREATE TABLE note (n int)", "CREATE TABLE hidden (n int)", f"GRANT ALL ON note TO {account}")
    server.administer(*tables, database=account)
    url = f"postgresql://{account}:{PASSWORD}@127.0.0.1:{server.port}/{account}"
    (tmp_path / "url.txt").write_text(url)
    return Project(tmp_path, account, url)


def test_the_given_password_reaches_neither_the_service_nor_a_file(project: Project, server: SqlServer) -> None:
    variable = f"{PASSWORD_VARIABLE}_{server.port}"
    output, database = project.scan("--record=notes.scan.xz", "--verbose", **{variable: PASSWORD})
    assert f'(database "{project.account}", user "{project.account}"). To turn that off, pass --no-rows.' in output
    assert "Not readable for the service's user: hidden." in output
    assert "unreadReason" not in database
    assert [(table["table"], table["limit"]) for table in database["limitedTables"]] == [("hidden", "forbidden")]

    recording = lzma.decompress((project.folder / "notes.scan.xz").read_bytes())
    assert project.account.encode() not in recording
    files = [file for file in project.folder.rglob("*") if file.is_file() and file.name != "url.txt"]
    assert project.folder / "environment.json" in files
    for content in (output.encode(), recording, *(file.read_bytes() for file in files)):
        assert PASSWORD.encode() not in content


def test_the_password_in_the_url_of_the_service_is_used(project: Project) -> None:
    _, database = project.scan(DATABASE_URL=project.url)
    assert "unreadReason" not in database


def test_a_server_behind_a_unix_socket_is_read(project: Project, server: SqlServer) -> None:
    ((folder,),) = server.administer("SHOW unix_socket_directories")
    _, database = project.scan(DATABASE_URL=f"host={folder} port={server.port} user={project.account}")
    assert "unreadReason" not in database


def test_without_a_password_the_scan_names_the_variable_that_gives_it(project: Project) -> None:
    output, database = project.scan()
    assert database["unreadReason"] == "no_password"
    advice = re.search(rf"Only its statements are judged. Set ({PASSWORD_VARIABLE}_\w+)", output)
    assert advice is not None, output

    _, database = project.scan(**{advice[1]: PASSWORD})
    assert "unreadReason" not in database
    assert PASSWORD not in (project.folder / "environment.json").read_text()


def test_the_user_can_turn_reading_off(project: Project) -> None:
    output, database = project.scan("--no-rows", DATABASE_URL=project.url)
    assert database["unreadReason"] == "turned_off"
    assert "Reading the rows" not in output
