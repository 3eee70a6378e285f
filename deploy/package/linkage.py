"""Checks that the compiled files of a tree need only the libraries and symbols that every supported host has.

Usage: linkage.py FOLDER GLIBC_VERSION. The loader of the build machine cannot tell, because it has more of both.
"""

import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Final

_HOST_LIBRARY: Final = re.compile(r"(lib(c|m|dl|rt|util|pthread|gcc_s|stdc\+\+)|ld-linux-[\w-]+)\.so\.\d")
"""The libraries of glibc and GCC. The dependencies of both packages name them."""
_GCC_SYMBOL_VERSIONS: Final = {"GLIBCXX": "3.4.24", "CXXABI": "1.3.11", "GCC": "7.0.0"}
"""The newest symbols of GCC's libraries that the standard manylinux_2_28 allows."""
_ELF_MAGIC: Final = b"\x7fELF"


def find_problems(folder: Path, glibc_version: str) -> Iterator[str]:
    """Yield a sentence for each library or version of symbols that a file needs, and that a host may lack."""
    newest_versions = {**_GCC_SYMBOL_VERSIONS, "GLIBC": glibc_version}
    binaries = sorted(filter(_is_binary, folder.rglob("*")))
    bundled_names = {binary.name for binary in binaries}
    for binary in binaries:
        readelf = ["readelf", "--wide", "--dynamic", "--version-info", str(binary)]
        headers = subprocess.check_output(readelf, text=True)
        for library in re.findall(r"\(NEEDED\).*\[(.+)\]", headers):
            if library not in bundled_names and not _HOST_LIBRARY.fullmatch(library):
                yield f"{binary} needs {library}, which is not in the package"
        for family, version in re.findall(r"Name: ([A-Z]+)_([\d.]+) +Flags", headers):
            if family in newest_versions and _numbers(version) > _numbers(newest_versions[family]):
                yield f"{binary} needs {family} {version}, but a host may have only {newest_versions[family]}"


def _is_binary(path: Path) -> bool:
    if path.is_symlink() or not path.is_file():
        return False
    with path.open("rb") as file:
        return file.read(len(_ELF_MAGIC)) == _ELF_MAGIC


def _numbers(version: str) -> list[int]:
    return [int(number) for number in version.split(".")]


if __name__ == "__main__":
    sys.exit("\n".join(find_problems(Path(sys.argv[1]), sys.argv[2])) or None)
