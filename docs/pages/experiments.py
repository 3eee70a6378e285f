"""Generate docs/reference/experiments.md, the reference of the experiment documents with examples."""

from typing import Final, NamedTuple

from raftchaos.common import limits
from raftchaos.common.schema.base import SpecModel, document_fields
from raftchaos.experiments.spec.assertions import Assertion
from raftchaos.experiments.spec.checks import ServiceAudit, SuiteCheck
from raftchaos.experiments.spec.documents import Metadata, OrchestrationSpec, ScenarioSpec
from raftchaos.experiments.spec.hooks import Hook
from raftchaos.experiments.spec.load import Load
from raftchaos.experiments.spec.ramp import Ramp, StrengthRange
from raftchaos.experiments.spec.rollouts import Rollout
from raftchaos.experiments.spec.safety import Safety
from raftchaos.experiments.spec.schedule import ScheduleSpec
from raftchaos.experiments.spec.steps import ScenarioFault, Step
from raftchaos.experiments.spec.suite import KnownPart, ServiceInstance, SkippedCells, SuiteService, SuiteSpec
from raftchaos.experiments.spec.targets import TargetNodes, TargetPods, TargetService
from raftchaos.experiments.suite_plan import MAX_SUITE_CELLS
from raftchaos.experiments.suites import MAX_SUITE_EXPERIMENTS
from raftchaos.faults.spec.catalog_text import render_field_table
from raftchaos.probes.spec.application import ApplicationRequest, ApplicationSpec
from raftchaos.probes.spec.write_audit import WriteAuditSpec

_HEAD: Final = """# Experiments

This page is generated (`make pages`); do not edit it.

An experiment is a YAML file of one or more documents. `raftchaos template steady-state > experiment.yaml` writes a
starting point, `raftchaos validate FILE` checks it without a cluster, and `raftchaos run FILE --dry-run` shows what it
would affect. Unknown fields are errors.

[Probes](probes.md) describes the fields of `steadyState`, and [faults](faults.md) the parameters of each fault.
"""


class _Section(NamedTuple):
    title: str
    text: str
    model: type[SpecModel] | None
    example: str


