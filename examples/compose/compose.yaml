# An ordinary project, which knows nothing of raftchaos. docs/guides/docker-compose.md scans it.
services:
  shop:
    image: python:3.15-slim
    command: [python3, /shop.py]
    init: true
    environment:
      REDIS: redis:6379
      REDIS_TIMEOUT_SECONDS: "${REDIS_TIMEOUT_SECONDS:-60}"
    volumes: ["./shop.py:/shop.py:ro"]
    ports: ["127.0.0.1:8080:8080"]
    depends_on: [redis]
  redis:
    image: redis:7
