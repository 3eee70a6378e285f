"""The results of experiments, as the HTTP API presents them. Nothing here performs I/O.

The API server uses these classes to decode requests and encode responses. The Python client returns them, so their
fields are part of the public interface. `openapi.json` is generated from them, so their docstrings appear in the API
reference. Field names are converted to camelCase in JSON.

A class whose name ends in `Body` is a request. A *view* is the public form of something that the cluster stores.

- `tasks` covers validating, previewing, submitting and inspecting tasks, and `report` covers a task's report.
- `timeline` is the part of a report that says what each watcher saw in each second.
- `diagnosis` defines the causes of a failure that a report can name.
- `redaction` removes secrets from experiments before they are shown, and `request_names` names their requests.

The command line imports these classes at startup, so they must need no third-party library other than msgspec.
"""
