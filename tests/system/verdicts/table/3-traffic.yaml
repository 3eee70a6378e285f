# Judged by the requests of clients, not by questions of its own.

- name: workers wait for their queue for 15 s at a time
  servers: [redis]
  run:
    - while :; do redis-cli -p 16379 blpop jobs 15; done
    - while :; do redis-cli -p 16379 blpop mails 15; done
    - redis-cli -p 16379 -r -1 -i 0.3 ping
  experiment:
    steadyState: [{name: few fail, type: traffic, parameters: {proxy: redis}, expect: {maxErrorRate: 0.05}}]
    steps: [{name: slow, scenario: latency, durationSeconds: 20, parameters: {proxy: redis, latencyMs: 5}}]
  customers: null
  wrong: 0
  right: [passed]

- name: browsers poll for 12 s at a time
  run:
    - shop 8000 --takes 12
    - while :; do curl -s 127.0.0.1:18000/; done
    - while :; do curl -s 127.0.0.1:18000/; done
    - while :; do curl -s 127.0.0.1:18080/; sleep 0.3; done
    - shop 8080
  proxies: {messages: 8000, shop: 8080}
  experiment:
    steadyState: [{name: few fail, type: traffic, expect: {maxErrorRate: 0.05}}]
    steps: [{name: slow, scenario: latency, durationSeconds: 30, parameters: {latencyMs: 5}}]
  wrong: 0
  right: [passed]

- name: one customer every 5 s, and none is served for 25 s
  servers: [payments]
  run: [shop 8080 --needs http://127.0.0.1:18000/ --connections 0]
  experiment:
    load: [{name: customers, url: "http://127.0.0.1:8080/", requestsPerSecond: 0.2, timeoutSeconds: 10}]
    steadyState: [{name: served, type: traffic, parameters: {load: customers}, expect: {maxErrorRate: 0.05}}]
    steps:
      - {name: harmless, scenario: latency, durationSeconds: 30, parameters: {latencyMs: 5}}
      - {name: gone, scenario: connection_refused, durationSeconds: 25}
  wrong: 1
  outage: 25
  right: [failed]
  tells: [refuse]

- name: three of ten customers get an error, 5 % may
  servers: [payments]
  run: [shop 8080 --needs http://127.0.0.1:18000/]
  experiment:
    load: [{name: buyers, url: "http://127.0.0.1:8080/", requestsPerSecond: 10}]
    steadyState: [{name: served, type: traffic, parameters: {load: buyers}, expect: {maxErrorRate: 0.05}}]
    steps: [{name: errors, scenario: http_error, durationSeconds: 20, parameters: {proxy: payments, probability: 0.3}}]
  wrong: 0.3
  right: [failed]
  tells: ["\\d+ (of \\d+|%)"]

- name: 3 % of the customers get an error, 20 % may
  servers: [payments]
  run: [shop 8080 --needs http://127.0.0.1:18000/]
  experiment:
    load: [{name: buyers, url: "http://127.0.0.1:8080/", requestsPerSecond: 10}]
    steadyState: [{name: served, type: traffic, parameters: {load: buyers}, expect: {maxErrorRate: 0.2}}]
    steps: [{name: errors, scenario: http_error, durationSeconds: 15, parameters: {proxy: payments, probability: 0.03}}]
  wrong: 0.05
  right: [passed]

- name: the page is fine, but payments get a storm of retries
  servers: [payments]
  run: [shop 8080 --needs http://127.0.0.1:18000/ --retries 4 --fallback]
  experiment:
    load: [{name: buyers, url: "http://127.0.0.1:8080/", requestsPerSecond: 10}]
    steadyState: [{name: served, type: traffic, parameters: {load: buyers}, expect: {maxErrorRate: 0.05}}]
    steps: [{name: errors, scenario: http_error, durationSeconds: 15, parameters: {proxy: payments}}]
    assertions: [{proxy: payments, maxRetryAmplification: 2}]
  wrong: 0
  right: [failed]

- name: an outage, and nobody said what must be true
  servers: [payments]
  run: [shop 8080 --needs http://127.0.0.1:18000/]
  experiment:
    steps: [{name: errors, scenario: http_error, durationSeconds: 10, parameters: {proxy: payments}}]
  wrong: 1
  outage: 10
  right: [observed]

- name: nginx asks the other shop when one refuses
  run: [shop 8081, shop 8082]
  proxies: {first: 8081, second: 8082}
  nginx: |
    upstream shops { server 127.0.0.1:18081 max_fails=0; server 127.0.0.1:18082 max_fails=0; }
    server { listen 127.0.0.1:8080; location / { proxy_pass http://shops; proxy_next_upstream error timeout; } }
  experiment:
    load: [{name: buyers, url: "http://127.0.0.1:8080/", requestsPerSecond: 10}]
    steadyState: [{name: served, type: traffic, parameters: {load: buyers}, expect: {maxErrorRate: 0.05}}]
    steps: [{name: first down, scenario: connection_refused, durationSeconds: 12, parameters: {proxy: first}}]
  wrong: 0
  right: [passed]

- name: both shops behind nginx refuse
  run: [shop 8081, shop 8082]
  proxies: {first: 8081, second: 8082}
  nginx: |
    upstream shops { server 127.0.0.1:18081 max_fails=0; server 127.0.0.1:18082 max_fails=0; }
    server { listen 127.0.0.1:8080; location / { proxy_pass http://shops; proxy_next_upstream error timeout; } }
  experiment:
    load: [{name: buyers, url: "http://127.0.0.1:8080/", requestsPerSecond: 10}]
    steadyState: [{name: served, type: traffic, parameters: {load: buyers}, expect: {maxErrorRate: 0.05}}]
    steps: [{name: both down, scenario: connection_refused, durationSeconds: 15}]
  wrong: 1
  outage: 15
  right: [failed]
