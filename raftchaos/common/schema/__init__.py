"""A small framework for declaring documents, and for validating them with precise error messages.

A *model* is a subclass of `SpecModel` that declares one mapping of a document. The annotations of its fields are the
single source for validation, JSON schemas and reference pages. A *violation* is a rule that a value breaks, expressed
as data. A *problem* is a violation together with its file, path and line. Validation continues after the first problem,
so that a user sees all of them at once.

- `base` defines `SpecModel` and the annotations of its fields. Start reading here.
- `syntax` parses YAML and JSON, and explains their errors. `yaml_loader` makes plain data, with each value's line.
- `yaml_writer` turns plain data back into YAML.
- `validator` builds models from plain data, and reports the problems.
- `violations` defines the violations, `errors` locates and collects them, and `error_text` puts them into words.
- `json_schema` generates JSON schemas from models.
- `values` and `names` define constrained types that many models use.
- `secrets` declares which fields are secret, and redacts them.
- `expressions` evaluates `{{ ... }}` and conditions in a sandbox.
- `safe_regex` and `json_paths` match the patterns and queries that users write.
- `api_body`, `fault_type` and `reason` have the base classes of API bodies, fault parameters and reasons.
- `plugin_command` is the type of a parameter that holds a command line.
"""
