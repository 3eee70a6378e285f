"""docs/probes.md: the steady state, and each type of probe."""

from __future__ import annotations

from typing import Any, Final

import yaml

from raftchaos.model.catalog_text import render_field_table
from raftchaos.model.probes import PROBES, probe_type
from raftchaos.model.probes.base import WebParameters
from raftchaos.model.schema.base import SpecModel, document_fields, document_keys, find_nested_model
from raftchaos.model.spec.steady_state import Probe
from raftchaos.model.templates import template

_AS_IS: Final[dict[str, Any]] = {"sort_keys": False, "width": 1000, "allow_unicode": True}

HEAD: Final = """# The steady state

This page is generated (`make pages`); do not edit it.

`spec.steadyState` is a list of probes, which say when a service is healthy:

```yaml
{example}```

A verdict covers the time that was observed. An experiment has three parts, and in each the service *survived*,
*broke*, or the data is not conclusive:

- **Before** the first fault every probe needs at least five good answers in a row, for seven seconds. Otherwise no
  fault is injected, and the task is *inconclusive*.
- **A step** breaks the service if it had no good answer for longer than `hiccupSeconds`, or was bad for a larger share
  of the time than `expect.errorShareBelow` allows; one burst of up to `hiccupSeconds` is not counted. The task then
  ends, and all faults are reverted. `failureThreshold` only says after how many bad answers in a row a step may end
  early. The service survived the step if it was seen to be healthy for at least half of it (not counting the
  errors that it is allowed), so a step must not be shorter than `intervalSeconds`.
  In the mode `sequential` the step of each node is judged by itself.
- A request counts for the step in which it was sent, also if it fails up to 35 seconds later. A step with a `pulse`
  also breaks a service that breaks between the pulses. After a one-shot fault, such as a kill, every outage longer
  than `hiccupSeconds` breaks the service, until it has been healthy for ten seconds.
- **Afterwards** the service has `recoverWithinSeconds` (default 60) to recover. It has recovered when the first good
  answer arrives after the last sign of trouble; with a `pulse` the time counts from the last one. The same holds
  between two steps: if the service is seen to be ill then, the next one waits until it has recovered.
- **A near miss is inconclusive:** one more wrong answer would have been too many, answers are missing beside wrong
  ones, an outage after a one-shot fault may have been too long, or errors continued after a step that ended before
  its target was back. A shorter `intervalSeconds` or a longer step decides it.

The task has *failed* if one part broke the service, and *passed* if the service survived all of them. Otherwise it is
*inconclusive*, and the verdict says what was missing, for example a step that did not run or a fault that touched
nothing.

Probes do not follow redirects, open a connection for each request, and read the first MiB of a body or file. They
cannot reach link-local addresses, where clouds serve credentials, unless the peer runs with `--probe-link-local`.
Headers, bodies and logins are hidden in answers, but stored in the cluster's log: use a token that can only read
([security](security.md)).

## Fields of a probe
"""


def probes_page() -> str:
    """The text of the page."""
    spec = template("steady-state").partition("  steadyState:\n")
    shown = f"spec:\n{spec[1]}{spec[2].partition('  steps:')[0]}".replace("docs/probes.md lists the types", "see below")
    lines = [HEAD.format(example=shown), *render_field_table(document_fields(Probe))]
    for name in PROBES:
        probe = probe_type(name)
        example = yaml.safe_dump({"name": "example", "type": name, **probe.example}, default_flow_style=True, **_AS_IS)
        lines += [
            "",
            f"## {name}",
            "",
            f"{probe.summary[:1].upper()}{probe.summary[1:]}.",
            "",
            f"    - {example}".rstrip(),
        ]
        if probe.found_description:
            lines += ["", f"Conditions of steps know as `found`: {probe.found_description}."]
        for part, kind in (("parameters", probe.parameters), ("expect", probe.expect)):
            lines += _fields(f"`{part}`", kind, shared=part == "parameters" and name != "http")
    return "\n".join(lines) + "\n"


def _fields(what: str, part: type[SpecModel], *, shared: bool = False) -> list[str]:
    """A table of the fields of a mapping, and of those within. Those of a request are `shared` by several types."""
    lines = ["", f"{what}: {' '.join((part.__doc__ or '').split())}"]
    fields = document_fields(part)
    if shared and issubclass(part, WebParameters):
        known = document_keys(WebParameters)
        lines[-1] += f" {', '.join(f'`{word}`' for word in known)}: as for [http](#http)."
        fields = tuple(field for field in fields if field.key not in known)
    if fields:
        lines += ["", *render_field_table(fields)]
    for field in fields:
        if (inner := find_nested_model(field.type)) is not None:
            lines += _fields(f"`{field.key}`", inner)
    return lines