_SECTIONS: Final = (
    _Section(
        "spec",
        "A document of the kind ChaosOrchestration. It needs only `steps`. Without `steadyState`, "
        "`assertions` or an `audit`, an experiment neither passes nor fails, and only reports what clients saw.",
        OrchestrationSpec,
        """\
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: slow-payments}
spec:
  description: Does checkout survive slow payments?
  steadyState:
    - {name: few requests fail, type: traffic, expect: {maxErrorRate: 0.01}}
  steps:
    - {name: slow, scenario: latency, durationSeconds: 60, parameters: {latencyMs: 300}}
""",
    ),
    _Section(
        "variables",
        "`{{ name }}`, in quotes, inserts the value of a variable into any other field of the spec. The value can be a "
        "string, number, list or mapping. It keeps its type if it fills the whole field, and becomes text inside a "
        "longer string. `{{ slow.ms }}` reads a field of a mapping. `raftchaos run FILE --set NAME=VALUE` overrides "
        "a variable; a variable without a value must be set this way.\n\n"
        "The braces hold an expression in Jinja2 syntax, of at most 1 KiB: `+ - / // %` for numbers, "
        "`~` to join strings, comparisons, `in`, `and`, `or`, `not`, `A if C else B`, and the filters `abs`, "
        "`float`, `int`, `length`, `lower`, `max`, `min`, `round`, `string`, `trim`, `upper`. Statements, calls, "
        "`*` and `**` are not available.\n\n"
        "`{fromEnvironment: NAME, default: VALUE}` reads the environment of `raftchaos run`, except "
        "`RAFTCHAOS_…`. Such a value is [secret](../guides/security.md#secrets-in-experiments), and is shown as "
        "`$NAME`. `raftchaos validate` and peers read no environment and use the default. In Kubernetes, "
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
    - {name: checkout responds, type: http, parameters: {url: "{{ shop }}/checkout"}, expect: {maxLatencyMs: 900}}
  steps:
    - name: slow {{ proxy }}
      scenario: latency
      durationSeconds: "{{ slow.seconds }}"
      parameters: {proxy: "{{ proxy }}", latencyMs: "{{ slow.ms }}", jitterMs: "{{ slow.ms / 10 }}"}
""",
    ),
    _Section(
        "targetNodes",
        "Selects the nodes; the default is all active nodes. If that would give several hosts a fault at once that "
        "selects no service or proxy, the experiment needs `targetNodes`, a `rollout` or a limit on nodes. "
        "`count` and `percent` choose by the seed and the node names, so the nodes chosen for 10 % are always among "
        "those chosen for 50 %.",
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
        "Selects Kubernetes pods instead of nodes, for the whole experiment or for one step. They are chosen when the "
        "experiment is submitted; `--dry-run` shows them. See [kubernetes.md](../guides/kubernetes.md#faults-in-pods).",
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
        "Selects the pods of a Kubernetes service.",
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
        "`raftchaos run` stores an experiment with a schedule in the cluster, which runs it once at each scheduled "
        "time, even if the leader changes. `raftchaos schedule` lists, suspends and deletes schedules; "
        "`raftchaos freeze` sets periods in which nothing starts. A daily experiment runs exactly once even on days "
        'when the clocks change. `schedule: "0 2 * * *"` is short for `{cron: "0 2 * * *"}`.\n\n'
        "A schedule has the name of its experiment. To change it, use `raftchaos run FILE --replace`. Without that "
        "option, a different schedule of the same name is refused.\n\n"
        'A run is skipped while it could make an ["Act now" warning](analytics.md#warnings) worse, and '
        "`raftchaos schedule show` gives the warning. If the warnings are unknown or out of date, or the "
        "previous task has only just ended, the run first waits for up to 90 s. `raftchaos schedule trigger` runs "
        "regardless.",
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
        "Injects the faults in stages, such as on one node, then on 10 %, then on half, and stops at the stage that "
        "the service does not survive. Each stage runs all steps. The verdict names the stage: `in stage 2 of 3 (4 "
        "nodes)`. A failed fault or a lost node also ends a rollout.",
        Rollout,
        """\
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: more-and-more-nodes}
spec:
  steadyState:
    - {name: few requests fail, type: traffic, expect: {maxErrorRate: 0.01}}
  rollout: {stages: [1, 10%, 50%], holdSeconds: 120, groupBy: zone}
  steps: [{name: slow, scenario: latency, durationSeconds: 60, parameters: {latencyMs: 300}}]
""",
    ),
    _Section(
        "load",
        "Sends requests to a service that has too little traffic to be evaluated. The load begins when the task is "
        "accepted, and ends with the task or with the lease of the sending node. Latency is measured from the "
        "time a request was due, so that stalls are not hidden.",
        Load,
        """\
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: slow-payments-under-load}
spec:
  load:
    - {name: shoppers, url: "http://shop:8080/checkout", requestsPerSecond: 50}
  steadyState:
    - {name: shoppers are served, type: traffic, parameters: {load: shoppers}, expect: {maxErrorRate: 0.01}}
  steps:
    - {name: slow, scenario: latency, durationSeconds: 60, parameters: {latencyMs: 300}}
