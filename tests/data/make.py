#!/usr/bin/env python3
"""Write all data of this release that later releases must be able to open.

Run as root, `python tests/data/make.py` writes the following, and replaces it only as long as the changelog marks the
version as unreleased. The modules in `writers` describe the files.

    VERSION/                   the data directories and the backup of a peer that has run tasks
    VERSION/with-suites/       the same of a peer with suites, suite runs, schedules and a secret
    VERSION/with-plan/         the same of a peer that has run a planned suite with a check
    VERSION/project/           the files of `init --all`, and a file of accepted findings
    logs/VERSION.msgpack.xz    logs from the unit tests, with this release's snapshots of them
"""

import lzma
import shutil
import sys
import tempfile
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parents[2]))

from raftchaos._version import VERSION
from tests.data.writers.logs import write_logs
from tests.data.writers.peer_files import write_peer_files
from tests.data.writers.planned_suite import write_planned_suite
from tests.data.writers.project_files import write_project_files
from tests.data.writers.suites import create_suites
from tests.data.writers.tasks import create_tasks
from tests.support.earlier_directories import DATA
from tests.support.paths import REPOSITORY_ROOT


def check_publishable(folder: Path) -> None:
    """Exit if a file below a folder holds a private key, or a path of this machine.

    The address book and the undo journal have to name the peer's temporary data directory, which reveals nothing.
    """
    forbidden_texts = ("PRIVATE KEY", f"{REPOSITORY_ROOT}/", f"{sys.prefix}/", "/pytest-of-")
    for file in filter(Path.is_file, folder.rglob("*")):
        content = lzma.decompress(file.read_bytes()) if file.suffix == ".xz" else file.read_bytes()
        for text in forbidden_texts:
            if text.encode() in content:
                sys.exit(f"Found {text!r} in {file.relative_to(folder)}, which must not be committed.")


def main() -> None:
    """Write the data of this release. The data of a published release must never change."""
    target = DATA / VERSION
    if target.exists() and f"## {VERSION} (unreleased)" not in (REPOSITORY_ROOT / "CHANGELOG.md").read_text():
        sys.exit(
            f"{VERSION} has been released, so its data must stay. Add a migration to "
            "raftchaos/common/records/migrations.py."
        )
    with tempfile.TemporaryDirectory() as root:
        new_data = Path(root) / VERSION
        new_logs = Path(root) / f"{VERSION}.msgpack.xz"
        write_peer_files(new_data, create_tasks)
        # The recording and the readings name the host's mount points, which include those of any running test.
        check_publishable(Path(root))
        write_peer_files(new_data / "with-suites", create_suites, omitted_files=("recording", "readings"))
        write_planned_suite(new_data / "with-plan")
        write_project_files(new_data / "project")
        write_logs(new_logs)
        check_publishable(Path(root))
        if target.exists():
            shutil.rmtree(target)
        shutil.move(new_data, target)
        shutil.move(new_logs, DATA / "logs" / new_logs.name)


if __name__ == "__main__":
    main()
