"""The parameters of the faults that act on hosts and pods.

Each module is named after one fault type, and defines that type's catalog entry as `FAULT`. Users see the docstring and
the field descriptions of its parameter class in the JSON schema.
"""

from pkgutil import iter_modules
from typing import Final

HOST_FAULTS: Final = tuple(module.name for module in iter_modules(__path__))
"""The types of all faults in this package."""
