"""Programs of other releases of Debian, unpacked from the archive that this machine uses."""

import subprocess
from pathlib import Path

_KEYRING = "/usr/share/keyrings/debian-archive-keyring.gpg"
_TIMEOUT_SECONDS = 300


def unpack_programs(suite: str, package: str, folder: Path) -> Path:
    """Unpack a suite's package with all of its libraries into an empty folder.

    Returns:
        A folder with a script that runs each program with those libraries, under the program's name.
    """
    archive = _run("apt-get", "indextargets", "--format", "$(REPO_URI)", "Origin: Debian", "Label: Debian").split()[0]
    (folder / "sources.list").write_text(f"deb [signed-by={_KEYRING}] {archive} {suite} main\n")
    for name in ("lists", "archives"):
        (folder / name / "partial").mkdir(parents=True)
    settings = {
        "Dir::Etc::SourceList": folder / "sources.list",
        "Dir::Etc::SourceParts": "-",
        "Dir::State::Lists": folder / "lists",
        "Dir::State::status": "/dev/null",
        "Dir::Cache": folder,
        "APT::Sandbox::User": "root",
        "APT::Install-Recommends": "false",
        "Acquire::Languages": "none",
    }
    apt_get = ["apt-get", "-qq", *(f"--option={name}={value}" for name, value in settings.items())]
    _run(*apt_get, "update")
    addresses = _run(*apt_get, "install", "--print-uris", package).splitlines()
    packages = [line.split()[1].partition("_")[0] for line in addresses]
    _run(*apt_get, "download", *packages, cwd=folder / "archives")
    root = folder / "root"
    for archive_file in (folder / "archives").glob("*.deb"):
        _run("dpkg", "--extract", archive_file, root)
    library_folders = [*root.glob("lib/*-linux-gnu"), *root.glob("usr/lib/*-linux-gnu")]
    loader = next(path for libraries in library_folders for path in libraries.glob("ld-linux*.so.*"))
    library_path = ":".join(map(str, library_folders))
    scripts = folder / "bin"
    scripts.mkdir()
    for program in (*root.glob("usr/bin/*"), *root.glob("usr/sbin/*")):
        script = scripts / program.name
        script.write_text(f'#!/bin/sh\nexec {loader} --library-path {library_path} {program} "$@"\n')
        script.chmod(0o755)
    return scripts


def _run(*command: str | Path, cwd: Path | None = None) -> str:
    completed = subprocess.run(
        command, cwd=cwd, stdout=subprocess.PIPE, text=True, check=True, timeout=_TIMEOUT_SECONDS
    )
    return completed.stdout
