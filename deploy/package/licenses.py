"""Collects the licenses of all software in the package, in a folder NAME-VERSION for each. A missing one is an error.

Usage: licenses.py CONDA_ENVIRONMENTS SITE_PACKAGES TARGET
"""

import json
import re
import shutil
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from importlib.metadata import PathDistribution
from pathlib import Path
from typing import Final

_LICENSE_PATH: Final = re.compile(r"licen[cs]e|copying|notice", re.IGNORECASE)
_SUPPLEMENTS: Final = Path(__file__).with_name("licenses")
"""The folder with a file NAME for each component that is published without its license."""


@dataclass(frozen=True)
class Component:
    """A conda package or a wheel."""

    name: str
    version: str
    folder: Path
    """The folder of the component's metadata, which has its licenses."""

    def license_files(self) -> list[Path]:
        """Return the paths of the licenses, relative to `folder`."""
        files = [path.relative_to(self.folder) for path in self.folder.rglob("*") if path.is_file()]
        return [file for file in files if _LICENSE_PATH.search(str(file)) and file.parts[0] != "recipe"]


def conda_packages(environments: Path) -> Iterator[Component]:
    """Yield the packages of the conda environments in a folder. Their licenses are only in conda's cache."""
    for file in environments.glob("*/conda-meta/*.json"):
        record = json.loads(file.read_bytes())
        yield Component(record["name"], record["version"], Path(record["extracted_package_dir"], "info"))


def wheels(site_packages: Path) -> Iterator[Component]:
    """Yield the installed Python distributions."""
    for folder in site_packages.glob("*.dist-info"):
        distribution = PathDistribution(folder)
        yield Component(distribution.name, distribution.version, folder)


def copy_licenses(component: Component, target: Path) -> bool:
    """Copy the licenses of a component into its folder below `target`, and return whether it has any."""
    sources = {file: component.folder / file for file in component.license_files()}
    if (_SUPPLEMENTS / component.name).exists():
        sources[Path("LICENSE")] = _SUPPLEMENTS / component.name
    for file, source in sources.items():
        copy = target / f"{component.name}-{component.version}" / str(file).removeprefix("licenses/")
        copy.parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(source, copy)
    return bool(sources)


def main(conda_environments: Path, site_packages: Path, target: Path) -> None:
    """Copy all licenses, and exit with an error if a component has none."""
    components = [*conda_packages(conda_environments), *wheels(site_packages)]
    unlicensed = [component.name for component in components if not copy_licenses(component, target)]
    if unlicensed:
        sys.exit(f"found no license of {', '.join(unlicensed)}; add a file with that name to {_SUPPLEMENTS}")


if __name__ == "__main__":
    main(*map(Path, sys.argv[1:]))
