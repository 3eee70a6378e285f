"""The parts that all custom resources of raftchaos have in common."""

from dataclasses import dataclass
from typing import Any, ClassVar


@dataclass(frozen=True)
class CustomResource:
    """A resource as the API server returned it."""

    plural: ClassVar[str]
    """The name of the kind in the paths of the API."""

    manifest: dict[str, Any]

    @property
    def metadata(self) -> dict[str, Any]:
        """The `metadata` field."""
        metadata: dict[str, Any] = self.manifest["metadata"]
        return metadata

    @property
    def uid(self) -> str:
        """The Kubernetes UID, which is unique even among deleted resources."""
        return str(self.metadata["uid"])

    @property
    def version(self) -> tuple[str, str]:
        """The UID and the resource version, which together identify this state of the resource."""
        return self.uid, str(self.metadata.get("resourceVersion", ""))

    @property
    def namespaced_name(self) -> tuple[str, str]:
        """The namespace and the name."""
        return str(self.metadata["namespace"]), str(self.metadata["name"])

    @property
    def display_name(self) -> str:
        """The resource as `NAMESPACE/NAME`, for messages."""
        return "/".join(self.namespaced_name)

    @property
    def finalizers(self) -> list[str]:
        """The names of the finalizers."""
        return list(self.metadata.get("finalizers", []))
