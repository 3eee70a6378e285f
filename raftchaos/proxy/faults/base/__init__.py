"""The base classes for the common kinds of proxy faults.

Each fault is a `TrafficFault`. It selects traffic, and creates a `Toxic` to hold its state on each connection.
Connections are numbered from the moment of injection. Random decisions are hashes of the seed and the connection
number, so they are reproducible.

- `connection`: faults that affect whole connections, regardless of their protocol.
- `http`: faults that affect single HTTP requests. Those of `http_edit` edit requests or responses in transit.
- `refusal`: faults that answer requests with the errors that a real server would send. `sql` does so for statements.
"""
