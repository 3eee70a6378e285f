# How strong may the fault be? The limit is known.

- name: the shop waits 1.1 s for payments
  servers: [payments]
  run: [shop 8080 --needs http://127.0.0.1:18000/ --timeout 1.1]
  experiment:
    steadyState: [{name: checkout, type: http, parameters: {url: "http://127.0.0.1:8080/"}, timeoutSeconds: 3}]
    steps:
      - name: slower payments
        scenario: latency
        durationSeconds: 15
        parameters: {proxy: payments}
        bisect: {parameter: latencyMs, from: 300, to: 5000}
  wrong: 1
  outage: 15
  right: [passed]
  tells: ["survives latencyMs ([6-9]\\d\\d|10\\d\\d)\\b"]

- name: the weakest fault of a search is too strong already
  servers: [payments]
  run: [shop 8080 --needs http://127.0.0.1:18000/]
  experiment:
    steadyState:
      - {name: checkout, type: http, parameters: {url: "http://127.0.0.1:8080/"}, expect: {maxLatencyMs: 2000}, timeoutSeconds: 3}
    steps:
      - name: slower payments
        scenario: latency
        durationSeconds: 20
        parameters: {proxy: payments}
        bisect: {parameter: latencyMs, from: 2500, to: 4500}
  wrong: 1
  outage: 40
  right: [failed]
  tells: ["breaks at (latencyMs )?2500"]

- name: stages that are too short to tell
  servers: [payments]
  run: [shop 8080 --needs http://127.0.0.1:18000/]
  experiment:
    steadyState:
      - {name: checkout, type: http, parameters: {url: "http://127.0.0.1:8080/"}, expect: {maxLatencyMs: 2000}, timeoutSeconds: 3}
    steps:
      - name: slower payments
        scenario: latency
        durationSeconds: 8
        parameters: {proxy: payments}
        bisect: {parameter: latencyMs, from: 2500, to: 4500}
  wrong: 1
  outage: 16
  right: [refused, failed, inconclusive] # 8 s are more than nothing; it survives none of this
  tells: ["^(?!.*survives)"]

- name: the shop survives all that is searched
  servers: [redis]
  run: [shop 8080 --needs redis://127.0.0.1:16379 --timeout 0.2 --fallback]
  experiment:
    steadyState: [{name: cart, type: http, parameters: {url: "http://127.0.0.1:8080/"}, timeoutSeconds: 3}]
    steps:
      - name: slower redis
        scenario: latency
        durationSeconds: 12
        parameters: {proxy: redis}
        bisect: {parameter: latencyMs, from: 100, to: 1000}
  wrong: 0
  right: [passed]
  tells: ["survives latencyMs up to 1000"]

- name: the shop breaks only after 15 s of a stage
  servers: [payments]
  run: [shop 8080 --needs http://127.0.0.1:18000/ --timeout 1 --fallback 15]
  experiment:
    load: [{name: buyers, url: "http://127.0.0.1:8080/", requestsPerSecond: 5}]
    steadyState: [{name: served, type: traffic, parameters: {load: buyers}, expect: {maxErrorRate: 0.1}}]
    steps:
      - name: slower payments
        scenario: latency
        durationSeconds: 40
        parameters: {proxy: payments}
        bisect: {parameter: latencyMs, from: 30000, to: 60000}
  wrong: 1
  outage: 65
  right: [failed]
  tells: ["breaks at (latencyMs )?30000"]

- name: the node of a search is drained amid it
  nodes: 2
  servers: [payments]
  run: [shop 8080 --needs http://127.0.0.1:28000/ --timeout 2]
  experiment:
    targetNodes: {names: [node-2]}
    steadyState: [{name: checkout, type: http, parameters: {url: "http://127.0.0.1:8080/"}, timeoutSeconds: 3}]
    steps:
      - name: slower payments
        scenario: latency
        durationSeconds: 12
        parameters: {proxy: payments}
        bisect: {parameter: latencyMs, from: 100, to: 60000}
  meanwhile: raftchaos node drain node-2
  wrong: 0
  right: [inconclusive]
  tells: ["^(?!.*up to 60000)"]
