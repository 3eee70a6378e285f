# A process is killed or frozen. What starts it again is a loop of the shell.

- name: the shop is killed and back in a second
  run: ["while :; do shop 8080; sleep 0.5; done"]
  experiment:
    steadyState: [{name: shop, type: http, parameters: {url: "http://127.0.0.1:8080/"}, timeoutSeconds: 3}]
    steps: [{name: kill, scenario: process_kill, durationSeconds: 15, parameters: {port: 8080}}]
  wrong: 1
  outage: 1
  right: [passed]

- name: the shop is killed and back after 15 s
  run: ["while :; do shop 8080; sleep 15; done"]
  experiment:
    steadyState: [{name: shop, type: http, parameters: {url: "http://127.0.0.1:8080/"}, timeoutSeconds: 3}]
    steps: [{name: kill, scenario: process_kill, durationSeconds: 30, parameters: {port: 8080}}]
  wrong: 1
  outage: 15
  right: [failed]

- name: the shop is killed and never back
  run: [shop 8080]
  experiment:
    recoveryTimeoutSeconds: 15
    steadyState: [{name: shop, type: http, parameters: {url: "http://127.0.0.1:8080/"}, timeoutSeconds: 3}]
    steps: [{name: kill, scenario: process_kill, durationSeconds: 15, parameters: {port: 8080}}]
  wrong: 1
  outage: 10
  right: [failed]

- name: the shop is back at once but has to warm up
  run: ["while :; do shop 8080 --warms-up 14; done"]
  experiment:
    steadyState: [{name: shop, type: http, parameters: {url: "http://127.0.0.1:8080/"}, timeoutSeconds: 3}]
    steps: [{name: kill, scenario: process_kill, durationSeconds: 30, parameters: {port: 8080}}]
  wrong: 1
  outage: 14
  right: [failed]

- name: the shop is back after 8 s, 20 are allowed
  run: ["while :; do shop 8080; sleep 8; done"]
  experiment:
    steadyState:
      - {name: shop, type: http, parameters: {url: "http://127.0.0.1:8080/"}, timeoutSeconds: 3, maxOutageSeconds: 20}
    steps: [{name: kill, scenario: process_kill, durationSeconds: 30, parameters: {port: 8080}}]
  wrong: 1
  outage: 8
  right: [passed]

- name: a process is killed that the shop does not need
  run:
    - shop 8080
    - "while :; do shop 8090; sleep 1; done"
  experiment:
    steadyState: [{name: shop, type: http, parameters: {url: "http://127.0.0.1:8080/"}, intervalSeconds: 5, timeoutSeconds: 5}]
    steps: [{name: kill, scenario: process_kill, durationSeconds: 15, parameters: {port: 8090}}]
  wrong: 0
  right: [passed]

- name: one of two shops is killed, nginx takes the other
  run:
    - shop 8081
    - "while :; do shop 8082; sleep 3; done"
  nginx: |
    upstream shops { random; server 127.0.0.1:8081; server 127.0.0.1:8082; }
    server { listen 127.0.0.1:8080; location / { proxy_pass http://shops; proxy_next_upstream error timeout; } }
  experiment:
    steadyState: [{name: shop, type: http, parameters: {url: "http://127.0.0.1:8080/"}, timeoutSeconds: 3}]
    steps: [{name: kill, scenario: process_kill, durationSeconds: 15, parameters: {port: 8082}}]
  wrong: 0
  right: [passed]

- name: one of two shops is killed for good, nginx still asks it
  run: [shop 8081, shop 8082]
  nginx: |
    upstream shops { random; server 127.0.0.1:8081 max_fails=0; server 127.0.0.1:8082 max_fails=0; }
    server { listen 127.0.0.1:8080; location / { proxy_pass http://shops; proxy_next_upstream off; } }
  experiment:
    recoveryTimeoutSeconds: 15
    steadyState: [{name: shop, type: http, parameters: {url: "http://127.0.0.1:8080/"}, intervalSeconds: 0.5, timeoutSeconds: 3}]
    steps: [{name: kill, scenario: process_kill, durationSeconds: 15, parameters: {port: 8082}}]
  wrong: 0.5
  right: [failed]

- name: redis is killed and back at once, its client tries again
  run:
    - "while :; do redis-server --save ''; sleep 0.3; done"
    - shop 8080 --needs redis://127.0.0.1:6379 --timeout 2 --retries 8
  experiment:
    steadyState: [{name: cart, type: http, parameters: {url: "http://127.0.0.1:8080/"}, timeoutSeconds: 5}]
    steps: [{name: kill redis, scenario: process_kill, durationSeconds: 15, parameters: {port: 6379}}]
  wrong: 0
  right: [passed]

- name: the shop is frozen for 15 s
  run: [shop 8080]
  experiment:
    steadyState: [{name: shop, type: http, parameters: {url: "http://127.0.0.1:8080/"}, timeoutSeconds: 3}]
    steps: [{name: frozen, scenario: process_pause, durationSeconds: 15, parameters: {port: 8080}}]
  wrong: 1
  outage: 15
  right: [failed]

- name: redis is frozen, the page does without
  servers: [redis]
  run: [shop 8080 --needs redis://127.0.0.1:6379 --timeout 0.3 --fallback]
  experiment:
    steadyState: [{name: cart, type: http, parameters: {url: "http://127.0.0.1:8080/"}, timeoutSeconds: 3}]
    steps: [{name: frozen redis, scenario: process_pause, durationSeconds: 12, parameters: {port: 6379}}]
  wrong: 0
  right: [passed]

- name: the shop crashes under errors of payments and stays away
  servers: [payments]
  run: [shop 8080 --needs http://127.0.0.1:18000/ --crashes 5]
  experiment:
    recoveryTimeoutSeconds: 15
    steadyState: [{name: shop, type: http, parameters: {url: "http://127.0.0.1:8080/home"}, timeoutSeconds: 3}]
    steps: [{name: errors, scenario: http_error, durationSeconds: 12, parameters: {proxy: payments}}]
  wrong: 1
  outage: 20
  right: [failed]

- name: the shop crashes, which looks like an open circuit breaker
  servers: [payments]
  run: [shop 8080 --needs http://127.0.0.1:18000/ --crashes 5]
  experiment:
    load: [{name: buyers, url: "http://127.0.0.1:8080/", requestsPerSecond: 10}]
    steps: [{name: errors, scenario: http_error, durationSeconds: 15, parameters: {proxy: payments}}]
    assertions: [{proxy: payments, maxBreakerTripSeconds: 10}]
  wrong: 1
  outage: 20
  right: [failed, inconclusive, observed] # nobody said what must be true of the shop; it is dead
