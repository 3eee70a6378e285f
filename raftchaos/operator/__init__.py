"""The Kubernetes operator, which runs the experiments that are defined as custom resources.

The operator is a client of the *cluster*, which here always means the group of running raftchaos instances (peers), not
Kubernetes. The operator submits each ChaosOrchestration resource to the cluster as a single task or a schedule, and
mirrors the progress into the resource's status. The operator keeps no state of its own. A finalizer keeps a resource
from being deleted before its faults are reverted.

- `main` starts the components, and `controller` runs the reconciliation loop.
- `reconcile` chooses the next action for a resource, and `schedules` handles the resources that have a schedule.
- `suite_controller` saves each ChaosSuite resource as a suite, and `suite_status` mirrors its runs.
- `removal` ends all faults and removes the finalizers before `helm uninstall` deletes the operator.
- `informer` caches the resources, `api_client` talks to the Kubernetes API server, and `leader_election` picks the
  active replica of the operator.
- `admission` is the webhook that checks resources when they are applied. `server` serves the webhook along with health
  checks and `metrics`, and `webhook_config` maintains the webhook's certificate and secret key.
- `validation` parses resources, `policy` limits what they may do, and `authorization` checks their authors' rights.
- `peer_login` authenticates the operator to the cluster with its service account.
- `objectives` applies the objectives of a ConfigMap.
- `documents` converts resources to the documents that the cluster accepts.
- `crds`, `schema`, `resource` and `status` define the custom resources.
- `log_dedup` keeps recurring errors from flooding the log.

DESIGN.md gives the reasons for this design.
"""
