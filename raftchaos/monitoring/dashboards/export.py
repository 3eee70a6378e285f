"""Export of the bundled Grafana dashboards, provisioning files and Prometheus rules to a folder."""

import json
import re
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Final

from raftchaos.common.errors import UsageError
from raftchaos.common.system import files
from raftchaos.common.system.generated_files import GeneratedFiles, text_digest

BUNDLE_DIRECTORY: Final = Path(__file__).parent
FOLDERS: Final = ("dashboards", "provisioning", "prometheus")
_RELEASED_DIGESTS_FILE: Final = BUNDLE_DIRECTORY / "digests-0.4.0.json"
"""The digests of the files that 0.4.0 has bundled. Its exports have no manifest that tells which are unchanged."""
FILE_SUFFIXES: Final = frozenset({".json", ".yaml", ".yml"})
_SAFE_URL: Final = re.compile(r"https?://[A-Za-z0-9._~:/?#@!$&()*+,;=%\[\]-]+")
"""A URL that needs no escaping in a JSON string or in an unquoted YAML scalar."""
DEFAULT_RUNBOOKS_URL: Final = "https://raftchaos.example/docs/guides/runbooks.md"
"""The URL of the page in the bundled runbook links: a placeholder in a reserved domain, for `export` to replace."""
_RELEASED_RUNBOOKS_URL: Final = "https://raftchaos.example/docs/guides/runbooks"
"""The placeholder of 0.4.0, which had a folder with a page for each alert."""
_ALERTS_FILE: Final = Path("prometheus/rules/raftchaos-alerts.yml")
_RUNBOOK_LINK: Final = re.compile(
    r"runbook_url: (?:(?P<page>\S+)#raftchaosnoleader|(?P<folder>\S+)/no-leader\.md)$", re.MULTILINE
)
"""The link of one alert: to a section, or in 0.4.0 to a page of a folder."""
_BUNDLED_DASHBOARDS_PATH: Final = '"/etc/raftchaos/monitoring/dashboards"'
"""The folder that the bundled provisioning names, for `export` to replace."""
READABLE_FILE: Final = files.Permissions(0o644)
"""The permissions of all exported files but the token. Prometheus and Grafana run as users of their own."""
_READABLE_FOLDER: Final = files.Permissions(0o755)


def exported_files(folder: Path) -> GeneratedFiles:
    """Return the writer for an export to a folder. Every user can read its files."""
    return GeneratedFiles(folder, READABLE_FILE)


def export(generated: GeneratedFiles, runbooks: str = DEFAULT_RUNBOOKS_URL) -> list[Path]:
    """Write the bundled files that the user has not edited, and return the paths of all.

    Grafana's provisioning names the dashboards by their absolute path.

    Args:
        runbooks: The URL at which `docs/guides/runbooks.md` can be read. Alerts and dashboards link to it.

    Raises:
        UsageError: The URL is invalid, or the folder cannot be written.
    """
    if not _SAFE_URL.fullmatch(runbooks):
        raise UsageError(f"invalid runbooks URL {runbooks[:100]!r}: expected one that begins with https:// or http://")
    folder = generated.folder
    dashboards_path = json.dumps(str(folder.absolute() / "dashboards"), ensure_ascii=False)  # Also valid in YAML.
    replacements = {DEFAULT_RUNBOOKS_URL: runbooks, _BUNDLED_DASHBOARDS_PATH: dashboards_path}
    runbooks_folder = runbooks.rstrip("/").removesuffix(".md")
    released_replacements = {_RELEASED_RUNBOOKS_URL: runbooks_folder, _BUNDLED_DASHBOARDS_PATH: dashboards_path}
    paths = []
    try:
        for file in bundled_files():
            name = file.relative_to(BUNDLE_DIRECTORY)
            target = folder / name
            _create_readable_folder(target.parent)
            text = file.read_text()
            for placeholder, value in replacements.items():
                text = text.replace(placeholder, value)
            generated.write(target, text, known_digests=_digest_if_released(target, name, released_replacements))
            paths.append(target)
    except OSError as error:
        raise UsageError(
            f"{folder} cannot be written: {error.strerror}", hint="choose a folder that you can write to"
        ) from error
    return paths


def exported_runbooks(folder: Path) -> str | None:
    """Return the URL to which the alerts of an earlier export link, or None if that has had no such URL."""
    try:
        text = (folder / _ALERTS_FILE).read_text(encoding="utf-8", errors="replace")
    except OSError:
        return None
    link = _RUNBOOK_LINK.search(text)
    if link is None:
        return None
    url = link["page"] or f"{link['folder']}.md"
    return None if url == DEFAULT_RUNBOOKS_URL else url


def _digest_if_released(file: Path, name: Path, replacements: Mapping[str, str]) -> list[str]:
    """Return the digest of a file if it is as 0.4.0 has exported it with the same options, or else nothing."""
    if not file.exists():
        return []
    text = file.read_text(encoding="utf-8", errors="replace")
    bundled_text = text
    for placeholder, value in replacements.items():
        bundled_text = bundled_text.replace(value, placeholder)
    released_digest = json.loads(_RELEASED_DIGESTS_FILE.read_bytes()).get(name.as_posix())
    return [text_digest(text)] if text_digest(bundled_text) == released_digest else []


def _create_readable_folder(folder: Path) -> None:
    """Create a folder and its missing parents, which every user can enter whatever the umask is."""
    if not folder.is_dir():
        _create_readable_folder(folder.parent)
        folder.mkdir()
        _READABLE_FOLDER.apply(folder)


def bundled_files() -> Iterator[Path]:
    """Yield the files that ship with the package, sorted within each folder."""
    for name in FOLDERS:
        yield from sorted(file for file in (BUNDLE_DIRECTORY / name).rglob("*") if file.suffix in FILE_SUFFIXES)
