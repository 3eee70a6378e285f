"""Generate docs/reference/probes.md, which describes the steady state and each type of probe."""

from typing import Any, Final

import yaml

from raftchaos.common.schema.base import SpecModel, document_fields, document_keys, find_nested_model
from raftchaos.experiments.spec.steady_state import Probe
from raftchaos.experiments.spec.templates import TEMPLATES
from raftchaos.faults.spec.catalog_text import render_field_table
from raftchaos.probes.catalog import PROBES, probe_type
from raftchaos.probes.catalog.base import WebParameters

_YAML_OPTIONS: Final[dict[str, Any]] = {"sort_keys": False, "width": 1000, "allow_unicode": True}

HEAD: Final = """# Probes

This page is generated (`make pages`); do not edit it.

`spec.steadyState` is a list of probes that define when a service is healthy:

```yaml
{example}```

Their results decide the [verdict](../explanations/verdicts.md). Probes follow no HTTP redirects, and read only the
first MiB of a body. Refer to credentials as [secrets](../guides/security.md#secrets-in-experiments).

## What counts as a good response

Before the first fault, a response needs a 2xx status, or the HTTP redirect that confirms a form. Any other status needs
`expect.status`. Later responses fail if they differ from those earlier ones in one of these aspects:

| aspect | example of a failure | not compared if `expect` has |
|---|---|---|
| status class | 200 becomes 302 or 401; a form's 303 becomes 200 | `status` |
| target of an HTTP redirect, without IDs and query | `/orders/17` becomes `/login` | a `Location` header |
| content type | JSON becomes HTML | a `Content-Type` header |
| reported errors | JSON gains `error`, `"ok": false` or `"code": 500`; a stream ends with an error event | `body` |
| kind of page | the title or first `h1` names an error; a password field appears; a text begins with "Error" | `body` |
| length | the body is empty, or is only the beginning of a plain text that never varied | `body` |
| end | invalid JSON; no `</html>`, no end of gzip or zstd, or no final event such as `[DONE]` | (always compared) |

Other content may change, so a fallback or an empty list is a good response. Error pages are recognized only by common
English words, so for any other one, use `expect.body` to require something that it lacks.

## Fields of a probe
"""

NOTES: Final = {
    "service": """\
The probe sends nothing. It watches each instance on the target nodes, or each pod that gets a fault, and follows it
through restarts. Once a second, it records:

- **Responses** in HTTP/1, HTTP/2 and gRPC, by route: errors, delays, hangs and sizes. A route is the method and up
  to four segments of the path, after a prefix such as `/api/v2`, without the query. A segment is shown if it
  consists of words from a list of about 2,000, as `getUserProfile` does. After `users` and similar
  words, a shorter list applies. Any other word could be a name, and is masked as in `al***`. The rest becomes `{id}`.
  Paths that HTTP/2 compresses share the route `a call to port N`.
- **Processes** that start and end. Exit statuses are known if the peer shares the machine's PID namespace.
- **Messages and connections** of each link, by their sizes alone, so TLS makes no difference.

The peer needs `nft`, `CAP_NET_ADMIN` and `CAP_SYS_ADMIN`. As for a fault, the service needs a network namespace, a
cgroup or a user of its own, and a pod must allow faults. Otherwise the result is unknown, and says why. If a target
lacks `nft` or a feature of the kernel, the experiment is refused.

The probe sees only TCP, so neither Unix sockets nor UDP. Under TLS, it only times the responses. It misses those
that a sidecar passes on over a pod's loopback. A response that breaks off counts as an error. Times are
precise to about 30 ms. If counting needs more than a quarter of a core, or packets are lost, the second is marked
as incomplete, and a silence in it proves nothing.\
""",
}
"""What the reference says about a type of probe, besides its fields."""


def probes_page() -> str:
    """Return the text of the page."""
    spec = TEMPLATES["steady-state"].partition("  steadyState:\n")
    example_spec = f"spec:\n{spec[1]}{spec[2].partition('  steps:')[0]}".replace(
        "docs/reference/probes.md lists the types", "see below"
    )
    lines = [HEAD.format(example=example_spec), *render_field_table(document_fields(Probe))]
    for name in PROBES:
        probe = probe_type(name)
        example = yaml.safe_dump(
            {"name": "example", "type": name, **probe.example}, default_flow_style=True, **_YAML_OPTIONS
        )
        lines += [
            "",
            f"## {name}",
            "",
            f"{probe.summary[:1].upper()}{probe.summary[1:]}.",
            "",
            f"    - {example}".rstrip(),
        ]
        if name in NOTES:
            lines += ["", NOTES[name]]
        if probe.found_description:
            lines += ["", f"In the condition of a step, `lastValue` is {probe.found_description}."]
        described: set[type[SpecModel]] = set()
        for key, model in (("parameters", probe.parameters), ("expect", probe.expect)):
            lines += _fields(f"`{key}`", model, described, shared=key == "parameters" and name != "http")
    return "\n".join(lines) + "\n"


def _fields(label: str, model: type[SpecModel], described: set[type[SpecModel]], *, shared: bool = False) -> list[str]:
    """Return tables of a model's fields and nested models. With `shared`, link to the HTTP fields instead.

    `described` collects the models that have a table. A model that occurs again gets no second one.
    """
    described.add(model)
    lines = ["", f"{label}: {' '.join((model.__doc__ or '').split())}"]
    fields = document_fields(model)
    if shared and issubclass(model, WebParameters):
        shared_keys = document_keys(WebParameters)
        lines[-1] += f" {', '.join(f'`{key}`' for key in shared_keys)}: as for [http](#http)."
        fields = tuple(field for field in fields if field.key not in shared_keys)
    if fields:
        lines += ["", *render_field_table(fields)]
    for field in fields:
        nested_model = find_nested_model(field.type)
        if nested_model is not None and nested_model not in described:
            lines += _fields(f"`{field.key}`", nested_model, described)
    return lines
