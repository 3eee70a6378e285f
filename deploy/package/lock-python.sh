#!/usr/bin/env bash
# Usage: lock-python.sh
# Pins the newest builds of CPython and its libraries on conda-forge, in one lock file for each architecture.
set -euo pipefail
cd "$(dirname "$0")"

minor=3.13
# Python's other dependencies serve only modules that payload.sh leaves out, or come from the host.
shipped='bzip2|libexpat|libffi|liblzma|libmpdec|libsqlite|libzlib|openssl|pip|python'

for target in x86_64:linux-64 aarch64:linux-aarch64; do
  pins=$(CONDA_OVERRIDE_GLIBC=2.28 micromamba create --dry-run --json --yes --prefix "$PWD/unused" \
    --platform "${target#*:}" --override-channels --channel conda-forge "python=$minor" pip |
    "${PYTHON:-python3}" -c '
import json, sys
for package in json.load(sys.stdin)["actions"]["LINK"]:
    print("{name}={version}={build}".format_map(package))' | grep -E "^($shipped)=" | LC_ALL=C sort)
  echo "$pins" > "python-${target%:*}.lock"
done
