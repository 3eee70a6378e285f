"""A scan names the SQLite databases that a Compose service writes."""

import shutil

import pytest

from raftchaos.common.subprocesses.ports import free_port
from tests.support.docker.images import PYTHON_IMAGE, REDIS_IMAGE
from tests.support.docker.projects import ComposeProject
from tests.support.services import sqlite_service


@pytest.mark.release
@pytest.mark.parametrize(
    ("arguments", "written"),
    [
        (["notes.db", "--connection=brief"], ("notes.db",)),
        (["/data/notes.db", "--journal=wal", "--connection=child"], ("/data/notes.db",)),
        (["/data/notes.db", "--journal=wal", "--reads"], ()),
    ],
)
def test_a_written_database_is_listed(project: ComposeProject, arguments: list[str], written: tuple[str, ...]) -> None:
    port = free_port()
    shutil.copy(sqlite_service.__file__, project.folder / "notes.py")
    (project.folder / "data").mkdir()
    service = {
        "image": PYTHON_IMAGE,
        "command": ["python3", "/notes.py", "--host=0.0.0.0", "--port=8080", "--redis=cache:6379", *arguments],
        "user": "999",
        "working_dir": "/tmp",
        "cap_drop": ["ALL"],
        "volumes": ["./notes.py:/notes.py:ro", "./data:/data"],
        "ports": [f"127.0.0.1:{port}:8080"],
        "depends_on": ["cache"],
    }
    project.write({"notes": service, "cache": {"image": REDIS_IMAGE}})
    (project.folder / "data").chmod(0o777)
    project.become_ordinary_user()
    before = project.engine_state()

    checks = ("--check=wrong_status", "--check=startup")
    exit_code = 4 if written else 0  # A database without faults is untested.
    report = project.scan("--compose=notes", f"--url=http://127.0.0.1:{port}/", *checks, codes=(exit_code,))

    assert report.result.sqlite_files == written
    assert project.engine_state() == before
