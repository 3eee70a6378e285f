"""docs/experiments.md: what the documents accept, with examples."""

from __future__ import annotations

from typing import Final, NamedTuple

from raftchaos import limits
from raftchaos.model.catalog_text import render_field_table
from raftchaos.model.explore.spec import Explore, ExploreFault
from raftchaos.model.faults.proxy.explore import GLOBAL_FAULT_TYPES, PER_REQUEST_TYPES
from raftchaos.model.schema.base import SpecModel, document_fields
from raftchaos.model.spec.assertions import Assertion
from raftchaos.model.spec.documents import Metadata, OrchestrationSpec, ScenarioSpec
from raftchaos.model.spec.hooks import Hook
from raftchaos.model.spec.load import Load
from raftchaos.model.spec.ramp import Ramp, StrengthSearch
from raftchaos.model.spec.rollouts import Rollout
from raftchaos.model.spec.safety import Safety
from raftchaos.model.spec.schedule import ScheduleSpec
from raftchaos.model.spec.steps import ScenarioFault, Step
from raftchaos.model.spec.targets import TargetNodes, TargetPods, TargetService
from raftchaos.model.spec.write_audit import WriteAuditSpec

_HEAD: Final = """# Experiments

This page is generated (`make pages`); do not edit it.

An experiment is a YAML file of one or more documents. `raftchaos template steady-state > experiment.yaml` writes one
to start from, `raftchaos validate FILE` checks it without a cluster, and `raftchaos run FILE --dry-run` shows what it
would touch. Unknown fields are errors.

[Probes](probes.md) has the fields of `steadyState`, and [faults](faults.md) the parameters of each fault.
"""


class _Section(NamedTuple):
    title: str
    text: str
    part: type[SpecModel] | None
    example: str