""",
    ),
    _Section(
        "load: audit",
        "An [audit](../guides/recipes.md#lost-writes) writes numbered records, and reads them back after the "
        "faults. The experiment fails if a confirmed write is lost, duplicated or out of order.\n\n"
        "A write is your HTTP request, with the name of a record in place of `{record}` in its URL, headers and body. "
        "A [good response](probes.md#what-counts-as-a-good-response) confirms it, such as a 2xx status or the usual "
        "HTTP redirect of a form.\n\n"
        "The verdict is *inconclusive* if the records cannot be read back in full, or if a sending node is lost.",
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
      audit: {read: "http://shop:8080/orders?reference={record}", retries: 2}
  steps:
    - {name: responses are lost, scenario: reset_peer, durationSeconds: 10, parameters: {proxy: database}}
""",
    ),
    _Section(
        "steps",
        "Steps run one after another. All faults of a step are active together, for `durationSeconds`. With "
        "`stepsInParallel` all steps begin together, each after its `delayBeforeSeconds`. `maxIterations` repeats "
        "all steps. A step with `orchestration` includes the steps of another document, up to 200 steps in total.",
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
    - {name: few requests fail, type: traffic, expect: {maxErrorRate: 0.01}}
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
        "steps: until",
        "A healthy service gets away from some faults while they last: after a failover, it leaves its old "
        "connections, and after a move, it looks up the new address. With `until: recovered`, the step ends as "
        "soon as all probes that apply `after` have held for five seconds under its faults. If the time runs out "
        "first, the service has not recovered, even if the revert then repairs it.\n\n"
        "The service gets 130 s, or `recoveryTimeoutSeconds` if that is longer. If a `service` probe sees that the "
        "client's TCP keep-alive needs longer, the service gets that time and 20 s more. `durationSeconds` limits all "
        "of these, so leave room in it. A query with a window is judged only after the revert, so metrics and "
        "alerts alone do not suffice.",
        None,
        """\
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: failover}
spec:
  steadyState:
    - {name: shop, type: service, parameters: {service: shop, dependency: redis}, during: [before, after]}
  steps:
    - name: failover
      scenario: dead_connections
      parameters: {service: shop, dependency: redis}
      durationSeconds: 240
      until: recovered
""",
    ),
    _Section(
        "steps: when and else",
        "`when` is a boolean expression, in the syntax that [variables](#variables) use between braces. It is "
        "evaluated when the step is due. With `waitSeconds` the step waits for it to become true, for example until a "
        "new leader is elected or a rollout has begun. `raftchaos task show` lists the skipped steps. The expression "
        "can use\n\n"
        "- the variables by name;\n"
        "- `steps.NAME.status` of an earlier step (`succeeded`, `failed`, `skipped`), and `steps.NAME.affected`, "
        "the number of requests, packets or processes that its faults affected; for a name with spaces write "
        "`steps['slow payments']`;\n"
        "- `probes.NAME.total`, `.failed` and `.notRun` of the steady state, which count the checks or requests so "
        "far; and `probes.NAME.lastValue`, the latest number that the probe read ([probes.md](probes.md) lists the "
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
    - {name: few fail, type: traffic, expect: {maxErrorRate: 0.05}}
  steps:
    - {name: slow, scenario: latency, durationSeconds: 30}
    - name: errors
      when: probes['few fail'].failed == 0 and zone != 'us-1'
      scenario: http_error
      parameters: {probability: 0.02}
      else: {name: slow again, scenario: latency, durationSeconds: 30}
""",
    ),
    _Section(
        "retarget",
        "A fault ends with its process, container or pod. The experiment then cannot pass, but an outage that follows "
        "still fails it. With `retarget: replacements` the fault continues on the replacement for the time that "
        "remained at the loss: a restarted process or container, or another pod with the same labels. Later steps "
        "also select their pods again. One-shot faults, such as a kill, are not repeated.",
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
        "steps: bisect",
        "Finds the strongest fault that the service survives, in at most ten stages. The verdict says `survives "
        "latencyMs 340, breaks at 390`.",
        StrengthRange,
        """\
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: how-slow-may-it-be}
spec:
  steadyState:
    - {name: checkout responds, type: http, parameters: {url: "http://shop:8080/checkout"}, expect: {maxLatencyMs: 800}}
  steps:
    - name: slower payments
      scenario: latency
      durationSeconds: 20          # of each stage at most
      bisect: {parameter: latencyMs, from: 50, to: 3000}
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
        "assertions",
        "Further conditions for the task to pass, evaluated at its end from the data that the peers recorded. "
        "Each entry makes one claim. If a claim is false, the task fails; if the data cannot decide it, the "
        "task is inconclusive. The verdict, `raftchaos task show` and the report show the result of each.\n\n"
        "Claims about a proxy compare with a baseline, so the first fault waits for at least 20 requests "
        "in 5 s. The request rate must be constant, as that of a `load` is.",
        Assertion,
        """\
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: payments-fail}
spec:
  load:
    - {name: shoppers, url: "http://shop:8080/checkout", requestsPerSecond: 20}
  steadyState:
    - {name: shoppers are served, type: traffic, parameters: {load: shoppers}, expect: {maxErrorRate: 0.01}}
    - name: pager
      type: alert
      parameters: {url: "http://prometheus:9090", names: [PaymentsFail]}
      during: [before]             # it is expected to fire later
  steps:
    - {name: errors, scenario: http_error, durationSeconds: 90, parameters: {proxy: payments, statusCode: 503}}
  assertions:
    - {probe: shoppers are served, minSuccessRate: 0.999}
    - {probe: shoppers are served, maxRecoverySeconds: 10}
    - {probe: pager, maxDetectionSeconds: 60}
    - {proxy: payments, maxRetryAmplification: 2}
    - {proxy: payments, maxBreakerTripSeconds: 10}
    - {maxUnexpectedAnomalies: 0}
""",
    ),
    _Section(
        "hooks",
        "A request or a command before the first fault or at the end, for example to announce an experiment, warm "
        "a cache or add an annotation in Grafana. One active node calls each hook, and makes up to three attempts. "
        "If a start hook fails, no fault is injected and the task is inconclusive; end hooks still run. "
        "A hook may be called twice, with the same `Raftchaos-Id` header or `RAFTCHAOS_ID` variable.",
        Hook,
        """\
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: announced}
spec:
  variables: {token: {fromEnvironment: GRAFANA_TOKEN, default: none}}
  hooks:
    - name: mark it in Grafana
      at: [start, end]
      type: http
      parameters:
        method: POST
        url: http://grafana:3000/api/annotations
        headers: {Authorization: "Bearer {{ token }}", Content-Type: application/json}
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
  environment: prod            # peers started with `--environment prod` refuse other experiments
  steps: [{name: slow, scenario: latency}]
  safety: {maxPercent: 34, abortOnHealthBelow: 60, deadlineSeconds: 300}
""",
    ),
    _Section(
        "ChaosScenario",
        "A named group of faults with their parameters, which steps in the same files can refer to.",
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
    _Section(
        "ChaosSuite",
        "The file from which the cluster [plans experiments](../guides/suites.md), runs them one after another, and "
        f"reports them as one matrix. It holds at most {MAX_SUITE_CELLS:,} cells and "
        f"{limits.MAX_DOCUMENT_BYTES // 1024} KiB. Up to {MAX_SUITE_EXPERIMENTS} experiments may be handwritten, and "
        "none of them may have a schedule of its own.",
        SuiteSpec,
        """\
apiVersion: raftchaos.io/v1
kind: ChaosSuite
metadata: {name: weekly}
spec:
  schedule: {cron: "0 2 * * 1", timeZone: Europe/Berlin}
  windowSeconds: 7200
  allow: [restartService]
  checks: [{url: "https://shop.example/cart"}]
  services:
    shop: {dependencies: [postgresql, redis], optional: [redis]}
""",
    ),
    _Section(
        "ChaosSuite: checks",
        "A request that the system's users need, and that judges all cells. With `read`, it queues a job, and the "
        "check is an audit.",
        SuiteCheck,
        "",
    ),
    _Section("ChaosSuite: services", "One service whose cells the cluster plans.", SuiteService, ""),
    _Section(
        "ChaosSuite: services: instance",
        "The address at which each instance of the service responds on its own node, without a load balancer.",
        ServiceInstance,
        "",
    ),
    _Section("ChaosSuite: services: audit", "The requests that show whether the service loses jobs.", ServiceAudit, ""),
    _Section(
        "ChaosSuite: skip and accepted",
        "An entry stands for the cells that have all of its fields. One of `accepted` needs a `reason`.",
        SkippedCells,
        "",
    ),
    _Section("ChaosSuite: known", "One service or link that the suite knows.", KnownPart, ""),
    _Section(
        "Application",
        "The application under test, described once for all experiments of a project. `raftchaos init` writes it to "
        "`chaos/application.yaml`. An experiment names that file, relative to its own, as in "
        "`application: ../application.yaml`, and can then use its requests:\n\n"
        "| in the experiment | effect |\n|---|---|\n"
        "| no `steadyState` | one `http` probe for each request |\n"
        "| `steadyState: [{request: issues}]` | a probe of that request; further fields, such as `expect`, take "
        "precedence over the application's |\n"
        '| `steadyState: [{request: "*", during: [before, after]}]` | such a probe for each request |\n'
        "| `load: [{request: issues, requestsPerSecond: 20}]` | a load that sends that request |\n\n"
        "`raftchaos run FILE --application OTHER` uses another application, also for a template. Only the command line "
        "reads such files, so a schedule does not follow later changes.",
        ApplicationSpec,
        """\
apiVersion: raftchaos.io/v1
kind: Application
metadata: {name: shop}
spec:
  baseUrl: http://127.0.0.1:3000
  login:
    - {path: /login, capture: {csrf: {formField: _csrf}}}
    - {path: /login, method: POST, form: {_csrf: "${csrf}", user: alice, password: {valueFrom: password}}}
  requests:
    - {name: orders, path: /orders, expect: {maxLatencyMs: 1000}}
    - name: checkout
      sequence:
        - {path: /api/carts, method: POST, capture: {cart: {jsonPath: $.id}}}
        - {path: "/api/carts/${cart}/checkout", method: POST}
""",
    ),
    _Section("Application: requests", "One request of an application, or a sequence of them.", ApplicationRequest, ""),
    _Section("metadata", "The name of a document.", Metadata, ""),
)


def experiments_page() -> str:
    """Return the text of the page."""
    lines = [_HEAD.rstrip("\n")]
    for section in _SECTIONS:
        lines += ["", f"## {section.title}", "", section.text]
        lines += ["", *render_field_table(document_fields(section.model))] if section.model else []
        if section.example:
            lines += ["", f"```yaml\n{section.example}```"]
    return "\n".join(lines) + "\n"
