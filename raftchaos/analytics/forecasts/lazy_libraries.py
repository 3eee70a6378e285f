"""Imports parts of statsmodels without the libraries that only its other parts use.

statsmodels imports `scipy.stats`, `scipy.signal` and its formula parsers at the top of its modules, which takes longer
than most analyses. Python can defer such imports until their first use (PEP 810).
"""

import contextlib
import sys
import threading
from collections.abc import Iterator
from typing import Final

_DEFERRED_PACKAGES: Final = ("scipy", "statsmodels.formula")
"""Importing these has no side effect on which statsmodels relies."""
_SETTINGS_LOCK: Final = threading.RLock()
"""The settings of lazy imports belong to the whole process."""


@contextlib.contextmanager
def lazy_libraries() -> Iterator[None]:
    """Let the modules of statsmodels that the block imports load their large dependencies on first use."""
    with _SETTINGS_LOCK:
        mode = sys.get_lazy_imports()
        previous_filter = sys.get_lazy_imports_filter()
        sys.set_lazy_imports_filter(_is_deferred)
        sys.set_lazy_imports("all")
        try:
            yield
        finally:
            sys.set_lazy_imports(mode)
            sys.set_lazy_imports_filter(previous_filter)


def _is_deferred(importer: str | None, imported: str, _names: tuple[str, ...] | None) -> bool:
    return importer is not None and importer.startswith("statsmodels.") and imported.startswith(_DEFERRED_PACKAGES)