_SECTIONS: Final = (
    _Section(
        "spec",
        "A document of the kind ChaosOrchestration. Only `steps` is required, or `explore`. Without `steadyState`, "
        "`assertions` or a `ledger` an experiment has no verdict, and only reports what clients saw.",
        OrchestrationSpec,
        """\
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: slow-payments}
spec:
  description: Does checkout survive slow payments?
  steadyState:
    - {name: few requests fail, type: traffic, expect: {errorShareBelow: 0.01}}
  steps:
    - {name: slow, scenario: latency, durationSeconds: 60, parameters: {latencyMs: 300}}
""",
    ),
    _Section(
        "variables",
        "`{{ name }}`, in quotes, stands for the value of a variable in any other field of the spec: a text, "
        "number, list or mapping. Alone it keeps its type, within a text it becomes text. `{{ slow.ms }}` reads a "
        "field of a mapping. `raftchaos run FILE --set NAME=VALUE` sets another value; a variable without a value "
        "must be set.\n\n"
        "Inside the braces is an expression in the syntax of Jinja2, of at most 1 KiB: `+ - / // %` for numbers, "
        "`~` to join texts, comparisons, `in`, `and`, `or`, `not`, `A if C else B`, and the filters `abs`, "
        "`float`, `int`, `length`, `lower`, `max`, `min`, `round`, `string`, `trim`, `upper`. Statements, calls, "
        "`*` and `**` are not available.\n\n"
        "`{fromEnvironment: NAME, default: VALUE}` reads the environment of `raftchaos run`, except "
        "`RAFTCHAOS_…`. `raftchaos validate` and peers read no environment and use the default. In Kubernetes, "
        "expressions can only be in fields that accept text, such as `parameters`.",
        None,
        """\
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: slow-anything}
spec:
  variables:
    proxy: payments
    slow: {ms: 300, seconds: 30}
    shop: {fromEnvironment: SHOP, default: "http://shop:8080"}
  steadyState:
    - {name: checkout answers, type: http, parameters: {url: "{{ shop }}/checkout"}, expect: {belowMs: 900}}
  steps:
    - name: slow {{ proxy }}
      scenario: latency
      durationSeconds: "{{ slow.seconds }}"
      parameters: {proxy: "{{ proxy }}", latencyMs: "{{ slow.ms }}", jitterMs: "{{ slow.ms / 10 }}"}
""",
    ),
    _Section(
        "targetNodes",
        "Which nodes; default: all active ones. `count` and `percent` choose by the seed and the names, so the "
        "nodes of 10 % are always among those of 50 %.",
        TargetNodes,
        """\
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: half-of-a-zone}
spec:
  targetNodes: {selector: {zone: eu-1}, percent: 50}
  steps: [{name: resets, scenario: reset_peer}]
""",
    ),
    _Section(
        "targetPods",
        "Pods of Kubernetes instead of nodes, for the whole experiment or for one step. They are chosen when the "
        "experiment is submitted; `--dry-run` shows them. See [kubernetes.md](kubernetes.md#faults-in-pods).",
        TargetPods,
        """\
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: half-of-the-shop}
spec:
  targetPods: {namespace: shop, selector: {app: web}, percent: 50}
  steps: [{name: cut off, scenario: partition}]
""",
    ),
    _Section(
        "targetServices",
        "The pods of a service.",
        TargetService,
        """\
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: one-database-hangs}
spec:
  targetServices: [{namespace: shop, name: database}]
  steps: [{name: hangs, scenario: process_pause, durationSeconds: 20}]
""",
    ),
    _Section(
        "schedule",
        "`raftchaos run` gives an experiment with a schedule to the cluster, which runs it at those times, each "
        "time once, even if the leader changes. `raftchaos schedule` lists, suspends and deletes schedules; "
        "`raftchaos freeze` sets times in which nothing starts. A daily experiment also runs exactly once on days "
        'on which the clock changes. `schedule: "0 2 * * *"` is short for `{cron: "0 2 * * *"}`.',
        ScheduleSpec,
        """\
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: nightly}
spec:
  schedule: {cron: "0 2 * * 1-5", timeZone: Europe/Berlin}
  concurrencyPolicy: Forbid
  steps: [{name: slow, scenario: latency, durationSeconds: 60}]
---
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: surprise}
spec:
  schedule: {meanSecondsBetween: 259200, window: Mon-Fri 10:00-16:00, timeZone: Europe/Berlin}
  steps: [{name: resets, scenario: reset_peer, durationSeconds: 60}]
""",
    ),
    _Section(
        "rollout",
        "Injects the faults on one node, then on 10 %, then on half of them, and ends at the stage that the "
        "service does not survive. Each stage runs all steps. The verdict names the stage: `in stage 2 of 3 (4 "
        "nodes)`. A failed fault or a lost node also ends a rollout.",
        Rollout,
        """\
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: more-and-more-nodes}
spec:
  steadyState:
    - {name: few requests fail, type: traffic, expect: {errorShareBelow: 0.01}}
  rollout: {stages: [1, 10%, 50%], holdSeconds: 120, groupBy: zone}
  steps: [{name: slow, scenario: latency, durationSeconds: 60, parameters: {latencyMs: 300}}]
""",
    ),
    _Section(
        "load",
        "Requests for a service that has no other clients, or too few to judge it. They begin when the task is "
        "accepted, and end with it or with the lease of the node that sends them. Latency is measured from the "
        "time a request was due, so a service that stalls cannot hide it. `raftchaos analytics` shows them as the "
        "endpoint `load NAME`. Link-local addresses are refused unless the peer runs with `--probe-link-local`. "
        "Headers, body and login are hidden in answers, but stored in the cluster's log "
        "([security.md](security.md)).",
        Load,
        """\
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: slow-payments-under-load}
spec:
  load:
    - {name: shoppers, url: "http://shop:8080/checkout", requestsPerSecond: 50}
  steadyState:
    - {name: shoppers are served, type: traffic, parameters: {load: shoppers}, expect: {errorShareBelow: 0.01}}
  steps:
    - {name: slow, scenario: latency, durationSeconds: 60, parameters: {latencyMs: 300}}
""",
    ),
    _Section(
        "load: ledger",
        "A failover can lose or double writes without any error. A load with a ledger writes numbered records, and "
        "reads them after the faults. The experiment fails if a confirmed write is lost, doubled, or stands behind one "
        "that was sent after it was confirmed. The verdict has their numbers, when they were sent (seconds after the "
        "first fault began), and how many failed writes were written after all.\n\n"
        "| url | a write is | confirmed by |\n|---|---|---|\n"
        "| `http://`, `https://` | your request, with the name of a record in place of `{record}` in URL, headers and "
        "body | a status of 2xx |\n"
        "| `redis://:PASSWORD@HOST:PORT/0`, `rediss://`, `redis+sentinel://HOST:PORT/NAME` | `RPUSH` to a list "
        "`raftchaos-…`, which expires after a day; `MOVED` is followed | its answer |\n"
        "| `postgresql://USER:PASSWORD@HOST:PORT/DATABASE`, for TLS with `?sslmode=require` | `INSERT` into the table "
        "`raftchaos_ledger`, which is created; a later load deletes what is a day old | its commit |\n"
        "| `kafka://HOST:PORT/TOPIC`, without TLS and SASL | a message to the first partition of a topic that is for "
        "ledgers alone; the producer is not idempotent | all replicas in sync, or with `?acks=1` the leader |\n\n"
        "`caFile` and `verify` say which certificates are trusted. No fault begins before a write is confirmed. The "
        "verdict is *inconclusive* if the store cannot be read within `recoverWithinSeconds` (at least 60), after "
        "500 000 writes of one node, and if a sending node is lost: it alone knows what was confirmed. Over HTTP a "
        "record counts as doubled if it is named at least twice as often as the one that is named least. If one "
        "answer is to have all records, and ends early or shows fewer and fewer, it may be only a page: that is "
        "*inconclusive*, too.",
        WriteAuditSpec,
        """\
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: orders-are-kept}
spec:
  load:
    - name: orders
      url: http://shop:8080/orders
      method: POST
      headers: {Content-Type: application/json, Idempotency-Key: "{record}"}
      body: {reference: "{record}"}
      requestsPerSecond: 20
      ledger: {read: "http://shop:8080/orders?reference={record}", retries: 2}
  steps:
    - {name: answers are lost, scenario: reset_peer, durationSeconds: 10, parameters: {proxy: database}}
""",
    ),
    _Section(
        "steps",
        "Steps run one after another. All faults of a step are active together, for `durationSeconds`. With "
        "`stepsInParallel` all steps begin together, each after its `delayBeforeSeconds`. `maxIterations` repeats "
        "all steps. A step with `orchestration` stands for all steps of another document, up to 200 steps in all.",
        Step,
        """\
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: two-steps}
spec:
  steps:
    - name: slow and failing
      durationSeconds: 30
      faults:
        - {type: latency, parameters: {latencyMs: 200}}
        - {type: http_error, parameters: {statusCode: 503, probability: 0.1}}
    - name: gone
      scenario: connection_refused
      delayBeforeSeconds: 10
      durationSeconds: 10
      retries: 3                   # if the fault fails, again after 5, 10 and 20 s
      backoffSeconds: 5
---
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: flapping}
spec:
  maxIterations: 20                # on for 5 s, off for 10 s
  steps: [{name: gone, scenario: connection_refused, delayBeforeSeconds: 10, durationSeconds: 5}]
---
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: it-gets-worse}
spec:
  stepsInParallel: true
  steps:
    - {name: slow, scenario: latency, durationSeconds: 60}
    - {name: also failing, scenario: http_error, delayBeforeSeconds: 30, durationSeconds: 30}
---
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: a-bad-week}
spec:
  steadyState:
    - {name: few requests fail, type: traffic, expect: {errorShareBelow: 0.01}}
  steps:
    - {name: monday, orchestration: outage}
    - {name: still slow, scenario: latency, durationSeconds: 120}
    - {name: friday, orchestration: outage}
---
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: outage}           # it is not run by itself
spec:
  steps:
    - {name: slow, scenario: latency, durationSeconds: 30}
    - {name: gone, scenario: connection_refused, durationSeconds: 10}
""",
    ),
    _Section(
        "steps: when and else",
        "`when` is an expression, as between the braces of [variables](#variables), that is true or false. It is "
        "evaluated when the step is due. With `waitSeconds` the step waits until it is true, such as for a new leader "
        "or a rollout that has begun. `raftchaos task show` lists the skipped steps. The expression can use\n\n"
        "- the variables by name;\n"
        "- `steps.NAME.status` of an earlier step (`succeeded`, `failed`, `skipped`), and `steps.NAME.touched`, "
        "the number of requests, packets or processes that its faults touched; for a name with spaces write "
        "`steps['slow payments']`;\n"
        "- `probes.NAME.asked`, `.bad` and `.unknown` of the steady state: the number of answers, or requests, "
        "until then; and `probes.NAME.found`, the latest number that it read ([probes.md](probes.md) lists the "
        "types that have one).\n\n"
        "`else` is a step with the fields above. It runs if `when` is false.",
        None,
        """\
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: harder-if-it-copes}
spec:
  variables: {zone: eu-1}
  steadyState:
    - {name: few fail, type: traffic, expect: {errorShareBelow: 0.05}}
  steps:
    - {name: slow, scenario: latency, durationSeconds: 30}
    - name: errors
      when: probes['few fail'].bad == 0 and zone != 'us-1'
      scenario: http_error
      parameters: {probability: 0.02}
      else: {name: slow again, scenario: latency, durationSeconds: 30}
""",
    ),
    _Section(
        "retarget",
        "A fault ends with its process or pod. With `retarget: replacements` it continues on the replacement for "
        "the remaining time: a restarted process, or another pod with the same labels. Later steps also look for "
        "their pods again. One-shot faults, such as a kill, are not repeated.",
        None,
        """\
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: out-of-memory}
spec:
  targetPods: {namespace: shop, selector: {app: web}}
  retarget: replacements       # the container may be killed for its memory, and is started again
  steps: [{name: no memory, scenario: memory_pressure, durationSeconds: 300, parameters: {percent: 95}}]
""",
    ),
    _Section("steps: faults", "One of several faults of a step or scenario.", ScenarioFault, ""),
    _Section(
        "steps: search",
        "Finds the strongest fault that the service survives, in at most ten stages. The verdict says `survives "
        "latencyMs 340, breaks at 390`.",
        StrengthSearch,
        """\
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: how-slow-may-it-be}
spec:
  steadyState:
    - {name: checkout answers, type: http, parameters: {url: "http://shop:8080/checkout"}, expect: {belowMs: 800}}
  steps:
    - name: slower payments
      scenario: latency
      durationSeconds: 20          # of each stage at most
      search: {parameter: latencyMs, from: 50, to: 3000}
""",
    ),
    _Section(
        "steps: ramp",
        "Runs the same step several times, stronger each time.",
        Ramp,
        """\
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: more-and-more-errors}
spec:
  steps:
    - name: errors
      scenario: http_error
      durationSeconds: 30
      ramp: {parameter: probability, from: 0.01, to: 0.5, steps: 4}
""",
    ),
    _Section(
        "explore",
        "Searches for weak spots: the least that breaks the service. Each request that takes part draws its own "
        "faults. All nodes take part that have one of the proxies. The search ends when all is settled, when "
        "`safety.failedRequestsAtMost` is used up, or at the deadline; what is still open then is undecided.\n\n"
        "The `traffic` probe of the entry says what a failure is: `errorShareBelow` and `latency.belowMs`. It does not "
        "count requests that have drawn a fault, so it ends the search only if the others suffer. Without one, it is "
        "added, with the promises of a probe of a load or of all traffic, or else `errorShareBelow: 0.01`. Other "
        "probes of traffic and health, and those with `requestsPerSecondAbove`, have to hold only before and after the "
        "search; if everybody takes part, so has that of the entry. Alerts and metrics see all requests, also those "
        "that take part.\n\n"
        "| verdict | when |\n|---|---|\n"
        "| *failed* | there is a weak spot that `known` does not list, or the others suffered |\n"
        "| *passed* | there is none, every fault and pair has held or is never used by one request, the header "
        "arrived at every proxy, and endpoints too rare to be searched had less than a fifth of the requests |\n"
        "| *inconclusive* | anything else; it says what is missing |\n"
        "| *observed* | with `lookOnly` |\n\n"
        "With `identity: none` **all requests** get one set of faults after another, as steps: single faults, then "
        f"larger sets that contain no weak spot; at most {limits.MAX_STEPS}. A set is a weak spot if the steady state "
        "breaks under it. That ends the set, and the next one begins when the service has recovered. `validate` and "
        "`run` say beforehand how many sets there are, and how long they take.",
        Explore,
        """\
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: weak-spots}
spec:
  steadyState:
    - name: customers are served
      type: traffic
      parameters: {proxy: shop}
      expect: {errorShareBelow: 0.01, latency: {belowMs: 1000, forShare: 0.99}}
  explore:
    entry: shop
    proxies: [prices, stock, payments, redis]
    everybody: [redis]
    known: [[payments.down]]
  safety: {customersPercent: 5, failedRequestsAtMost: 2000, deadlineSeconds: 1800}
""",
    ),
    _Section(
        "explore: faults",
        "One kind of fault. The search chooses the requests that get it, so it has no `proxy`, `match`, `sample`, "
        f"`probability` or `pulse`. Single requests can get {', '.join(PER_REQUEST_TYPES)}; "
        "proxies in `everybody` also "
        f"{', '.join(name for name in GLOBAL_FAULT_TYPES if name not in PER_REQUEST_TYPES)}.",
        ExploreFault,
        "",
    ),
    _Section(
        "assertions",
        "What else must be true for the task to pass, decided at its end from the data that the peers recorded. "
        "Each entry makes one claim. If one does not hold, the task has failed; if the data cannot decide it, the "
        "task is inconclusive. The verdict, `raftchaos task show` and the report have the finding for each.\n\n"
        "Claims about a proxy compare with the time before the first fault, which waits for at least 20 requests "
        "in 5 s. The demand must be constant, such as that of a `load`. A circuit breaker counts as open once no "
        "request came for as long as five took before, at least 3 s. While a proxy refuses connections, its "
        "requests cannot be counted.",
        Assertion,
        """\
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: payments-fail}
spec:
  load:
    - {name: shoppers, url: "http://shop:8080/checkout", requestsPerSecond: 20}
  steadyState:
    - {name: shoppers are served, type: traffic, parameters: {load: shoppers}, expect: {errorShareBelow: 0.01}}
    - name: pager
      type: alert
      parameters: {url: "http://prometheus:9090", names: [PaymentsFail]}
      during: [before]             # afterwards it may fire, and shall
  steps:
    - {name: errors, scenario: http_error, durationSeconds: 90, parameters: {proxy: payments, statusCode: 503}}
  assertions:
    - {probe: shoppers are served, holdsForShare: 0.999}
    - {probe: shoppers are served, recoversWithinSeconds: 10}
    - {probe: pager, detectsWithinSeconds: 60}
    - {proxy: payments, retryAmplificationBelow: 2}
    - {proxy: payments, breakerOpensWithinSeconds: 10}
    - {unexpectedAnomaliesAtMost: 0}
""",
    ),
    _Section(
        "hooks",
        "A request or a command before the first fault or at the end, for example to announce an experiment, warm "
        "a cache or add an annotation in Grafana. One active node calls each, at most three times until it "
        "succeeds. If a start hook fails, no fault is injected and the task is inconclusive; end hooks still run. "
        "The verdict names end hooks that failed. If the node is lost, another one calls the hook again with the "
        "same id: the header `Raftchaos-Id`, or `RAFTCHAOS_ID` in the environment of a command. Hooks can reach "
        "the same addresses and commands as probes. Headers, bodies and logins are hidden in answers.",
        Hook,
        """\
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: announced}
spec:
  hooks:
    - name: mark it in Grafana
      at: [start, end]
      type: http
      parameters:
        method: POST
        url: http://grafana:3000/api/annotations
        headers: {Authorization: Bearer ..., Content-Type: application/json}
        body: {text: slow payments, tags: [chaos]}
    - {name: warm the cache, at: [start], type: command, parameters: {command: [warm-cache, --all]}}
  steps: [{name: slow, scenario: latency, durationSeconds: 60}]
""",
    ),
    _Section(
        "safety",
        "Limits for the whole experiment.",
        Safety,
        """\
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: careful}
spec:
  environment: prod            # peers that were started with `--environment prod` take no others
  steps: [{name: slow, scenario: latency}]
  safety: {maxPercent: 34, abortOnHealthBelow: 60, deadlineSeconds: 300}
""",
    ),
    _Section(
        "ChaosScenario",
        "A named group of faults with their parameters, for steps of documents in the same files.",
        ScenarioSpec,
        """\
apiVersion: raftchaos.io/v1
kind: ChaosScenario
metadata: {name: bad-day}
spec:
  description: A backend that is slow and sometimes unavailable.
  faults:
    - {type: latency, parameters: {latencyMs: 300, jitterMs: 100}}
    - {type: http_error, parameters: {statusCode: 503, probability: 0.05}}
---
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: worse-day}
spec:
  steps: [{name: bad, scenario: bad-day, parameters: {latencyMs: 900}}]
""",
    ),
    _Section("metadata", "The name of a document.", Metadata, ""),
)


def experiments_page() -> str:
    """The text of the page."""
    lines = [_HEAD.rstrip("\n")]
    for section in _SECTIONS:
        lines += ["", f"## {section.title}", "", section.text]
        lines += ["", *render_field_table(document_fields(section.part))] if section.part else []
        if section.example:
            lines += ["", f"```yaml\n{section.example}```"]
    return "\n".join(lines) + "\n"
