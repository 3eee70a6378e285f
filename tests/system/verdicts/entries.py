"""The verdict table in `table/*.yaml`: services with known behavior, and the verdicts that are correct for them.

To add an entry, write down the expected behavior first, and then compare it with a real run. `pytest
tests/system/verdicts --measure -k WORD` checks that customers see what the entry says. Without `--measure`, it checks
the verdict. An entry has these fields:

| field | meaning |
|---|---|
| name | a description of what happens |
| servers | the servers to run: redis (port 6379), postgresql (5432), payments (8000, speaks HTTP) |
| run | further programs, as shell commands; `shop` is `shop.py` |
| nginx | lines for the `http` block of nginx |
| proxies | further ports to proxy, by name; a proxy listens 10000 ports higher on node-1, and 20000 on node-2 |
| nodes | the number of peers; default 1 |
| customers | the page of port 8080 that customers request four times a second; default `/`; null for none |
| wrong | the share of bad responses, from the first to the last bad one; 0 if there are none |
| outage | the longest time in seconds without a good response, if the faults are not ended early |
| experiment | the `spec` of a user's experiment |
| meanwhile | a shell command that runs three seconds after a fault becomes active |
| restarts | a peer that is restarted at that time |
| when | `pending` or `recovering`: both happen three seconds after the task reaches that status instead |
| right | the correct verdicts; `refused` if the experiment should not even begin |
| tells | regular expressions that the last line of output must match |
"""

import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec
import yaml

TABLE = Path(__file__).with_name("table")


class Entry(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A service, an experiment and the expected results."""

    name: str
    experiment: dict[str, Any]
    right: frozenset[str]
    wrong: float
    outage: float = 0.0
    servers: tuple[str, ...] = ()
    run: tuple[str, ...] = ()
    nginx: str = ""
    proxies: dict[str, int] = {}
    nodes: int = 1
    customers: str | None = "/"
    meanwhile: str = ""
    restarts: str = ""
    when: str = "active"
    tells: tuple[str, ...] = ()

    def measured(self, wrong: float, outage: float) -> bool:
        """Return whether customers saw what the entry says, within the tolerance that a busy machine needs."""
        if not self.wrong:
            return not wrong
        share = (self.outage and self.outage < 3) or abs(wrong - self.wrong) < 0.2
        return bool(share) and abs(outage - self.outage) < max(3.0, self.outage / 4)

    def omissions(self, line: str) -> list[str]:
        """Return what the last line of a run omits. It must say what was tried, and give the result in numbers."""
        missing = [pattern for pattern in self.tells if not re.search(pattern, line)]
        if line.startswith(("verdict passed", "verdict failed")):
            if not any(word in line for step in self.experiment["steps"] for word in _step_keywords(step)):
                missing.append("what was tried")
            if not re.search(r"(\d+|none) (of|s)\b|\d+ %", line):
                missing.append("how long, or how many answers")
        return missing


def _step_keywords(step: dict[str, Any]) -> Iterator[str]:
    """Yield the words that each identify this step."""
    yield from (step["name"], step["scenario"], step.get("parameters", {}).get("proxy", step["name"]))


def entries() -> dict[str, Entry]:
    """Return all entries by name, in the order of the table."""
    all_entries = [
        msgspec.convert(fields, Entry)
        for file in sorted(TABLE.glob("*.yaml"))
        for fields in yaml.safe_load(file.read_text())
    ]
    by_name = {entry.name: entry for entry in all_entries}
    assert len(by_name) == len(all_entries), "two entries have the same name"
    return by_name
