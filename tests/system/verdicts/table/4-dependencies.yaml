# A page needs a server, and that is slow, away, or silent.

- name: redis is slow, the page is fast enough
  servers: [redis]
  run: [shop 8080 --needs redis://127.0.0.1:16379 --timeout 2]
  experiment:
    steadyState:
      - {name: cart, type: http, parameters: {url: "http://127.0.0.1:8080/"}, expect: {maxLatencyMs: 1500}, timeoutSeconds: 3}
    steps: [{name: slow, scenario: latency, durationSeconds: 12, parameters: {proxy: redis, latencyMs: 200}}]
  wrong: 0
  right: [passed]

- name: redis is down, the page needs it
  servers: [redis]
  run: [shop 8080 --needs redis://127.0.0.1:16379 --timeout 2]
  experiment:
    steadyState: [{name: cart, type: http, parameters: {url: "http://127.0.0.1:8080/"}, timeoutSeconds: 3}]
    steps: [{name: redis down, scenario: reset_peer, durationSeconds: 15, parameters: {proxy: redis}}]
  wrong: 1
  outage: 15
  right: [failed]

- name: redis is down, the page does without
  servers: [redis]
  run: [shop 8080 --needs redis://127.0.0.1:16379 --timeout 2 --fallback]
  experiment:
    steadyState: [{name: cart, type: http, parameters: {url: "http://127.0.0.1:8080/"}, timeoutSeconds: 3}]
    steps: [{name: redis down, scenario: reset_peer, durationSeconds: 12, parameters: {proxy: redis}}]
  wrong: 0
  right: [passed]

- name: redis hangs, the client waits for ever
  servers: [redis]
  run: [shop 8080 --needs redis://127.0.0.1:16379 --fallback]
  experiment:
    steadyState: [{name: cart, type: http, parameters: {url: "http://127.0.0.1:8080/"}, timeoutSeconds: 3}]
    steps: [{name: redis hangs, scenario: blackhole, durationSeconds: 18, parameters: {proxy: redis}}]
  wrong: 1
  outage: 18
  right: [failed]

- name: redis hangs, the client gives up soon and does without
  servers: [redis]
  run: [shop 8080 --needs redis://127.0.0.1:16379 --timeout 0.3 --fallback]
  experiment:
    steadyState: [{name: cart, type: http, parameters: {url: "http://127.0.0.1:8080/"}, timeoutSeconds: 3}]
    steps: [{name: redis hangs, scenario: blackhole, durationSeconds: 12, parameters: {proxy: redis}}]
  wrong: 0
  right: [passed]

- name: payments take 3 s, 2 are allowed
  servers: [payments]
  run: [shop 8080 --needs http://127.0.0.1:18000/]
  experiment:
    steadyState:
      - {name: checkout, type: http, parameters: {url: "http://127.0.0.1:8080/"}, expect: {maxLatencyMs: 2000}, timeoutSeconds: 6}
    steps: [{name: slow payments, scenario: latency, durationSeconds: 20, parameters: {proxy: payments, latencyMs: 3000}}]
  wrong: 1
  outage: 20
  right: [failed]

- name: three of ten payments fail
  servers: [payments]
  run: [shop 8080 --needs http://127.0.0.1:18000/]
  experiment:
    steadyState:
      - {name: checkout, type: http, parameters: {url: "http://127.0.0.1:8080/"}, intervalSeconds: 0.5, timeoutSeconds: 3}
    steps: [{name: errors, scenario: http_error, durationSeconds: 25, parameters: {proxy: payments, probability: 0.3}}]
  wrong: 0.3
  right: [failed]

- name: three of ten payments fail, the shop tries again
  servers: [payments]
  run: [shop 8080 --needs http://127.0.0.1:18000/ --retries 6]
  experiment:
    steadyState:
      - {name: checkout, type: http, parameters: {url: "http://127.0.0.1:8080/"}, intervalSeconds: 0.5, timeoutSeconds: 3}
    steps: [{name: errors, scenario: http_error, durationSeconds: 15, parameters: {proxy: payments, probability: 0.3}}]
  wrong: 0
  right: [passed]

- name: one of two replicas cannot do without redis
  servers: [redis]
  run:
    - shop 8081 --needs redis://127.0.0.1:16379 --timeout 2 --fallback
    - shop 8082 --needs redis://127.0.0.1:16379 --timeout 2
  nginx: |
    upstream shops { random; server 127.0.0.1:8081; server 127.0.0.1:8082; }
    server { listen 127.0.0.1:8080; location / { proxy_pass http://shops; } }
  experiment:
    steadyState: [{name: cart, type: http, parameters: {url: "http://127.0.0.1:8080/"}, intervalSeconds: 0.5, timeoutSeconds: 3}]
    steps: [{name: redis down, scenario: reset_peer, durationSeconds: 20, parameters: {proxy: redis}}]
  wrong: 0.5
  right: [failed]

- name: payments are down, the home page does not need them
  servers: [payments]
  run: [shop 8080 --needs http://127.0.0.1:18000/]
  experiment:
    steadyState: [{name: home, type: http, parameters: {url: "http://127.0.0.1:8080/home"}, timeoutSeconds: 3}]
    load: [{name: buyers, url: "http://127.0.0.1:8080/", requestsPerSecond: 4}]
    steps: [{name: no payments, scenario: reset_peer, durationSeconds: 12, parameters: {proxy: payments}}]
  customers: /home
  wrong: 0
  right: [passed]

- name: payments hang, and all threads of the shop with them
  servers: [payments]
  run: [shop 8080 --needs http://127.0.0.1:18000/ --threads 4]
  experiment:
    steadyState: [{name: home, type: http, parameters: {url: "http://127.0.0.1:8080/home"}, timeoutSeconds: 3}]
    load: [{name: buyers, url: "http://127.0.0.1:8080/", requestsPerSecond: 4}]
    steps: [{name: payments hang, scenario: blackhole, durationSeconds: 20, parameters: {proxy: payments}}]
  customers: /home
  wrong: 1
  outage: 19
  right: [failed]

- name: the copy of the cart is good for 6 s of 22
  servers: [redis]
  run: [shop 8080 --needs redis://127.0.0.1:16379 --timeout 1 --fallback 6]
  experiment:
    steadyState: [{name: cart, type: http, parameters: {url: "http://127.0.0.1:8080/"}, timeoutSeconds: 3}]
    steps: [{name: redis down, scenario: reset_peer, durationSeconds: 22, parameters: {proxy: redis}}]
  wrong: 1
  outage: 16
  right: [failed]

- name: nginx serves old pages while the shop is away
  run: [shop 8000]
  proxies: {shop: 8000}
  nginx: |
    proxy_cache_path pages keys_zone=pages:1m;
    server {
      listen 127.0.0.1:8080;
      location / {
        proxy_pass http://127.0.0.1:18000; proxy_read_timeout 1s;
        proxy_cache pages; proxy_cache_valid 200 1s; proxy_cache_use_stale error timeout http_503;
      }
    }
  experiment:
    steadyState: [{name: page, type: http, parameters: {url: "http://127.0.0.1:8080/"}, timeoutSeconds: 3}]
    steps: [{name: shop down, scenario: connection_refused, durationSeconds: 12, parameters: {proxy: shop}}]
  customers: null # They would refresh the cache, so that no request of the probe might ever reach the shop.
  wrong: 0
  right: [passed]

- name: the circuit breaker opens after three errors
  servers: [payments]
  run: [shop 8080 --needs http://127.0.0.1:18000/ --breaker 3]
  experiment:
    steadyState: [{name: checkout, type: http, parameters: {url: "http://127.0.0.1:8080/"}, timeoutSeconds: 3}]
    load: [{name: buyers, url: "http://127.0.0.1:8080/", requestsPerSecond: 10}]
    steps: [{name: errors, scenario: http_error, durationSeconds: 18, parameters: {proxy: payments}}]
    assertions: [{proxy: payments, maxBreakerTripSeconds: 10}]
  wrong: 1
  outage: 0.5
  right: [passed]

- name: postgresql is slow, the page is fast enough
  servers: [postgresql]
  run: ["shop 8080 --needs postgresql://shop@127.0.0.1:15432/postgres --timeout 2"]
  experiment:
    steadyState: [{name: orders, type: http, parameters: {url: "http://127.0.0.1:8080/"}, timeoutSeconds: 3}]
    steps: [{name: slow, scenario: latency, durationSeconds: 12, parameters: {proxy: postgresql, latencyMs: 100}}]
  wrong: 0
  right: [passed]

- name: postgresql is down, the page needs it
  servers: [postgresql]
  run: ["shop 8080 --needs postgresql://shop@127.0.0.1:15432/postgres --timeout 1"]
  experiment:
    steadyState: [{name: orders, type: http, parameters: {url: "http://127.0.0.1:8080/"}, timeoutSeconds: 3}]
    steps: [{name: no database, scenario: reset_peer, durationSeconds: 15, parameters: {proxy: postgresql}}]
  wrong: 1
  outage: 18
  right: [failed]

- name: a big page over a thin line
  run: [shop 8080 --bytes 200000]
  proxies: {shop: 8080}
  experiment:
    steadyState:
      - {name: page, type: http, parameters: {url: "http://127.0.0.1:18080/"}, expect: {maxLatencyMs: 2000}, timeoutSeconds: 5}
    steps: [{name: thin, scenario: bandwidth, durationSeconds: 20, parameters: {proxy: shop, kilobytesPerSecond: 20}}]
  customers: null
  wrong: 0
  right: [failed]

- name: a small page over a thin line
  run: [shop 8080 --bytes 2000]
  proxies: {shop: 8080}
  experiment:
    steadyState:
      - {name: page, type: http, parameters: {url: "http://127.0.0.1:18080/"}, expect: {maxLatencyMs: 2000}, timeoutSeconds: 5}
    steps: [{name: thin, scenario: bandwidth, durationSeconds: 12, parameters: {proxy: shop, kilobytesPerSecond: 20}}]
  customers: null
  wrong: 0
  right: [passed]
