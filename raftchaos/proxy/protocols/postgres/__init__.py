"""PostgreSQL's frontend/backend protocol, version 3 (https://www.postgresql.org/docs/current/protocol.html).

`codec` parses and encodes messages, and `filter` tracks statements and makes them fail with a chosen error.
"""
