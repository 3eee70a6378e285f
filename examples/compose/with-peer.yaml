# A shop, its Redis, and a peer between them: docs/guides/docker-compose.md says what to do with it.
services:
  shop:
    image: python:3.15-slim
    command: [python3, /shop.py]
    environment:
      REDIS: chaos:16379                # the proxy, instead of redis:6379
      REDIS_TIMEOUT_SECONDS: "${REDIS_TIMEOUT_SECONDS:-0.5}"
    volumes: ["./shop.py:/shop.py:ro"]
    ports: ["127.0.0.1:8080:8080"]
    depends_on: {chaos: {condition: service_healthy}}
  redis:
    image: redis:7
  chaos:
    image: raftchaos:0.6.0
    build: {context: ../.., dockerfile: deploy/Dockerfile}
    command: [peer, --config, /chaos/peer.yaml]
    working_dir: /chaos
    volumes: ["./chaos:/chaos:ro"]
    healthcheck: {test: [CMD, raftchaos, status], interval: 3s, timeout: 10s, retries: 20}
    depends_on: [redis]
