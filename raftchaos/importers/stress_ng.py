"""Translation of stress-ng's command-line options into faults.

Chaos Mesh stores these options in the field `stressngStressors`.
"""

from __future__ import annotations

from typing import Any, Final

from raftchaos.importers.builder import TranslatedFault
from raftchaos.importers.units import parse_number, parse_size

_LONG_NAMES: Final = {"-c": "--cpu", "-m": "--vm", "-t": "--timeout", "-d": "--hdd", "-l": "--cpu-load"}
_HARMLESS_FLAGS: Final = ("--metrics", "--metrics-brief", "--verify", "-v", "--verbose", "-q", "--quiet", "--vm-keep")
"""Options that take no value and do not change the load."""
_TRANSLATED_OPTIONS: Final = ("--cpu", "--cpu-load", "--vm", "--vm-bytes", "--hdd", "--timeout")
"""Options that are not reported as untranslated.

`--timeout` is among them because the duration of the experiment's step takes its place.
"""
_DEFAULT_VM_BYTES: Final = "256M"


def translate_stressors(arguments: str) -> tuple[list[TranslatedFault], list[str]]:
    """Return the faults that the arguments of stress-ng describe, and the arguments that have no equivalent."""
    options, operands = _parse_arguments(arguments)
    faults: list[TranslatedFault] = []
    if "--cpu" in options:
        faults.append(("cpu_load", _cpu_parameters(options)))
    if "--vm" in options:
        faults.append(("memory_pressure", _memory_parameters(options)))
    if "--hdd" in options:
        faults.append(("disk_io_load", {"path": "/tmp", "workers": parse_number(options["--hdd"]) or 1}))
    other_options = [f"{name} {value}".strip() for name, value in options.items() if name not in _TRANSLATED_OPTIONS]
    return faults, [*other_options, *operands]


def _parse_arguments(arguments: str) -> tuple[dict[str, str], list[str]]:
    """Return the values of the options by their long names, and the words that belong to no option."""
    options: dict[str, str] = {}
    operands: list[str] = []
    words = iter(arguments.split())
    for word in words:
        if word in _HARMLESS_FLAGS:
            continue
        if word.startswith("--") and "=" in word:
            name, _, value = word.partition("=")
            options[name] = value
        elif word.startswith("-") and word != "-":
            options[_LONG_NAMES.get(word, word)] = next(words, "")
        else:
            operands.append(word)
    return options, operands


def _cpu_parameters(options: dict[str, str]) -> dict[str, Any]:
    percent = parse_number(options.get("--cpu-load")) or 100
    workers = parse_number(options["--cpu"])
    if not workers:  # `--cpu 0` starts a worker for each CPU, which is also the default of cpu_load.
        return {"percent": percent}
    return {"workers": workers, "percent": percent}


def _memory_parameters(options: dict[str, str]) -> dict[str, Any]:
    """Return the parameters of the memory_pressure fault.

    In stress-ng, `--vm-bytes` is the total for all workers, so the number of workers does not matter.
    """
    amount = options.get("--vm-bytes", _DEFAULT_VM_BYTES)
    if amount.endswith("%"):
        return {"percent": parse_number(amount.removesuffix("%"))}
    return {"bytes": parse_size(amount, binary=True) or 0}
