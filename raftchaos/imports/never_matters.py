"""The table of the fields of other tools that say nothing about what is broken, where, how long, or how it is judged.

A translator can leave a field out without a remark only by a row of this table.
"""

from __future__ import annotations

from enum import Enum
from typing import Final

ALL: Final = "*"
"""In the place of names: every field that was not taken."""


class NeverMatters(Enum):
    """Each row is a reason, and the names of the fields, separated by spaces."""

    DESCRIPTION = "describes it for people", "title description tags version contributions extensions"
    LABEL = "only a name", "name"
    RESOURCE = "what Kubernetes or the tool notes about a resource", "apiVersion status"
    METADATA = "what Kubernetes or the tool notes about a resource", ALL
    AFTER_FAILURE = (
        "whether an experiment that has failed continues; the verdict is the same",
        "stopOnFailure abortWithStatusCheck",
    )
    VARIABLE = "no field names this variable", ALL
    HISTORY = "how much the tool remembers", "historyLimit recordsHistoryLimit enableReporting enable_reporting"

    MESH_MACHINE = "how Chaos Mesh does it", "uid fill-by-fallocate"
    MESH_MEMORY = "the workers share the size", "workers"

    LITMUS_ENGINE = (
        "how the pods of Litmus itself are run",
        "chaosServiceAccount monitoring jobCleanUpPolicy components terminationGracePeriodSeconds",
    )
    LITMUS_JOB = (
        "how the pods of Litmus itself are run",
        "experimentImage experimentImagePullSecrets experimentAnnotations nodeSelector tolerations resources "
        "configMaps secrets runner",
    )
    LITMUS_SETTINGS = (
        "how Litmus does it",
        "CONTAINER_RUNTIME SOCKET_PATH CONTAINER_PATH LIB LIB_IMAGE LIB_IMAGE_PULL_POLICY TC_IMAGE STRESS_IMAGE "
        "CHAOS_NAMESPACE CHAOS_SERVICE_ACCOUNT INSTANCE_ID TERMINATION_GRACE_PERIOD_SECONDS STATUS_CHECK_DELAY "
        "CHAOS_KILL_COMMAND PROXY_PORT DATA_BLOCK_SIZE",
    )
    LITMUS_CHECK = "how often Litmus looks at the pods", "delay"
    LITMUS_DEFINITION = "the image and the permissions of an experiment of Litmus", ALL
    LITMUS_OWNER = "the labels select the pods, whatever owns them", "appkind kind APP_KIND KAFKA_KIND"
    LITMUS_RANK = "experiments run in the order of their list", "rank"
    LITMUS_COMPARATOR = "the criteria say how values are compared", "type"
    LITMUS_PROBE = "what Litmus logs", "verbosity"

    ARGO_PODS = (
        "how the pods of Argo itself are run",
        "serviceAccountName securityContext podGC podMetadata ttlStrategy ttlSecondsAfterFinished imagePullSecrets "
        "nodeSelector tolerations affinity volumes volumeClaimTemplates metadata outputs archiveLogs "
        "workflowMetadata successfulJobsHistoryLimit failedJobsHistoryLimit",
    )
    ARGO_ARTIFACT = "where Argo puts a document", "name path mode"
    ARGO_RESOURCE = "how Argo learns that an engine has ended", "successCondition failureCondition setOwnerReference"
    ARGO_HARNESS = "installs, starts or removes resources of Litmus", ALL

    TOOLKIT_RUN = "what happened in one run", ALL
    TOOLKIT_PROVIDER = "the Chaos Toolkit does not read it, or gives it to an extension", "secrets expected_status env"
    TOOLKIT_PROBE = "probes are asked side by side", "type background"
    TOOLKIT_REFERENCE = "the activity that it refers to says it", "type name"
    TOOLKIT_ROLLBACK = "all faults are reverted together", "background"
    TOOLKIT_RAISES = (
        "the probe fails either way",
        "raise_on_invalid_phase raise_on_invalid_conditions raise_on_any_unhealthy raise_on_unavailable "
        "raise_on_not_fully_available raise_on_not_partially_available",
    )
    API_PATH = "where the API of Kubernetes keeps the resource", "group version plural"

    TOXIPROXY = "what toxiproxy says about itself", "version Logger"
    TOXIPROXY_REQUEST = "how the API of toxiproxy is called", "headers timeout verify_tls max_retries"

    def __init__(self, reason: str, names: str) -> None:
        self.reason = reason
        self.names = names.split()
