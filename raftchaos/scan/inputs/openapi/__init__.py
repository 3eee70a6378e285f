"""The requests of a service, as its OpenAPI 3 or Swagger 2 document describes them. Only `files` performs I/O.

- `loader` turns its JSON or YAML into plain data.
- `document` interprets that, and selects its operations: one for each method of each path.
- `files` reads a document from disk, with the files to which it refers.
- `nouns` compares the names of collections, parameters and fields.
- `values` lists plausible values for a schema, and `drafts` builds the request for an operation from them.
- `encoding` turns a draft into an HTTP request.
- `safeguards` rules out the values that grant a role, force an action, or are real addresses.
- `refusals` reads what the service has to say about a request that it does not accept.
- `records` finds the identifiers of records, such as an order, in responses.
- `intents` guesses from its names what an operation does, and `key_fields` which fields may identify a record.
- `catalog` looks up the operations that create, list and delete each kind of record.
- `security` lists the ways to log in.

`raftchaos.scan.workloads.openapi` tries the requests, and makes flows of those that work.
"""
