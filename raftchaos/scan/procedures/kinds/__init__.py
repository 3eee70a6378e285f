"""The procedures of the trials that send requests. Each kind of trial is a subclass of `Procedure` in this package."""

import importlib
import inspect
import pkgutil

from raftchaos.scan.model.procedures import ProcedureName
from raftchaos.scan.procedures.procedure import Procedure
from raftchaos.scan.procedures.service import ScannedService


def create_procedures(service: ScannedService) -> dict[ProcedureName, Procedure]:
    """Return an instance of each procedure in the modules of this package, by its name."""
    procedures = {}
    for module_info in pkgutil.iter_modules(__path__):
        module = importlib.import_module(f"{__name__}.{module_info.name}")
        for _, member in inspect.getmembers(module, inspect.isclass):
            is_defined_here = member.__module__ == module.__name__
            if is_defined_here and issubclass(member, Procedure) and "name" in vars(member):
                procedures[member.name] = member(service)
    return procedures
