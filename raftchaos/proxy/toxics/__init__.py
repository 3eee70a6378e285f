"""The interface between faults and connections: the hooks of a toxic, what they receive, and how their results apply.

`raftchaos.proxy.faults` implements the hooks. The protocol filters and the engine call them. Nothing here has a socket,
a clock or a random generator.

- `toxic` has the base classes of faults and toxics, with all hooks. Start reading here.
- `exchange` and `http2_stream` hold the state of one HTTP request, which hooks receive.
- `pipeline` passes bytes through the toxics that shape them, each of which has a queue from `delay_queue`.
- `call_tracker` takes the calls that filters report to the toxics. Its docstring says what a new protocol has to do.
- `call_toxic` limits a fault that acts on bytes, such as `latency`, to the bytes of the selected calls.
- `matcher` implements the parameters `match` and `sample`.
- `hash_random` provides reproducible random numbers.
- `lru` is a bounded table for the state that a fault keeps per client.
"""
