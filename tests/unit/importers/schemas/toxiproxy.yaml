# The fields of toxiproxy 2.12.
- name: !or [a, b]
  listen: !or [":1", ":2"]
  upstream: !or ["a:1", "a:2"]
  enabled: !or [true, false]
  Logger: !or [{a: b}, {a: c}]
  toxics:
    - name: !or [a, b]
      type: !or [latency, timeout]
      stream: !or [downstream, upstream]
      toxicity: !or [1, 0.5]
      attributes: {latency: !or [10, 20], jitter: !or [1, 2]}
    - {type: bandwidth, attributes: {rate: !or [1, 2]}}
    - {type: slow_close, attributes: {delay: !or [1, 2]}}
    - {type: timeout, attributes: {timeout: !or [1, 2]}}
    - {type: reset_peer, attributes: {timeout: !or [1, 2]}}
    - {type: slicer, attributes: {average_size: !or [10, 20], size_variation: !or [1, 2], delay: !or [1, 2]}}
    - {type: limit_data, attributes: {bytes: !or [1, 2]}}
