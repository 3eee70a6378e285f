"""The fixture that runs the template which a test's marker names."""

import pytest

from tests.support.processes.cluster_driver import Cluster
from tests.support.template_coverage import TemplateRun
from tests.support.template_runner import TemplateRunner


@pytest.fixture
def template(request: pytest.FixtureRequest, cluster: Cluster) -> TemplateRunner:
    """Provide a runner for the template and the verdict of the marker `template`."""
    (marker,) = request.node.iter_markers("template")
    return TemplateRunner(cluster, TemplateRun(*marker.args))
