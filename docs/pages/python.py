"""Generate docs/reference/python.md from the public names of the Python API, and their docstrings."""

import importlib
import inspect
from typing import Final

from docs.pages.docstrings import docstring_summary

_HEAD: Final = """# The Python API

This page is generated (`make pages`); do not edit it.

These are the public names. [The guide](../guides/extend.md) has examples, and a command such as
`python -m pydoc raftchaos.Client` shows all methods and arguments of a class."""

_MODULES: Final = ("raftchaos", "raftchaos.testing.chaos", "raftchaos.scan")

_MEMBERS: Final = {
    "AdvancedAnalyticsEngine": (
        "get_anomalies",
        "analyze_trend",
        "decompose",
        "generate_insights",
        "calculate_health_score",
    ),
    "ChaosAnalytics": ("record_event",),
    "Client": ("add_proxy", "remove_proxy"),
    "DistributedCoordinator": ("client", "register_node", "create_task"),
    "OrchestratedScenario": ("add_step",),
    "CapturedCommand": ("proxy", "proxies", "wait", "restart"),
    "Chaos": ("proxy", "fault", "exec"),
    "Fault": ("affected",),
    "Scan": ("run", "report"),
}
"""The methods and properties that the page lists for a class."""

_SUMMARIES: Final = {
    "__version__": "The version of raftchaos.",
    "Judgment": "The type that a check's `judge` returns: a `Weakness`, a reason, or None if the trial has passed.",
    "Plan": "The type that a check's `plan` returns: its trials, or the reason why there are none.",
    "Proxy": "A proxy with an `address`, a `host` and a `port`, and a method for each proxy [fault](faults.md).",
}
"""Descriptions of the names that have no docstring of their own, or whose attributes users need."""


def python_page() -> str:
    """Return the text of the page."""
    lines = [_HEAD]
    for module_name in _MODULES:
        module = importlib.import_module(module_name)
        lines += ["", f"## {module_name}", "", "| name | meaning |", "|---|---|"]
        for name in module.__all__:
            value = getattr(module, name)
            lines.append(f"| `{name}` | {_SUMMARIES.get(name) or docstring_summary(value)} |")
            for member_name in _MEMBERS.get(name, ()):
                member = getattr(value, member_name)
                lines.append(f"| `{name}.{member_name}{_parameters(member)}` | {docstring_summary(member)} |")
    return "\n".join(lines) + "\n"


def _parameters(member: object) -> str:
    """Return the parameters of a method without `self` and their types, or an empty string for a property."""
    if not callable(member):
        return ""
    _, *parameters = inspect.signature(member).parameters.values()
    untyped = []
    for parameter in parameters:
        default = ... if inspect.isfunction(parameter.default) else parameter.default  # A function prints its address.
        untyped.append(parameter.replace(annotation=inspect.Parameter.empty, default=default))
    return str(inspect.Signature(untyped)).replace("=Ellipsis", "=...")
