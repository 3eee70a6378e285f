#!/bin/bash
# Under libfaketime 0.9.10, with the clock ahead and FAKETIME_DONT_FAKE_MONOTONIC=1, `time.sleep` of Python 3.11 raises
# "OSError: [Errno 22] Invalid argument". Without that variable, the same sleep works. So a test of clock skew that leaves
# the monotonic clock alone, as a real skew does, sees a Python program fail for a reason that no real clock would give.
#
# Needs: Debian 12 with its python3 (3.11.2), after `apt-get update`. A few seconds.
set -eu
work=$(mktemp -d); trap 'rm -rf "$work"' EXIT
chmod 777 "$work"; cd "$work"
apt-get download -qq libfaketime=0.9.10-2.1
dpkg-deb --extract libfaketime_*.deb files
library=$(find "$work/files" -name libfaketime.so.1)
cat > try.py <<'P'
import errno, sys, time

assert sys.version_info[:2] == (3, 11), sys.version
try:
    time.sleep(0.1)
    print("slept")
except OSError as error:
    print(errno.errorcode[error.errno])
P
found=$(for is_monotonic_real in 0 1; do
  result=$(LD_PRELOAD=$library FAKETIME=+10y FAKETIME_DONT_FAKE_MONOTONIC=$is_monotonic_real /usr/bin/python3 try.py)
  echo "FAKETIME_DONT_FAKE_MONOTONIC=$is_monotonic_real: $result"
done); echo "$found"
[ "$found" = "FAKETIME_DONT_FAKE_MONOTONIC=0: slept
FAKETIME_DONT_FAKE_MONOTONIC=1: EINVAL" ]
