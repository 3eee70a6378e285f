# Several steps, pulses, iterations, stages, and what others do meanwhile.

- name: a harmless step before an outage
  servers: [payments]
  run: [shop 8080 --needs http://127.0.0.1:18000/ --connections 0]
  experiment:
    steadyState: [{name: shop, type: http, parameters: {url: "http://127.0.0.1:8080/"}, timeoutSeconds: 3}]
    steps:
      - {name: harmless, scenario: latency, durationSeconds: 25, parameters: {latencyMs: 5}}
      - {name: gone, scenario: connection_refused, durationSeconds: 12}
  wrong: 1
  outage: 12
  right: [failed]
  tells: [refuse]

- name: a harmless step before an outage that is seldom asked about
  servers: [payments]
  run: [shop 8080 --needs http://127.0.0.1:18000/ --connections 0]
  experiment:
    steadyState: [{name: shop, type: http, parameters: {url: "http://127.0.0.1:8080/"}, intervalSeconds: 5, timeoutSeconds: 10}]
    steps:
      - {name: harmless, scenario: latency, durationSeconds: 30, parameters: {latencyMs: 5}}
      - {name: gone, scenario: connection_refused, durationSeconds: 11}
  wrong: 1
  outage: 11
  right: [failed, inconclusive] # two or three answers

- name: an outage beside a harmless step
  servers: [payments, redis]
  run: [shop 8080 --needs http://127.0.0.1:18000/ --connections 0, redis-cli -p 16379 -r -1 -i 0.3 ping]
  experiment:
    stepsInParallel: true
    steadyState: [{name: shop, type: http, parameters: {url: "http://127.0.0.1:8080/"}, timeoutSeconds: 3}]
    steps:
      - {name: harmless, scenario: latency, durationSeconds: 30, parameters: {proxy: redis, latencyMs: 5}}
      - {name: gone, scenario: connection_refused, delayBeforeSeconds: 8, durationSeconds: 12, parameters: {proxy: payments}}
  wrong: 1
  outage: 12
  right: [failed]
  tells: [refuse]

- name: an outage in each pulse
  servers: [payments]
  run: [shop 8080 --needs http://127.0.0.1:18000/ --connections 0]
  experiment:
    steadyState: [{name: shop, type: http, parameters: {url: "http://127.0.0.1:8080/"}, timeoutSeconds: 3}]
    steps:
      - name: flapping
        scenario: connection_refused
        durationSeconds: 40
        parameters: {proxy: payments, pulse: {activeSeconds: 9, dormantSeconds: 11}}
  wrong: 0.6
  outage: 9
  right: [failed]

- name: pulses that the page does without
  servers: [redis]
  run: [shop 8080 --needs redis://127.0.0.1:16379 --timeout 1 --fallback]
  experiment:
    steadyState: [{name: cart, type: http, parameters: {url: "http://127.0.0.1:8080/"}, timeoutSeconds: 3}]
    steps:
      - name: flapping
        scenario: reset_peer
        durationSeconds: 24
        parameters: {proxy: redis, pulse: {activeSeconds: 4, dormantSeconds: 4}}
  wrong: 0
  right: [passed]

- name: three iterations that the page does without
  servers: [redis]
  run: [shop 8080 --needs redis://127.0.0.1:16379 --timeout 1 --fallback]
  experiment:
    maxIterations: 3
    steadyState: [{name: cart, type: http, parameters: {url: "http://127.0.0.1:8080/"}, timeoutSeconds: 3}]
    steps: [{name: redis down, scenario: reset_peer, delayBeforeSeconds: 2, durationSeconds: 7, parameters: {proxy: redis}}]
  wrong: 0
  right: [passed]

- name: three iterations, and the shop crashes in one of them
  servers: [payments]
  run: [shop 8080 --needs http://127.0.0.1:18000/ --fallback --crashes 300]
  experiment:
    maxIterations: 3
    recoveryTimeoutSeconds: 15
    steadyState: [{name: shop, type: http, parameters: {url: "http://127.0.0.1:8080/home"}, timeoutSeconds: 3}]
    load: [{name: buyers, url: "http://127.0.0.1:8080/", requestsPerSecond: 8}]
    steps: [{name: errors, scenario: http_error, durationSeconds: 15, parameters: {proxy: payments}}]
  wrong: 1
  outage: 30
  right: [failed]

- name: the shop copes without one of two databases, not without both
  nodes: 2
  servers: [payments]
  run:
    - shop 8081 --needs http://127.0.0.1:18000/ --connections 0
    - shop 8082 --needs http://127.0.0.1:28000/ --connections 0
  nginx: |
    upstream shops { server 127.0.0.1:8081 max_fails=0; server 127.0.0.1:8082 max_fails=0; }
    server { listen 127.0.0.1:8080; location / { proxy_pass http://shops; proxy_next_upstream error timeout http_503; } }
  experiment:
    steadyState: [{name: shop, type: http, parameters: {url: "http://127.0.0.1:8080/"}, timeoutSeconds: 3}]
    rollout: {stages: [1, 2], holdSeconds: 5}
    steps: [{name: gone, scenario: connection_refused, durationSeconds: 12, parameters: {proxy: payments}}]
  wrong: 1
  outage: 12
  right: [failed]
  tells: [stage 2]

- name: a rollout whose second node is drained meanwhile
  nodes: 2
  servers: [payments]
  run:
    - shop 8080
    - while :; do curl -s 127.0.0.1:18000 127.0.0.1:28000; sleep 0.3; done
  experiment:
    steadyState: [{name: shop, type: http, parameters: {url: "http://127.0.0.1:8080/"}, timeoutSeconds: 3}]
    rollout: {stages: [1, 2], holdSeconds: 5}
    steps: [{name: slow, scenario: latency, durationSeconds: 12, parameters: {proxy: payments, latencyMs: 50}}]
  meanwhile: raftchaos node drain node-2
  wrong: 0
  right: [inconclusive]

- name: somebody else takes redis away meanwhile
  servers: [payments, redis]
  run:
    - shop 8080 --needs redis://127.0.0.1:16379 --timeout 1
    - while :; do curl -s 127.0.0.1:18000; sleep 0.3; done
  experiment:
    steadyState: [{name: cart, type: http, parameters: {url: "http://127.0.0.1:8080/"}, timeoutSeconds: 3}]
    steps: [{name: slow payments, scenario: latency, durationSeconds: 25, parameters: {proxy: payments, latencyMs: 50}}]
  meanwhile: raftchaos fault inject reset_peer --node node-1 --set proxy=redis --duration 12
  wrong: 1
  outage: 12
  right: [inconclusive]

- name: the leader is restarted meanwhile, payments are a little slow
  nodes: 3
  servers: [payments]
  run: [shop 8080 --needs http://127.0.0.1:28000/]
  experiment:
    targetNodes: {names: [node-2]}
    steadyState: [{name: shop, type: http, parameters: {url: "http://127.0.0.1:8080/"}, timeoutSeconds: 3}]
    steps: [{name: slow, scenario: latency, durationSeconds: 20, parameters: {proxy: payments, latencyMs: 50}}]
  restarts: node-1
  wrong: 0
  right: [passed]

- name: the leader is restarted meanwhile, payments are down
  nodes: 3
  servers: [payments]
  run: [shop 8080 --needs http://127.0.0.1:28000/]
  experiment:
    targetNodes: {names: [node-2]}
    steadyState: [{name: shop, type: http, parameters: {url: "http://127.0.0.1:8080/"}, timeoutSeconds: 3}]
    steps: [{name: down, scenario: http_error, durationSeconds: 20, parameters: {proxy: payments, statusCode: 503}}]
  restarts: node-1
  wrong: 1
  outage: 20
  right: [failed]

- name: the leader is restarted before the fault, payments are down
  nodes: 3
  servers: [payments]
  run: [shop 8080 --needs http://127.0.0.1:28000/]
  experiment:
    targetNodes: {names: [node-2]}
    steadyState: [{name: shop, type: http, parameters: {url: "http://127.0.0.1:8080/"}, timeoutSeconds: 3}]
    steps: [{name: down, scenario: http_error, durationSeconds: 20, parameters: {proxy: payments, statusCode: 503}}]
  restarts: node-1
  when: pending
  wrong: 1
  outage: 20
  right: [failed]

- name: the leader is restarted after the fault, payments were a little slow
  nodes: 3
  servers: [payments]
  run: [shop 8080 --needs http://127.0.0.1:28000/]
  experiment:
    targetNodes: {names: [node-2]}
    steadyState: [{name: shop, type: http, parameters: {url: "http://127.0.0.1:8080/"}, timeoutSeconds: 3}]
    steps: [{name: slow, scenario: latency, durationSeconds: 20, parameters: {proxy: payments, latencyMs: 50}}]
  restarts: node-1
  when: recovering
  wrong: 0
  right: [passed]

- name: the peer that breaks things is restarted meanwhile
  nodes: 2
  servers: [payments]
  run:
    - shop 8080
    - while :; do curl -s 127.0.0.1:28000; sleep 0.3; done
  experiment:
    targetNodes: {names: [node-2]}
    steadyState: [{name: shop, type: http, parameters: {url: "http://127.0.0.1:8080/"}, timeoutSeconds: 3}]
    steps: [{name: slow, scenario: latency, durationSeconds: 20, parameters: {proxy: payments, latencyMs: 50}}]
  restarts: node-2
  wrong: 0
  right: [inconclusive]
