"""MLflow, a tracking server for machine learning in Python. It keeps metadata in PostgreSQL and artifacts in S3."""

import functools

from tests.applications import faults
from tests.applications.application import Application, Deployment
from tests.applications.client import Client, Page
from tests.applications.dependencies import BUCKET, POSTGRESQL, S3, S3_ENVIRONMENT, database_url
from tests.applications.experiments import LEDGER_RECORD, Check, Ledger, experiments
from tests.applications.installation import PYTHON_3_14, install_from_pypi

_EXPERIMENTS = "/api/2.0/mlflow/experiments"
_ARTIFACT = "/api/2.0/mlflow-artifacts/artifacts/model.txt"
_LAST_LINE = "end of the model"


def _start(deployment: Deployment) -> None:
    environment = {
        **S3_ENVIRONMENT,
        "MLFLOW_S3_ENDPOINT_URL": f"http://127.0.0.1:{deployment.proxy_ports[S3]}",
        "MLFLOW_DISABLE_TELEMETRY": "true",
        "MLFLOW_SERVER_ENABLE_JOB_EXECUTION": "false",
    }
    store_url = database_url(deployment.proxy_ports[POSTGRESQL]).replace("postgresql:", "postgresql+psycopg2:")
    options = ["--host", "127.0.0.1", "--port", str(deployment.port), "--workers", "1"]
    options += ["--backend-store-uri", store_url]
    options += ["--artifacts-destination", f"s3://{BUCKET}"]
    deployment.processes.start("mlflow", [deployment.installation / "mlflow", "server", *options], environment)


def _prepare(client: Client) -> None:
    client.send("POST", f"{_EXPERIMENTS}/create", {"name": "forecast"})
    client.send("PUT", _ARTIFACT, b"weights\n" * 10_000 + _LAST_LINE.encode())


APPLICATION = Application(
    name="mlflow",
    dependencies=(POSTGRESQL, S3),
    install=functools.partial(install_from_pypi, "mlflow", PYTHON_3_14),
    start=_start,
    prepare=_prepare,
    pages={
        "metadata": Page(f"{_EXPERIMENTS}/get-by-name?experiment_name=forecast", '"forecast"'),
        "artifact": Page(_ARTIFACT, _LAST_LINE),
        "tag": Page(
            f"{_EXPERIMENTS}/set-experiment-tag", "{}", "POST", {"experiment_id": "1", "key": "team", "value": "sales"}
        ),
    },
    ledger=Ledger(
        method="POST",
        write_path=f"{_EXPERIMENTS}/create",
        body={"name": LEDGER_RECORD},
        read_path=f"{_EXPERIMENTS}/get-by-name?experiment_name={LEDGER_RECORD}",
        rows_query="SELECT name FROM experiments",
    ),
    experiments=[
        *experiments(POSTGRESQL, [faults.SLOW, faults.DOWN], "metadata"),
        *experiments(POSTGRESQL, [faults.DOWN], "artifact"),
        *experiments(POSTGRESQL, [faults.FLAPPING], "tag", check=Check.LEDGER),
        *experiments(S3, [faults.SLOWER, faults.HANGS, faults.S3_FORBIDDEN, faults.S3_CUT], "artifact"),
        *experiments(S3, [faults.SLOW], "metadata", "artifact", check=Check.SEQUENCE),
        *experiments(S3, [faults.S3_UNAVAILABLE], "artifact", check=Check.RECOVERY),
    ],
)
