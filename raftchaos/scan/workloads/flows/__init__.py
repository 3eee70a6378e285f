"""Flows: series of HTTP requests that depend on each other, such as filling a cart and paying for it.

The scan treats each step of a flow like any other request. The steps before it are its set-up, and those after it are
its tear-down, so neither get faults.

- `runner` takes a flow up to a step, and later to its end. It works the same for both kinds of flow.
- `sequence` is the flow that an Application declares.
- `program` is the flow that any program sends, and `relay` receives its requests.
- `discovery` runs a program twice before the scan, and `patterns` recognizes its steps in every further run.
- `values` finds what a program takes from one response for a later request.
- `prediction` works out the later reading requests of a program's run from those values.
- `service` holds all flows of a scan, and knows which connections go to the service.
"""
