"""The data model of raftchaos: the documents that users write, and the records that a cluster keeps.

This package does no I/O.

An experiment passes through three forms. A *document* is the YAML or JSON that a user writes. Validation turns it into
a *resolved experiment*, in which every reference is looked up and every default is filled in. Once a cluster accepts
the resolved experiment, it becomes a task, which consists of one run per step and node. To follow this path, start at
`loader`.

- `schema` is the framework for declaring and validating documents. It knows nothing about experiments.
- `spec` declares the sections of a document, and `validation` checks the rules that span several of them.
- `state` has the records of the replicated state: resolved experiments, tasks, runs, nodes and schedules.
- `faults` and `probes` declare the parameters of each fault type and probe type.
- `reasons` and `explanations` represent why a task ended as it did, and `api` has the bodies of the HTTP API.
- `loader` has the entry points that parse, validate and resolve documents.
- `redaction` removes secrets from experiments before they are shown, and `request_names` names their requests.
- `destructive_requests` recognizes the requests that are sent only if the user names them.
- `builtin_scenarios` has ready-made groups of faults, and `templates` has example documents.
- `catalog_text` describes faults for users, and `cron` computes when a schedule is due.
- `load_parameters`, `kubelet_probes`, `notifiers`, `proxy_statistics` and `sse` are small definitions that several
  other packages share.
- `recorded_metrics` has the names, units and objectives of the metrics that a peer records.
- `safe_regex` and `json_paths` match the patterns and queries that users write, in bounded time.
- `unsupported_formats` recognizes the documents of other chaos tools.
"""
