"""Adds a probe type to the catalog for the duration of a test."""

import sys
from types import SimpleNamespace

import pytest

from raftchaos.probes import catalog
from raftchaos.probes.catalog.base import ProbeType


def register_probe(monkeypatch: pytest.MonkeyPatch, declaration: ProbeType) -> None:
    """Act as if the catalog had a module with this declaration. Documents still cannot name the type."""
    monkeypatch.setitem(sys.modules, f"{catalog.__name__}.{declaration.type}", SimpleNamespace(PROBE=declaration))
    monkeypatch.setattr(catalog, "PROBES", (*catalog.PROBES, declaration.type))
    catalog.probe_type.cache_clear()
