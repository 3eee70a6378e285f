# The service was not healthy before, does not recover, or the fault met nobody.

- name: nobody uses the proxy, which refuses
  servers: [payments]
  run: [shop 8080 --needs http://127.0.0.1:8000/]
  experiment:
    steadyState: [{name: checkout, type: http, parameters: {url: "http://127.0.0.1:8080/"}, timeoutSeconds: 3}]
    steps: [{name: payments down, scenario: connection_refused, durationSeconds: 10, parameters: {proxy: payments}}]
  wrong: 0
  right: [inconclusive]

- name: nobody uses the proxy, which is slow
  servers: [payments]
  run: [shop 8080 --needs http://127.0.0.1:8000/]
  experiment:
    steadyState: [{name: checkout, type: http, parameters: {url: "http://127.0.0.1:8080/"}, timeoutSeconds: 3}]
    steps: [{name: slow payments, scenario: latency, durationSeconds: 10, parameters: {proxy: payments, latencyMs: 300}}]
  wrong: 0
  right: [inconclusive]

- name: new connections are refused, but the pool keeps its only one
  servers: [redis]
  run: [shop 8080 --needs redis://127.0.0.1:16379 --timeout 2 --connections 1]
  experiment:
    steadyState: [{name: cart, type: http, parameters: {url: "http://127.0.0.1:8080/"}, timeoutSeconds: 3}]
    steps: [{name: refused, scenario: connection_refused, durationSeconds: 10, parameters: {proxy: redis}}]
  wrong: 0
  right: [inconclusive]

- name: nginx has the page for ten minutes and asks nobody
  run: [shop 8000]
  proxies: {shop: 8000}
  nginx: |
    proxy_cache_path pages keys_zone=pages:1m;
    server { listen 127.0.0.1:8080; location / { proxy_pass http://127.0.0.1:18000; proxy_cache pages; proxy_cache_valid 200 10m; } }
  experiment:
    steadyState: [{name: page, type: http, parameters: {url: "http://127.0.0.1:8080/"}, timeoutSeconds: 3}]
    steps: [{name: shop down, scenario: reset_peer, durationSeconds: 10, parameters: {proxy: shop}}]
  wrong: 0
  right: [inconclusive]

- name: the shop is away for 4 of every 10 s anyway
  servers: [payments]
  run: [shop 8080 --needs http://127.0.0.1:18000/ --ill 4/10]
  experiment:
    steadyState: [{name: shop, type: http, parameters: {url: "http://127.0.0.1:8080/"}, timeoutSeconds: 3}]
    steps: [{name: harmless, scenario: latency, durationSeconds: 25, parameters: {proxy: payments, latencyMs: 1}}]
  wrong: 0.5
  right: [inconclusive]

- name: every second answer is wrong anyway
  servers: [payments]
  run: [shop 8081 --needs http://127.0.0.1:18000/]
  nginx: |
    upstream shops { random; server 127.0.0.1:8081 max_fails=0; server 127.0.0.1:8082 max_fails=0; }
    server { listen 127.0.0.1:8080; location / { proxy_pass http://shops; proxy_next_upstream off; } }
  experiment:
    steadyState: [{name: shop, type: http, parameters: {url: "http://127.0.0.1:8080/"}, intervalSeconds: 0.5, timeoutSeconds: 3}]
    steps: [{name: harmless, scenario: latency, durationSeconds: 12, parameters: {proxy: payments, latencyMs: 1}}]
  wrong: 0.5
  right: [inconclusive]

- name: the shop was never started
  servers: [payments]
  experiment:
    load: [{name: shoppers, url: "http://127.0.0.1:8080/", requestsPerSecond: 10}]
    steadyState: [{name: fast, type: traffic, parameters: {load: shoppers}, expect: {latency: {maxLatencyMs: 200}}}]
    steps: [{name: slow, scenario: latency, durationSeconds: 10, parameters: {proxy: payments}}]
  wrong: 1
  outage: 10
  right: [inconclusive]
  tells: ["^(?!.*took longer)"] # refused is not slow

- name: redis was never there
  run: [shop 8080 --needs redis://127.0.0.1:16379 --timeout 1]
  proxies: {redis: 6379}
  experiment:
    steadyState: [{name: cart, type: http, parameters: {url: "http://127.0.0.1:8080/"}, timeoutSeconds: 3}]
    steps: [{name: slow, scenario: latency, durationSeconds: 10, parameters: {proxy: redis, latencyMs: 10}}]
  wrong: 1
  outage: 10
  right: [inconclusive]

- name: since the fault one of two replicas has no connection to redis
  servers: [redis]
  run:
    - shop 8081 --needs redis://127.0.0.1:16379 --timeout 2 --fallback
    - shop 8082 --needs redis://127.0.0.1:16379 --timeout 2 --fallback 14 --never-reconnects
  nginx: |
    upstream shops { random; server 127.0.0.1:8081; server 127.0.0.1:8082; }
    server { listen 127.0.0.1:8080; location / { proxy_pass http://shops; } }
  experiment:
    recoveryTimeoutSeconds: 25
    steadyState: [{name: cart, type: http, parameters: {url: "http://127.0.0.1:8080/"}, intervalSeconds: 0.5, timeoutSeconds: 3}]
    steps: [{name: redis down, scenario: reset_peer, durationSeconds: 12, parameters: {proxy: redis}}]
  wrong: 0.5
  right: [failed]

- name: the client of redis never connects again
  servers: [redis]
  run: [shop 8080 --needs redis://127.0.0.1:16379 --timeout 2 --fallback 14 --never-reconnects]
  experiment:
    recoveryTimeoutSeconds: 20
    steadyState: [{name: cart, type: http, parameters: {url: "http://127.0.0.1:8080/"}, timeoutSeconds: 3}]
    steps: [{name: redis down, scenario: reset_peer, durationSeconds: 12, parameters: {proxy: redis}}]
  wrong: 1
  outage: 8
  right: [failed]

- name: the only question of the whole fault has no answer
  run: [shop 8080]
  proxies: {shop: 8080}
  experiment:
    recoveryTimeoutSeconds: 20
    steadyState: [{name: shop, type: http, parameters: {url: "http://127.0.0.1:18080/"}, timeoutSeconds: 30}]
    steps: [{name: silent, scenario: blackhole, durationSeconds: 15, parameters: {proxy: shop}}]
  customers: null
  wrong: 0
  right: [failed, inconclusive] # nobody was served; the user waits 30 s for an answer, and then it comes
