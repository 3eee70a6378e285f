"""The scan's pytest plug-in, in a real pytest process."""

from __future__ import annotations

import contextlib
import sys
import textwrap
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from raftchaos.scan.targets.process import LoggedCommand
from raftchaos.scan.workloads.suites.pytest_process import PytestProcess
from raftchaos.scan.workloads.suites.pytest_suite import public_name

TIMEOUT_SECONDS = 60
PRELUDE = """
import os, time, unittest, pytest

def note(event):
    with open(os.path.join(os.path.dirname(__file__), "events"), "a") as events:
        print(event, file=events)

@pytest.fixture(scope="session")
def database():
    note("create")
    yield {}
    note("drop")

@pytest.fixture
def row(database):
    assert not database
    note("insert")
    yield
    note("delete")
"""


class Project:
    """A file of tests that record what they do."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.failed_teardowns: list[str] = []
        self.tests: tuple[str, ...] = ()

    def events(self) -> str:
        return " ".join((self.folder / "events").read_text().split())

    @contextlib.asynccontextmanager
    async def running(self, source: str, *options: str) -> AsyncIterator[PytestProcess]:
        file = self.folder / "test_it.py"
        file.write_text(PRELUDE + textwrap.dedent(source))
        variables = ["PYTEST_ADDOPTS=", "PYTEST_DISABLE_PLUGIN_AUTOLOAD=1"]
        async with LoggedCommand(["env", *variables, sys.executable, "-m", "pytest", *options, str(file)]) as command:
            process = PytestProcess(command, TIMEOUT_SECONDS, self.failed_teardowns.append)
            try:
                self.tests = (await process.start()).tests
                assert self.tests, command.describe_output()
                yield process
            finally:
                await process.stop()


@pytest.fixture
def project(tmp_path: Path) -> Project:
    return Project(tmp_path)


async def status_of(process: PytestProcess, test_id: str) -> str:
    result = await process.set_up(test_id)
    if result.status == "passed":
        result = await process.call(TIMEOUT_SECONDS)
    return result.status


FUNCTION = "def test_it(row): note('body')"
TEST_CASE = """
@pytest.mark.usefixtures("database")
class TestIt(unittest.{}):
    def setUp(self): note("insert")
    def tearDown(self): note("delete")
    {} test_it(self): note("body")
"""


@pytest.mark.parametrize(
    "source",
    [FUNCTION, TEST_CASE.format("TestCase", "def"), TEST_CASE.format("IsolatedAsyncioTestCase", "async def")],
    ids=["function", "unittest", "async"],
)
async def test_a_call_runs_only_the_body(project: Project, source: str) -> None:
    async with project.running(source) as process:
        await process.set_up(project.tests[0])
        assert project.events() == "create insert"
        await process.call(TIMEOUT_SECONDS)
        assert project.events() == "create insert body"
        assert await status_of(process, project.tests[0]) == "passed"
    assert project.events() == "create insert body delete insert body delete drop"
    assert not project.failed_teardowns


async def test_each_way_to_end_has_its_status(project: Project) -> None:
    source = """
        def test_failed(): assert False
        def test_skipped(): pytest.skip()
        @pytest.mark.xfail
        def test_xfail_skipped(): assert False
        def test_exited(): os._exit(0)
        def test_slow_passed(): time.sleep(0.2)
        class TestIt(unittest.TestCase):
            def test_failed(self): self.fail()
            def test_subtest_failed(self):
                with self.subTest(): self.fail()
            @unittest.skip("")
            def test_skipped(self): pass
            @unittest.expectedFailure
            def test_expected_skipped(self): self.fail()
    """
    async with project.running(source, "-x", "-p", "xdist", "-n2", "-p", "timeout", "--timeout=0.1") as process:
        for test_id in project.tests:
            assert test_id.endswith(await status_of(process, test_id))
    assert not project.failed_teardowns


async def test_a_stuck_test_is_interrupted_and_torn_down(project: Project) -> None:
    async with project.running("def test_it(row): time.sleep(600)") as process:
        await process.set_up(project.tests[0])
        assert (await process.call(0.1)).status == "timed_out"
        assert (await process.set_up(project.tests[0])).status == "passed"
        assert project.events() == "create insert delete drop create insert"


async def test_a_failed_teardown_is_reported_and_a_broken_fixture_replaced(project: Project) -> None:
    source = """
        def test_it(row, database, request):
            database["is_broken"] = True
            request.addfinalizer(lambda: 1 / 0)
    """
    async with project.running(source) as process:
        assert [await status_of(process, project.tests[0]) for _ in range(2)] == ["passed", "passed"]
    assert project.failed_teardowns == 2 * [project.tests[0]]


def test_names_differ_and_hold_no_url() -> None:
    assert public_name("a.py::test_it[json-1]") == "a.py::test_it[json-1]"
    names = {public_name(f"a.py::test_it[redis://:secret@host/{number}]") for number in range(2)}
    assert len(names) == 2
    assert "secret" not in str(names)
