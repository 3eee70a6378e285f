"""Generated inputs. The same generator of random numbers gives the same input."""

import datetime
import itertools
import json
import math
import string
from collections.abc import Callable
from pathlib import Path
from random import Random
from typing import Any

from benchmarks.suite.workbench import Workbench

STEP_SECONDS = 300
DAY_SECONDS = 86_400
OPERATIONS_PER_RESOURCE = 5
BRIEF_FAULT_SECONDS = 0.1
DEPENDENCIES_PER_SERVICE = 4
EVENTS = ("slow", "errors", "short-outage", "down", "failover")
NEVER_SOON = "0 2 29 2 *"
_FIRST_READING = datetime.datetime(2026, 1, 5, tzinfo=datetime.UTC)
_CELL_ANNOTATIONS = ("raftchaos.io/service", "raftchaos.io/dependency", "raftchaos.io/fault")
_SPIKE_PROBABILITY = 0.001
_FIELD_TYPES = ("string", "integer", "number", "boolean")


def word(random: Random) -> str:
    """Return a made-up name."""
    return "".join(random.choices(string.ascii_lowercase, k=8))


def seasonal_metric(random: Random) -> Callable[[float], float]:
    """Return a function of the time in seconds, with a daily and a weekly season, noise and rare spikes."""
    level = random.uniform(100, 1000)
    phase = random.uniform(0, math.tau)

    def value_at(seconds: float) -> float:
        days = seconds / DAY_SECONDS
        seasons = 0.3 * math.sin(math.tau * days + phase) + 0.1 * math.sin(math.tau * days / 7)
        spike = 1.0 if random.random() < _SPIKE_PROBABILITY else 0.0
        return round(level * (1 + seasons + spike + random.gauss(0, 0.03)), 2)

    return value_at


def series_file(bench: Workbench, rows: int) -> Path:
    """Write a CSV file with a reading every five minutes. It has a slow rise, and one outage."""
    random = bench.random("series")
    value_at = seasonal_metric(random)
    outage_start = random.randrange(rows // 2, rows * 9 // 10)
    lines = ["timestamp,value"]
    for row in range(rows):
        moment = _FIRST_READING + datetime.timedelta(seconds=row * STEP_SECONDS)
        factor = 0.05 if outage_start <= row < outage_start + 6 else 1 + 0.2 * row / rows
        lines.append(f"{moment:%Y-%m-%dT%H:%M:%SZ},{factor * value_at(moment.timestamp()):.2f}")
    return bench.write("series.csv", "\n".join(lines) + "\n")


def latency_step(random: Random, proxy: int = 0, seconds: float = BRIEF_FAULT_SECONDS) -> dict[str, Any]:
    """Return a step that slows a proxy of `Peers.add_proxies`."""
    parameters = {"proxy": f"proxy-{proxy}", "latencyMs": random.randint(1, 10)}
    return {"name": word(random), "scenario": "latency", "durationSeconds": seconds, "parameters": parameters}


def experiment(random: Random, steps: list[dict[str, Any]], **spec: Any) -> dict[str, Any]:
    """Return the document of an experiment with a new name."""
    return {
        "apiVersion": "raftchaos.io/v1",
        "kind": "ChaosOrchestration",
        "metadata": {"name": f"test-{word(random)}"},
        "spec": {"steps": steps, **spec},
    }


def brief_experiments(bench: Workbench, count: int, proxies: int = 1, **spec: Any) -> list[dict[str, Any]]:
    """Return experiments of one brief step each, which use the proxies in turn."""
    random = bench.random("experiments")
    return [experiment(random, [latency_step(random, number % proxies)], **spec) for number in range(count)]


def long_experiment(bench: Workbench, steps: int) -> dict[str, Any]:
    """Return one experiment with many brief steps."""
    random = bench.random("steps")
    return experiment(random, [latency_step(random) for _ in range(steps)])


def save_documents(bench: Workbench, documents: list[dict[str, Any]]) -> list[Path]:
    """Write each document to a file in one new folder."""
    folder = bench.new_folder()
    files = [folder / f"{document['metadata']['name']}.yaml" for document in documents]
    for file, document in zip(files, documents, strict=True):
        file.write_text(json.dumps(document, indent=2))
    return files


def openapi_document(random: Random, operations: int, port: int) -> dict[str, Any]:
    """Return an API whose resources can be listed, created, read, changed and deleted. Some refer to another one."""
    names = [f"{word(random)}item" for _ in range(operations // OPERATIONS_PER_RESOURCE)]
    schemas = {}
    paths: dict[str, Any] = {}
    for number, name in enumerate(names):
        fields = {word(random): {"type": random.choice(_FIELD_TYPES)} for _ in range(6)}
        if number % 2:
            fields[f"{names[number - 1]}_id"] = {"type": "integer"}
        fields |= {"id": {"type": "integer", "readOnly": True}, "title": {"type": "string"}}
        schemas[name] = {"type": "object", "required": ["title"], "properties": fields}
        paths |= _resource_paths(name)
    return {
        "openapi": "3.0.3",
        "info": {"title": "Shop", "version": "1"},
        "servers": [{"url": f"http://127.0.0.1:{port}"}],
        "paths": paths,
        "components": {"schemas": schemas},
    }


def _resource_paths(name: str) -> dict[str, Any]:
    schema = {"$ref": f"#/components/schemas/{name}"}
    body = {"content": {"application/json": {"schema": schema}}}
    record = {"description": "The record.", **body}
    records = {"description": "All.", "content": {"application/json": {"schema": {"type": "array", "items": schema}}}}
    return {
        f"/{name}s": {
            "get": {"responses": {"200": records}},
            "post": {"requestBody": body, "responses": {"201": record}},
        },
        f"/{name}s/{{id}}": {
            "parameters": [{"name": "id", "in": "path", "required": True, "schema": {"type": "integer"}}],
            "get": {"responses": {"200": record}},
            "patch": {"requestBody": body, "responses": {"200": record}},
            "delete": {"responses": {"204": {"description": "Deleted."}}},
        },
    }


def service_graph(random: Random, services: int) -> dict[str, list[str]]:
    """Return the dependencies of each service. Some services are called by many, as databases are."""
    names = [f"{word(random)}-service" for _ in range(services)]
    graph = {}
    for name in names:
        others = [other for other in names if other != name]
        popularity = [1 / rank for rank in range(1, len(others) + 1)]
        dependencies: set[str] = set()
        while len(dependencies) < DEPENDENCIES_PER_SERVICE:
            dependencies.update(random.choices(others, popularity))
        graph[name] = sorted(dependencies)
    return graph


def as_cells(random: Random, documents: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """Give each experiment its own place in the result matrix, and return them."""
    links = ((word(random), word(random)) for _ in itertools.count())
    positions = ((*link, event) for link in links for event in EVENTS)
    for document, position in zip(documents, positions, strict=False):
        document["metadata"]["annotations"] = dict(zip(_CELL_ANNOTATIONS, position, strict=True))
    return documents


def suite(name: str, **spec: Any) -> dict[str, Any]:
    """Return the document of a suite."""
    return {"apiVersion": "raftchaos.io/v1", "kind": "ChaosSuite", "metadata": {"name": name}, "spec": spec}
