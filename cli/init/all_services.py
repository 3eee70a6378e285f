"""`raftchaos init --all`: write the suite of all running services."""

from pathlib import Path

from raftchaos.cli.init.watch import watch_seconds, watch_system
from raftchaos.cli.remembered_options import Options
from raftchaos.cli.views.output import escape, show
from raftchaos.common.errors import Conflict, UsageError
from raftchaos.common.schema.yaml_writer import as_yaml
from raftchaos.suites.planning.comparison import current_links, current_services, find_omission
from raftchaos.suites.planning.suite_document import SUITE_FILE_NAME, folder_suite


def init_all(folder: Path, typed: Options, *, peers: str, output: str, force: bool) -> None:
    """Discover all services, and write a suite that lists them with their links."""
    file = folder / SUITE_FILE_NAME
    if unsupported := sorted(typed.keys() - {"seconds"}):
        raise UsageError(f"--{unsupported[0]} does not apply to --all", hint=f"set it in {file}")
    if file.exists():
        raise Conflict(f"{file} exists already")
    _, system, _, now_ms = watch_system(peers, watch_seconds(typed), [])
    services = {
        service.name: {"dependencies": [link.dependency for link in current_links(service, system, now_ms)]}
        for service in current_services(system, now_ms)
        if find_omission(service, system, now_ms) is None
    }
    folder.mkdir(parents=True, exist_ok=True)
    file.write_text(as_yaml([{**folder_suite(folder, []), "spec": {"services": services}}]), encoding="utf-8")
    show(output, {"files": [str(file)]}, escape(f"Wrote {file}."))
