"""The HTTP requests of probes, loads and write audits: logins, sequences, and the checks of their responses.

- `session` logs in, and `sequence` sends requests one after the other.
- `request_rendering` inserts secrets and captured values into a request. `captures` and `cookies` take values from a
  response, and `redaction` keeps them out of failure messages.
- `response_checks` decides whether a response is good, and `response_shape` compares it with earlier ones.
  `error_signs` finds the errors that a response reports despite its status.
- `service_client` connects to services, and `response` reads their responses.
  `send_gate` lets several requests leave at the same moment.
"""
