"""Kafka's wire protocol (https://kafka.apache.org/protocol).

- `codec` splits a stream into frames, and decodes and encodes fields according to a schema.
- `messages` defines the schemas of the requests and responses that the proxy reads.
- `filter` pairs responses with requests, and lets toxics change both.
- `address_rewrite` replaces the addresses that brokers announce.
"""
