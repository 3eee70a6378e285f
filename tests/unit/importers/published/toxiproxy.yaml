# Configurations of toxiproxy.
- {name: db_slow, listen: "[::]:8081", upstream: "localhost:5432", enabled: true}
- {name: "cache (main)", listen: "0.0.0.0:26379", upstream: "cache:6379"}
---
- name: db
  listen: 127.0.0.1:15432
  upstream: db:5432
  enabled: false
  toxics:
    - {name: a, type: latency, stream: downstream, toxicity: 1.0, attributes: {latency: 1000, jitter: 50}}
    - {name: b, type: bandwidth, attributes: {rate: 100}}
    - {name: c, type: slow_close, attributes: {delay: 500}}
    - {name: d, type: timeout, attributes: {timeout: 0}}
    - {name: e, type: reset_peer, attributes: {timeout: 100}}
    - {name: f, type: slicer, attributes: {average_size: 64, size_variation: 8, delay: 10}}
    - {name: g, type: limit_data, attributes: {bytes: 4096}}
    - {name: h, type: noop}
    - {name: i, type: made-up, attributes: {x: 1}}
    - {name: j, type: latency, toxicity: 0, attributes: {latency: "10"}}
