"""The probe process cannot import anything once it is in its sandbox."""

import subprocess
import sys

_PRINT_MISSING_DECLARATIONS = """
import sys
from raftchaos.probes.__main__ import _preload_lazy_resources
from raftchaos.probes.catalog import PROBES
_preload_lazy_resources()
print([name for name in PROBES if f"raftchaos.probes.catalog.{name}" not in sys.modules])
"""


def test_a_declaration_is_loaded_even_if_no_prober_imports_it() -> None:
    assert subprocess.check_output([sys.executable, "-c", _PRINT_MISSING_DECLARATIONS], text=True).strip() == "[]"
