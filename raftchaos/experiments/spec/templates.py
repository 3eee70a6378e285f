"""Commented example documents for users to start from. Each is valid without changes."""

from typing import Final

_MINIMAL: Final = """\
# The shortest experiment with a verdict: 100 ms of latency for 60 seconds, on all proxies of all active nodes.
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: minimal}
spec:
  steadyState: [{name: the service answers, type: http, parameters: {url: "http://127.0.0.1:8080/"}}]
  steps: [{name: test, scenario: latency}]
"""

_PARALLEL: Final = """\
# All targets run each step together; the next step starts when the last target has finished.
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata:
  name: slow-and-failing-payments
spec:
  description: Does checkout survive slow and failing payments?
  coordinationMode: parallel
  targetNodes:
    percent: 50                   # of the active nodes, rounded up; or names, selector, count
  variables:
    url: "http://shop.example/"   # your service: --set url=URL
  load:
    - {name: users, url: "{{ url }}", requestsPerSecond: 10}
  steadyState:                    # what must be true of the service; if it breaks, all faults are reverted at once
    - name: users are served
      type: traffic
      parameters: {load: users}   # if omitted, all traffic through the proxies, including the injected errors
      expect: {maxErrorRate: 0.01}
  steps:
    - name: slow payments
      scenario: latency           # a fault type: `raftchaos fault types` lists them
      durationSeconds: 30
      parameters:
        # proxy: payments         # a proxy's name, or a list; if omitted, all proxies of the targets
        latencyMs: 300
        jitterMs: 50
    - name: failing payments
      scenario: http_error
      durationSeconds: 30
      delayBeforeSeconds: 10      # time to settle after the previous step
      continueOnFailure: true     # continue even if a node is lost
      parameters:
        statusCodes: [500, 503]
        probability: 0.2          # every fifth request
  safety:
    maxPercent: 67                # limit on the nodes with active faults, across all tasks; rounded down
    deadlineSeconds: 600          # the task ends, and its faults are reverted, after at most this long
"""

_SEQUENTIAL: Final = """\
# The nodes take turns in the order of their names. Each runs all steps, so only one node has faults at a time.
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata:
  name: rolling-resets
spec:
  description: Does every client cope with a reset connection, node by node?
  coordinationMode: sequential
  variables:
    url: "http://shop.example/"   # your service: --set url=URL
  load:
    - {name: users, url: "{{ url }}", requestsPerSecond: 10}
  steadyState:
    - name: users are served
      type: traffic
      parameters: {load: users}
      expect: {maxErrorRate: 0.01}
  steps:
    - name: resets
      scenario: reset_peer
      durationSeconds: 20
      parameters:
        probability: 0.5          # every second connection
        afterMs: 50               # time until the connection is reset
    - name: calm
      scenario: latency
      durationSeconds: 10
      parameters: {latencyMs: 20}
  safety:
    maxNodes: 1
    deadlineSeconds: 1800
"""

_LEADER_ASSIGNED: Final = """\
# The leader gives each step to the least loaded node; if that node is lost, another one takes over.
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata:
  name: somewhere-slow
spec:
  description: Does the service notice that one of its nodes is slow, whichever it is?
  coordinationMode: leaderAssigned
  # targetNodes: {selector: {zone: eu-1}}   # only nodes with this label
  variables:
    url: "http://shop.example/"   # your service: --set url=URL
  load:
    - {name: users, url: "{{ url }}", requestsPerSecond: 10}
  steadyState:
    - name: users are served
      type: traffic
      parameters: {load: users}
      expect: {maxErrorRate: 0.01, latency: {maxLatencyMs: 1500}}
  steps:
    - name: slow node
      scenario: slow-backend      # the ChaosScenario below
      durationSeconds: 30
      retries: 2                  # new attempts on other nodes
      parameters:
        latencyMs: 2000           # replaces the 300 of the scenario
    - name: failing node
      scenario: flaky-service     # a built-in scenario
      durationSeconds: 30
      retries: 2
---
apiVersion: raftchaos.io/v1
kind: ChaosScenario
metadata:
  name: slow-backend
spec:
  description: A backend that is slow and sometimes unavailable.
  faults:
    - type: latency
      parameters: {latencyMs: 300, jitterMs: 100}
    - type: http_error
      parameters: {statusCode: 503, probability: 0.05}
"""

_PEER_TO_PEER: Final = """\
# Each step is offered to all targets; the first nodes to claim a step run it.
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata:
  name: volunteers
spec:
  description: Do clients cope when any two nodes misbehave?
  coordinationMode: peerToPeer
  targetNodes:
    count: 2                      # how many nodes run each step; default 1
    onNoTargets: skip             # no active node: end the task instead of failing it
  variables:
    url: "http://shop.example/"   # your service: --set url=URL
  load:
    - {name: users, url: "{{ url }}", requestsPerSecond: 10}
  steadyState:
    - name: users are served
      type: traffic
      parameters: {load: users}
      expect: {maxErrorRate: 0.01}
  steps:
    - name: slow answers
      scenario: latency
      durationSeconds: 30
      parameters: {latencyMs: 250, direction: both}
    - name: errors
      scenario: http_error
      durationSeconds: 30
      parameters: {statusCode: 429, probability: 0.3}
  seed: 7                         # seeds every random choice; default: a hash of the name
"""

_STEADY_STATE: Final = """\
# Does the shop survive a slow payment service? Probes check the shop throughout; if it breaks, the task fails.
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata:
  name: slow-payments
spec:
  description: Does checkout survive slow payments?
  steadyState:
    - name: few requests fail     # among all requests that the peers' proxies relay
      type: traffic
      expect: {maxErrorRate: 0.01}
    - name: checkout answers
      type: http                  # docs/reference/probes.md lists the types
      parameters: {url: "http://127.0.0.1:8080/checkout"}
      expect:
        status: 200
        maxLatencyMs: 800
        body: {jsonPath: $.status, equals: ok}
  recoveryTimeoutSeconds: 30        # after the last fault; default 60
  steps:
    - name: slow payments
      scenario: latency
      durationSeconds: 60
      parameters: {latencyMs: 300}
"""

TEMPLATES: Final[dict[str, str]] = {
    "minimal": _MINIMAL,
    "parallel": _PARALLEL,
    "sequential": _SEQUENTIAL,
    "leader-assigned": _LEADER_ASSIGNED,
    "peer-to-peer": _PEER_TO_PEER,
    "steady-state": _STEADY_STATE,
}
"""The text of each example, by name."""


def descriptions() -> dict[str, str]:
    """Return the comment in the first line of each example, by name."""
    return {name: text.splitlines()[0].removeprefix("# ") for name, text in TEMPLATES.items()}
