"""The sans-I/O core of a proxied connection: events go in, and commands come out.

Nothing in this package has a socket, a clock or a random generator. Callers pass the time (CLOCK_BOOTTIME seconds), and
random decisions are hashes of a seed, so the same events always produce the same commands.

A *fault* on a proxy attaches a *toxic* to each connection that it selects. Data first passes a protocol filter, where
toxics may answer or edit messages, and then the *pipeline*, where toxics *shape* it by deciding when each byte is sent.
UPSTREAM is the direction from the client to the service, and DOWNSTREAM the opposite.

- `engine` is the state machine of one connection. Start reading here.
- `commands` defines what the engine asks its caller to do.
- `toxic` has the base classes of faults and toxics, with all hooks.
- `toxic_chain` attaches and detaches the toxics of one connection.
- `pipeline` passes bytes through the shaping toxics, each of which has a queue from `delay_queue`.
- `matcher` implements the parameters `match` and `sample`.
- `kubelet_detector` recognizes Kubernetes health probes, which can be exempt from faults.
- `hash_random` provides reproducible random numbers.
- `lru` is a bounded table for the state that a fault keeps per client.
"""
