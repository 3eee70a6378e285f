"""The applications of the suites, with one module for each."""

from tests.applications.catalog import (
    davical,
    django_wiki,
    djstripe,
    gitea,
    ihatemoney,
    indico,
    kinto,
    mlflow,
    oscar,
    parse_server,
    pretix,
    roundcube,
    synapse,
    verdaccio,
    wagtail,
)

APPLICATIONS = tuple(module.APPLICATION for module in (gitea, mlflow, parse_server, synapse, verdaccio, wagtail))
"""The applications that have experiments."""
SCANNED_APPLICATIONS = (*APPLICATIONS, ihatemoney.APPLICATION, kinto.APPLICATION)
FLOW_APPLICATIONS = tuple(module.APPLICATION for module in (indico, pretix, davical, django_wiki, oscar, roundcube))
"""The applications that are scanned with flows, the slowest first."""
REPETITION_APPLICATIONS = (
    pretix.REPETITIONS,
    gitea.REPETITIONS,
    pretix.REPETITIONS_WITH_WORKER,
    synapse.REPETITIONS,
    kinto.REPETITIONS,
    ihatemoney.REPETITIONS,
    oscar.REPETITIONS,
    djstripe.BEFORE_FIX,
    djstripe.AFTER_FIX,
)
"""The applications and flows that are scanned with repeated requests."""
