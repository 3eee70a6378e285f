"""Scan real applications with only the checks that send a request twice, or that delay or abort its transactions.

The exit code is 0 if every scan reported its application's known weaknesses and replayed each finding, and if the fixed
release of dj-stripe got no finding. It is 2 otherwise.
"""

from __future__ import annotations

import sys

from tests.applications.application import REPETITION_CHECKS
from tests.applications.catalog import REPETITION_APPLICATIONS
from tests.applications.scan import Suite, main

SUITE = Suite(
    module="repetition_scans",
    description=__doc__,
    applications=REPETITION_APPLICATIONS,
    report_folder="build/applications/repetitions",
    checks=REPETITION_CHECKS,
)

if __name__ == "__main__":
    sys.exit(main(SUITE))
