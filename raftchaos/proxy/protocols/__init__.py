"""Parsers and filters for the application protocols that the proxy understands.

A *protocol filter* (Envoy's term) parses both directions of one connection, so that toxics can act on messages rather
than on bytes. Filters do no I/O: they receive data and the current time, and append commands to a list.

A connection is parsed from its first byte, even without a fault, because a fault may start at any time and must then
know where the next message begins. Every connection starts as HTTP/1.1. Another filter takes over after an upgrade, or
if the first bytes identify another protocol. A connection that no filter can parse is *opaque*: its bytes are relayed
unchanged, and faults that need messages count it as skipped.

An *exchange* is a request with its response. Parsers do not wait for complete messages. They yield *fragments*,
consecutive bytes of one message, and buffer only what they need in order to continue, such as an incomplete header.

- `base` defines `ProtocolFilter`, and `detect` selects the filter for a new connection.
- `first_bytes` decides whether a connection that is said to be HTTP really is.
- `request_response` is the common base of the filters for databases and brokers.
- `address_rewrite` is the base for replacing the addresses that the servers of a cluster announce.
- `sql_names` and `sql_statements` read the keywords of SQL, for statistics and faults. `sql_parser` reads whole
  statements, and only for a scan.
- `http_calls`, `sql_calls`, `opaque_calls` and the protocols' modules `calls` describe requests as calls.
- `http1`, `http2`, `websocket`, `amqp`, `redis`, `postgres`, `mysql`, `mongodb`, `kafka` and `smtp` each implement
  one protocol.
"""
