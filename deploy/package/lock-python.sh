#!/usr/bin/env bash
# Usage: lock-python.sh
# Pins the newest builds of CPython and its libraries on conda-forge, in one lock file for each architecture.
set -euo pipefail
cd "$(dirname "$0")"

minor=3.15
# Python's other dependencies serve only modules that payload.sh leaves out, or come from the host.
shipped='bzip2|libexpat|libffi|liblzma|libmpdec|libzlib|openssl|pip|python|zstd'
# The builds of SQLite with a lower number link ICU, which has 40 MB and needs a newer libstdc++ than a host may have.
# SQLite is resolved on its own, because Python asks for the very newest, which may have no such build yet. Its ABI is stable.
sqlite='libsqlite[build_number=">=100"]'

# Usage: resolve PLATFORM SPEC...
resolve() {
  CONDA_OVERRIDE_GLIBC=2.28 micromamba create --dry-run --json --yes --prefix "$PWD/unused" \
    --override-channels --channel conda-forge --platform "$@" |
    "${PYTHON:-python3}" -c '
import json, sys
for package in json.load(sys.stdin)["actions"]["LINK"]:
    print("{name}={version}={build}".format_map(package))'
}

for target in x86_64:linux-64 aarch64:linux-aarch64; do
  python_pins=$(resolve "${target#*:}" "python=$minor" pip | grep -E "^($shipped)=")
  sqlite_pin=$(resolve "${target#*:}" "$sqlite" | grep ^libsqlite=)
  printf '%s\n' "$python_pins" "$sqlite_pin" | LC_ALL=C sort > "python-${target%:*}.lock"
done
