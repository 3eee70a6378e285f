"""Importers that translate the experiments of Chaos Mesh, mockforge.io and toxiproxy into raftchaos documents.

A *source document* is a YAML or JSON document of another tool. A *translator* is a function that reads the fields of a
source document and returns raftchaos documents. Reading a field *consumes* (removes) it.

No field is dropped silently. A field that is not translated exactly gets a *remark*, a note for the user that gives the
file and line. The remark marks the field as *lost* (not carried over), *approximated* (for the user to check) or
*ignored* (irrelevant to the experiment). DESIGN.md explains this design.

The shared modules are:

- `dispatch` is the entry point. It recognizes the tool and calls its translator.
- `source_document` parses source documents and tracks which of their fields have been consumed.
- `ignored_fields` lists the fields that a translator may ignore.
- `builder` turns a timeline of faults into a valid experiment.
- `units`, `pods`, `http_requests` and `stress_ng` translate quantities, pod selectors, HTTP requests and stressors.

The translators are:

- `chaos_mesh`, `chaos_mesh_physical` and `chaos_mesh_workflow` for the resources of Chaos Mesh.
- `mockforge` for the chaos orchestrations of mockforge.io.
- `toxiproxy` for the configuration and the state of toxiproxy.
"""
