#!/bin/bash
# With uvloop 0.23.0, a signal that had a handler from `loop.add_signal_handler` is ignored once the loop has closed. asyncio
# restores the default action. So a service that cleans up after its loop, or executes itself again to reload, loses the SIGTERM
# of its service manager, and is killed only after the grace period.
#
# Output seen: "asyncio: exit code 143" and "uvloop: exit code 0".
# Needs: python3 with venv. A few seconds.
set -eu
work=$(mktemp -d); trap 'rm -rf "$work"' EXIT
python3 -m venv "$work/venv"; "$work/venv/bin/pip" install -q uvloop==0.23.0
cat > "$work/service.py" <<'P'
import asyncio
import importlib
import signal
import sys


async def serve():
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, print, "the handler ran")


importlib.import_module(sys.argv[1]).run(serve())
signal.raise_signal(signal.SIGTERM)
P
found=$(for library in asyncio uvloop; do
  exit_code=0
  "$work/venv/bin/python" "$work/service.py" "$library" || exit_code=$?
  echo "$library: exit code $exit_code"
done 2>/dev/null)
echo "$found"
[ "$found" = "asyncio: exit code 143
uvloop: exit code 0" ]
