# Everything a person types. The virtual environment is made on first use.
PYTHON ?= python3
VENV := .venv
BIN := $(VENV)/bin
READY := $(VENV)/.ready
PYTEST := $(BIN)/python -m pytest

# Benchmarks and tests start hundreds of peers: each of them would compile raftchaos anew.
unexport PYTHONDONTWRITEBYTECODE
# Tests that run beside each other need no more threads for linear algebra.
export OPENBLAS_NUM_THREADS := 1

.PHONY: demo docs test test-system verdicts weak-spots test-pods test-vm simulate truths soak torture mutants lint format bench release lock clean help pages demo-svg console console-png

help:
	@echo "make demo         a shop that fails an experiment; repaired, it passes, though the leader is killed; a minute"
	@echo "make test         unit tests, simulation and one smoke test of real peers (about seven minutes on two cores)"
	@echo "make simulate     whole clusters on virtual time: SEEDS=1000 of them, or SEED=17 once more with its trace"
	@echo "make truths       experiments on services whose truth is known, and which verdicts are wrong: N=1000 FIRST=1"
	@echo "make test-system  real processes, kills, pauses, and two minutes of torture (under half an hour)"
	@echo "make verdicts     services of every kind with known truths, and whether the verdicts are right (as root)"
	@echo "make weak-spots   a real shop is searched twenty times, and what is found is compared with what is true"
	@echo "make test-pods    experiments and faults in the pods of a Kubernetes with nodes (seven minutes; nothing else beside it)"
	@echo "make test-vm      the faults that need netem, cgroup v2 and systemd, in a virtual machine (under 10 minutes)"
	@echo "make docs         the documentation as a site with a search, in build/docs; a dead link is an error"
	@echo "make lint         ruff, mypy and the directions of the imports"
	@echo "make mutants      each protecting mechanism switched off, and which test notices"
	@echo "make bench        the figures of docs/performance.md"
	@echo "make release      wheel, source archive and container image in dist, checked (as root on Debian 12)"
	@echo "make pages        the generated pages, definitions and dashboards, after a change of what they describe"
	@echo "make demo-svg     the picture of the README, drawn anew from a real run"
	@echo "make console      the page of the console, built from its source (needs npm)"
	@echo "make console-png  pictures of it and of a report in docs/img, from a real experiment (needs chromium)"
	@echo "make torture      five peers on five machines of their own, and everything that can go wrong: MINUTES=10 SEED=n"
	@echo "make soak         10 000 simulated clusters, 100 000 documents and repeated kills; for a long evening, never in CI"

$(READY): setup.cfg pyproject.toml requirements.lock
	@$(PYTHON) -c 'import sys; sys.exit(0 if sys.version_info >= (3, 11) else f"found Python {sys.version.split()[0]}, raftchaos needs 3.11 or newer: make PYTHON=python3.12 ...")'
	@# One that is there stays with its Python: made again by another one, it would mix the two.
	test -x $(BIN)/pip || $(PYTHON) -m venv $(VENV)
	$(BIN)/python -m pip install --quiet --disable-pip-version-check --upgrade pip setuptools wheel
	$(BIN)/python -m pip install --quiet --disable-pip-version-check --constraint requirements.lock --editable '.[dev,docs]'
	@touch $(READY)

demo: $(READY)
	$(BIN)/raftchaos demo

docs: $(READY)
	$(BIN)/python -m sphinx --fail-on-warning --keep-going --quiet docs build/docs
	@echo "open build/docs/index.html"

# Many tests wait for a process or a clock: four at a time keep two cores busy.
test: $(READY)
	$(PYTEST) -q -n 4 --dist worksteal tests/unit tests/simulation tests/verdicts tests/system/cluster/test_smoke.py

# Three at a time, and a fourth process for tests that mostly wait (tests/system/conftest.py). A whole Kubernetes needs
# the machine for itself, and an emulated one a processor: those are `test-pods` and `test-vm`.
test-system: $(READY)
	$(PYTEST) -v --timeout 300 -n 4 --dist loadfile --no-loadscope-reorder -p no:cacheprovider \
	  --ignore tests/system/kubernetes/pods --ignore tests/system/debian tests/system

# Each service is played twice, with its own peer. JOBS=4 spares a busy machine, WORDS=redis chooses by name.
JOBS ?= 10
verdicts: $(READY)
	$(BIN)/python -m tests.system.verdicts --times 2 --jobs $(JOBS) $(WORDS)

