"""Generate docs/reference/probes.md, which describes the steady state and each type of probe."""

from __future__ import annotations

from typing import Any, Final

import yaml

from raftchaos.model.catalog_text import render_field_table
from raftchaos.model.probes import PROBES, probe_type
from raftchaos.model.probes.base import WebParameters
from raftchaos.model.schema.base import SpecModel, document_fields, document_keys, find_nested_model
from raftchaos.model.spec.steady_state import Probe
from raftchaos.model.templates import TEMPLATES

_YAML_OPTIONS: Final[dict[str, Any]] = {"sort_keys": False, "width": 1000, "allow_unicode": True}

HEAD: Final = """# The steady state

This page is generated (`make pages`); do not edit it.

`spec.steadyState` is a list of probes that define when a service is healthy:

```yaml
{example}```

A verdict covers the time that was observed. An experiment has three phases. In each, the service either *survived* or
*broke*, or the data is inconclusive:

- **Before** the first fault, every probe must succeed at least five times in a row and for seven seconds. Otherwise no
  fault is injected, and the task is *inconclusive*.
- **A step** breaks the service if no check succeeded for longer than `maxOutageSeconds`, or if checks failed for a
  larger share of the time than `expect.maxErrorRate` allows. One burst of up to `maxOutageSeconds` is not counted. The
  task then ends, and all faults are reverted. `failureThreshold` only sets the number of consecutive failures after
  which a step may end early. The service survived the step if it was observed to be healthy for at least half of it
  (not counting the allowed errors), so a step must not be shorter than `intervalSeconds`. In `sequential` mode, the
  step is evaluated separately for each node.
- One failed check is normally too little to break the service. It suffices if it missed its deadline after waiting
  under the faults for over two intervals and a second more than `maxOutageSeconds`, no check passed in the step, and
  none failed before. This does not apply to faults that are one-shot, pulse, or affect only a share of the calls.
- A request counts toward the step in which it was sent, even if it fails up to 35 seconds later. A step with a `pulse`
  also breaks the service if the failures occur between the pulses. After a one-shot fault, such as a kill, any outage
  longer than `maxOutageSeconds` breaks the service, until it has been healthy for ten seconds.
- **Afterwards** the service has `recoveryTimeoutSeconds` (default 60) to recover. It has recovered at the first
  successful check after the last sign of trouble. With a `pulse`, the time counts from the last pulse. The same applies
  between two steps: if the service is unhealthy then, the next step waits until it has recovered.
- **Every load must recover too**, including the writes of an `audit`. If no probe observes a load after the faults,
  raftchaos adds a *recovery check*: a `traffic` probe with the load's name, `during: [before, after]` and
  `maxErrorRate: 0.05`. Write such a probe yourself to set other limits. A recovery check can fail a task, but
  cannot make it pass.
- **A near miss is inconclusive.** That is the case if one more failure would have exceeded the limit, if results are
  missing next to failures, if an outage after a one-shot fault may have been too long, or if errors continued after a
  step that ended before its target was back. Use a shorter `intervalSeconds` or a longer step to get a clear result.
- **Scattered errors are not a burst.** Errors with successes between them are disregarded only if they are too
  concentrated to be chance. To measure their share, an `http` probe makes up to five checks a second for 30 seconds
  after a failure, one at a time. It does so only for a single GET or HEAD request without `intervalSeconds`, and not
  if the experiment has a `rate_limit` fault or an assertion about a proxy. It stops when the service is slow, is down,
  or responds with 429. If a step under a minute has a fault with a `probability`, these checks begin with the first
  fault. Otherwise, 20 good checks can miss an error rate of up to 14%, and 60 one of up to 5%.
- **The fault must be the cause.** If most bad requests were only slow, and an overload of the machine explains their
  delay, the task is inconclusive. A busy machine alone is no excuse: it explains neither wrong responses, nor a delay
  of more than three times what the baseline and the growth of the load predict, nor an injected latency above the
  limit. An overload that comes from a fault such as `cpu_load`, or that begins with a fault, does not count. The task
  is also inconclusive if the service was already missing its objective before the first fault.

The task has *failed* if the service broke in any phase, and *passed* if it survived all of them. Otherwise the task is
*inconclusive*, and the verdict says what was missing, for example a step that did not run or a fault that affected
nothing.

Probes do not follow redirects. They open a new connection for each request, and read only the first MiB of a body or
file. They cannot reach link-local addresses, where clouds serve credentials, unless the peer runs with
`--probe-link-local`. Headers, bodies and credentials are hidden in API responses, but they are stored in the cluster's
log, so use a read-only token ([security](../guides/security.md)).

## What counts as a good response

An `http` probe, a load and an `audit` judge HTTP responses by the same rules. Before the first fault, a response needs
a 2xx status. A request that submits something, such as a POST, may also be confirmed with a 302 or 303 redirect, unless
that leads to a page named like a login. Any other status needs `expect.status`.

These responses form the *response baseline*. Each request of a sequence has its own. From the first fault on, a
response fails if it differs from all of them in one of these aspects:

| aspect | example of a failure | not compared if `expect` has |
|---|---|---|
| status class | 200 becomes 302 or 401; a form's 303 becomes 200 | `status` |
| redirect target, without IDs and query | `/orders/17` becomes `/login` | a `Location` header |
| content type | JSON becomes HTML | a `Content-Type` header |
| reported errors | JSON gains `error`, `"ok": false` or `"code": 500`; a stream ends with an error event | `body` |
| kind of page | the title or first `h1` names an error; a password field appears; a text begins with "Error" | `body` |
| length | the body is empty, or is only the beginning of a plain text that never varied | `body` |
| end | JSON is invalid; `</html>`, a gzip trailer or a final event such as `[DONE]` is missing | (always compared) |

Other content may change, so a fallback or an empty list is a good response. Error pages are recognized only by common
English words, so for any other one, use `expect.body` to require something that it lacks. Bodies
are compared only up to 1 MiB for a probe, and 256 KiB for a load. The baseline is stored in the cluster, so it survives
the loss of a process, a node or the leader.

## Calls per request

A fault on a dependency says nothing about a page that never calls it, even if it affects a worker that polls the same
dependency. raftchaos therefore measures how many calls one request of each `http` probe, `tcp` probe and load makes
through each proxy of the target nodes. A *call* is one round trip: a request, a query, or a pipeline of commands.
The calls that begin while a request is in progress are compared with the *background* calls between the requests and
before the experiment.
To keep out of step with pollers, each interval of a probe is shortened at random by up to a tenth, and the
intervals of a load vary by 6% around their average.

If the service survived, the measurement decides the verdict:

- If some request calls the dependency, if only when a cache misses or another dependency fails, the task has *passed*.
  The verdict names any other requests that do not call it. Make the step longer than the cache's lifetime: otherwise
  the fault may affect only background calls, and the task still passes.
- If no request calls it, the task is *inconclusive*: "GET /api/issues does not use redis".
- If a fault selects calls, as `match` and read-only errors do, and it affected only background calls, the task is
  *inconclusive* too.
- If the measurement cannot tell and no request failed under the fault, the task is *inconclusive* too. Use a longer
  step, or requests that leave some time between them.
- If not even the background could be measured, because the requests left no idle time or the timing data is missing,
  the task has *passed* and the verdict says that the use could not be measured. It is *inconclusive*, however, if a
  fault that delays every call has delayed no request.

There are three exceptions:

- A breach is always a breach, because a worker can take the whole service down.
- The rule does not apply to faults on pods, or if the verdict also rests on something that sees more than raftchaos's
  own requests: any other type of probe, such as `traffic` on a proxy or `prometheus`, or an assertion about the proxy.
  Add one of those to test a worker, or a service that calls its dependency over 100 ms after it has responded.
- The writes of an `audit` may be queued, so they count as not using a dependency only if nothing called it.

## Fields of a probe
"""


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
