"""A folder for `raftchaos init`, and a cluster in memory whose running system a test chooses."""

import json
import shlex
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest
import yaml

from raftchaos.cli.init import all_services, saved_suites, service
from raftchaos.cli.init.watch import Watch
from raftchaos.cli.tasks.suite_dry_runs import DryRuns
from raftchaos.client.messages.suite_plans import PlannedCell
from raftchaos.cluster.state.seen_services import SeenServices
from raftchaos.experiments.files.folder import read_folder
from raftchaos.experiments.files.loading import load_user_files
from raftchaos.experiments.suites import SavedSuite, SystemPart
from raftchaos.experiments.validation.loader import parse_suite
from raftchaos.experiments.validation.suite_plan import suite_document
from raftchaos.faults.results.service_map import ServiceLink, ServiceMap
from raftchaos.suites.planning.comparison import find_untested
from raftchaos.suites.planning.discovery_memory import SeenSystem, remember
from raftchaos.suites.planning.plan_check import check_cells, check_settings
from raftchaos.suites.planning.service_experiments import plan_experiments
from raftchaos.suites.planning.suite_cells import SuiteCell, cell_document, suite_cells
from raftchaos.suites.planning.suite_document import folder_suite
from raftchaos.suites.report.plan_view import plan_view
from tests.support.cli import CliResult
from tests.support.service_maps import NOW_MS, map_of_links


@dataclass
class Cluster:
    """What `init` asks of a cluster. It remembers, plans and shows with the code of a peer, and refuses nothing."""

    links: list[ServiceLink | str] = field(default_factory=lambda: ["shop db"])
    service_map: ServiceMap | None = None
    """The result of a watch, if that is not the map of `links`."""
    seen: SeenServices = field(default_factory=dict)
    saved: dict[str, SavedSuite] = field(default_factory=dict)
    watched_seconds: int | None = None
    namespace: str | None = None

    def serve(self, monkeypatch: pytest.MonkeyPatch) -> None:
        """Let `init` call this cluster."""
        for command in (all_services, service):
            monkeypatch.setattr(command, "watch_system", self._watch)
        monkeypatch.setattr(service, "accepted_experiments", lambda plan, *_: list(plan_experiments(plan)))
        monkeypatch.setattr(all_services, "try_suite", lambda *_: DryRuns())
        monkeypatch.setattr(saved_suites, "read_namespace", lambda _peers: self.namespace)
        monkeypatch.setattr(saved_suites, "read_saved_documents", self._documents)
        monkeypatch.setattr(saved_suites, "read_saved_cells", self._cells)

    def _watch(self, _peers: str, seconds: int, _drafts: object) -> Watch:
        self.watched_seconds = seconds
        service_map = self.service_map or map_of_links(*self.links)
        self.seen = remember(self.seen, service_map, NOW_MS)
        return Watch(service_map, SeenSystem(self.seen), {}, NOW_MS)

    def _documents(self, _peers: str, _namespace: str | None) -> dict[str, Any]:
        return {name: suite_document(saved) for name, saved in self.saved.items()}

    def _cells(self, _peers: str, name: str) -> Sequence[PlannedCell]:
        return plan_view(self.saved[name].suite, self.seen, {}, NOW_MS).cells


@dataclass
class Project:
    """A folder with a suite."""

    folder: Path
    raftchaos: Callable[..., CliResult]
    cluster: Cluster

    @property
    def file(self) -> Path:
        """The file of the suite."""
        return self.folder / "suite.yaml"

    def init(self, options: str = "", code: int = 0) -> CliResult:
        """Run `init --all`, and check its exit code."""
        result = self.raftchaos("init", str(self.folder), "--all", *shlex.split(options))
        assert result.code == code, result.err
        return result

    def spec(self) -> dict[str, Any]:
        """Return the spec in the file."""
        spec: dict[str, Any] = yaml.safe_load(self.file.read_bytes())["spec"]
        return spec

    def edit(self, old: str, new: str) -> None:
        """Replace a text that the file has once."""
        text = self.file.read_text()
        assert text.count(old) == 1, text
        self.file.write_text(text.replace(old, new))

    def contents(self) -> dict[str, bytes]:
        """Return all files of the folder, by their paths within it."""
        files = sorted(file for file in self.folder.rglob("*") if file.is_file())
        return {file.relative_to(self.folder).as_posix(): file.read_bytes() for file in files}

    def suite(self) -> SavedSuite:
        """Return the suite that `suite save` would send."""
        contents = read_folder(self.folder)
        assert not contents.skipped
        texts = [(str(file), text) for file, text in contents.texts.items()]
        documents = load_user_files(texts, {}, environment=False, application=None)
        return parse_suite(json.loads(json.dumps(folder_suite(self.folder, documents))), "request")

    def save(self) -> None:
        """Save the suite, after the checks of a peer."""
        saved = self.suite()
        check_settings(saved.suite, "request")
        check_cells(saved.suite, suite_cells(saved.suite, self.cluster.seen, {}))
        self.cluster.saved[saved.name] = saved

    def cells(self) -> dict[str, SuiteCell]:
        """Return the cells of the suite, by their names."""
        return {cell.name: cell for cell in suite_cells(self.suite().suite, self.cluster.seen, {})}

    def planned_spec(self, name: str) -> dict[str, Any]:
        """Return the spec of a planned cell's experiment."""
        document = cell_document(self.cells()[name])
        assert document is not None
        spec: dict[str, Any] = document["spec"]
        return spec

    def untested(self) -> list[SystemPart]:
        """Return what a run would call untested now."""
        seen = remember(self.cluster.seen, self.cluster.service_map or map_of_links(*self.cluster.links), NOW_MS)
        others = [saved.suite for saved in self.cluster.saved.values()]
        return find_untested(self.suite().suite, SeenSystem(seen), NOW_MS, others)


@pytest.fixture
def project(tmp_path: Path, raftchaos: Callable[..., CliResult], monkeypatch: pytest.MonkeyPatch) -> Project:
    """Return the folder `chaos`, which does not exist yet, for a system in which shop calls db."""
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    cluster = Cluster()
    cluster.serve(monkeypatch)
    return Project(tmp_path / "chaos", raftchaos, cluster)