# A real shop is searched twenty times, and one without weak spots and a careless one once; each leader is killed.
weak-spots: $(READY)
	$(BIN)/python -m tests.system.weak_spots sound careless
	$(BIN)/python -m tests.system.weak_spots weak --times 20

# Experiments and faults in pods; tests/support/real_kubernetes/pod_cluster.py says which Kubernetes it takes.
test-pods: $(READY)
	$(PYTEST) -v --timeout 600 -p no:cacheprovider tests/system/kubernetes/pods

# Debian's kernel, emulated, with this machine's files: as root, on x86-64.
test-vm: $(READY)
	$(PYTEST) -v -p no:cacheprovider tests/system/debian

soak: $(READY)
	RAFTCHAOS_DOCUMENTS=100000 $(PYTEST) -q -p no:cacheprovider --timeout 0 tests/unit/model/test_generated_documents.py
	$(BIN)/python -m tests.unit.consensus.random_faults --seeds 10000
	$(BIN)/python -m tests.simulation --seeds 10000 --seconds 8 --again 10
	RAFTCHAOS_SOAK=1 $(PYTEST) -v -p no:cacheprovider --timeout 3600 tests/system

# Needs root: it makes network namespaces. A seed of chance is printed and can be repeated with SEED=n.
MINUTES ?= 10
torture: $(READY)
	RAFTCHAOS_TORTURE_MINUTES=$(MINUTES) RAFTCHAOS_TORTURE_SEED=$(SEED) $(PYTEST) -q -s -p no:cacheprovider tests/system/torture/test_torture.py

simulate: $(READY)
	$(BIN)/python -m tests.simulation $(if $(SEED),--seed $(SEED),--seeds $(or $(SEEDS),100)) $(if $(SECONDS),--seconds $(SECONDS)) $(if $(FIRST),--first $(FIRST)) $(if $(AGAIN),--again $(AGAIN))

# The exit code is 1 if a verdict is wrong.
truths: $(READY)
	$(BIN)/python -m tests.verdicts $(or $(N),1000) --first $(or $(FIRST),1) --shrink

mutants: $(READY)
	$(BIN)/python -m tests.mutants

lint: $(READY)
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .
	$(BIN)/mypy
	$(BIN)/lint-imports --config setup.cfg

format: $(READY)
	$(BIN)/ruff check --fix .
	$(BIN)/ruff format .

# failover.py needs root: it makes network namespaces.
bench: $(READY)
	$(BIN)/python benchmarks/cluster.py
	$(BIN)/python benchmarks/consensus.py
	$(BIN)/python benchmarks/console.py
	$(BIN)/python benchmarks/draws.py
	$(BIN)/python benchmarks/explore.py --only search
	$(BIN)/python benchmarks/failover.py
	$(BIN)/python benchmarks/followers.py
	$(BIN)/python benchmarks/proxy.py
	$(BIN)/python benchmarks/rest.py
	$(BIN)/python benchmarks/scrape.py
	$(BIN)/python benchmarks/verdicts.py

# The image needs no Docker, but the packages of Debian 12; elsewhere: docker build -f deploy/Dockerfile -t raftchaos .
release: $(READY)
	rm -rf build/image dist
	$(BIN)/python -m build
	$(BIN)/python -m twine check --strict dist/*
	PYTHON=$(CURDIR)/$(BIN)/python deploy/image/files.sh build/image dist/*.whl
	$(BIN)/python -m deploy.image.pack build/image raftchaos:latest dist/raftchaos-image.tar
	$(PYTEST) -v -p no:cacheprovider tests/release

pages: $(READY)
	$(BIN)/python -m grafana.source
	$(BIN)/python -m docs.pages
	$(BIN)/python -m tests.stored_schemas

demo-svg: $(READY)
	$(BIN)/python docs/demo_picture.py

# Peers serve raftchaos/console/static, which is committed: only whoever changes the page needs npm.
console:
	cd raftchaos/console/source && npm ci --no-audit --no-fund --loglevel=error && npm run --silent build

console-png: $(READY)
	$(BIN)/python -m pip install --quiet --disable-pip-version-check --constraint requirements.lock pillow
	$(BIN)/python -m tests.system.console.pictures

lock: $(READY)
	$(BIN)/python -m pip freeze --exclude-editable > requirements.lock

clean:
	rm -rf $(VENV) build dist *.egg-info .mypy_cache .ruff_cache .pytest_cache .hypothesis .import_linter_cache
