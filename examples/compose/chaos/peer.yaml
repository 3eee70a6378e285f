# One proxy for each dependency. Your service connects to chaos:16379 instead of redis:6379.
name: compose
proxies:
  - {name: redis, listen: "0.0.0.0:16379", upstream: "redis:6379"}
