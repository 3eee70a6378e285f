"""The sans-I/O core of a proxied connection: events go in, and commands come out.

Nothing in this package has a socket, a clock or a random generator. Callers pass the time (CLOCK_BOOTTIME seconds), and
random decisions are hashes of a seed, so the same events always produce the same commands.

A fault on a proxy attaches a toxic to each connection that it selects. Data first passes a protocol filter, where
toxics may answer or edit messages, and then the *pipeline*, where toxics *shape* it by deciding when each byte is sent.
UPSTREAM is the direction from the client to the service, and DOWNSTREAM the opposite.

- `engine` is the state machine of one connection. Start reading here.
- `toxic_chain` attaches and detaches the toxics of one connection.
- `kubelet_detector` recognizes Kubernetes health probes, which can be exempt from faults.

`raftchaos.proxy.commands` defines the commands, and `raftchaos.proxy.toxics` the toxics and the pipeline.
"""
