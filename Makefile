# Development tasks; see `make help`. The virtual environment is created on first use.
PYTHON ?= python3
VENV := .venv
BIN := $(VENV)/bin
# Two files record what is installed: raftchaos with its dependencies, and all tools for development.
INSTALLED := $(VENV)/.installed
READY := $(VENV)/.ready
# uv installs much faster than pip. Pass UV= to use pip although uv is there.
UV ?= $(shell command -v uv 2> /dev/null)
# Pass LOCK= to install the latest versions.
LOCK ?= requirements.lock
INSTALL := $(if $(UV),$(UV) pip install --python $(BIN)/python,$(BIN)/python -m pip install --disable-pip-version-check) --quiet $(if $(LOCK),--constraint $(LOCK))
PYTEST := $(BIN)/python -m pytest
# Pass HALF=scan or HALF=cluster to `make test` to leave out the tests of the other half.
HALF =
IMAGE := dist/raftchaos-image.tar
# The tree of files that the .deb, the .rpm and the image share.
PAYLOAD := build/payload

# Benchmarks and tests start hundreds of peers. Without cached bytecode, each would compile raftchaos again.
unexport PYTHONDONTWRITEBYTECODE
# Tests already run in parallel, so extra threads for linear algebra would not help.
export OPENBLAS_NUM_THREADS := 1

.PHONY: help demo test lint format coverage docs pages pictures console deb rpm dist bench soak clean $(PAYLOAD)

help:
	@echo "make demo      watch, test and scan a small shop, and kill the leader during an experiment (a minute)"
	@echo "make test      run the unit tests, recorded scans, short simulations and three real peers (3 to 8 minutes on two cores)"
	@echo "               with HALF=scan or HALF=cluster, only those of that half and the shared ones"
	@echo "make lint      run ruff, mypy and the import rules"
	@echo "make format    let ruff format the code and fix what it can"
	@echo "make coverage  report which lines the tests of 'make test' reach, in build/coverage"
	@echo "make docs      build the documentation site in build/docs; a broken link is an error"
	@echo "make pages     update the generated pages, schemas and dashboards"
	@echo "make pictures  renew the pictures of the console and a report in docs/img, but not those of the dashboards (needs chromium)"
	@echo "make console   build the web console from its source (needs npm)"
	@echo "make deb       build only the .deb, in dist (needs micromamba and binutils)"
	@echo "make rpm       build only the .rpm, in dist (also needs rpmbuild)"
	@echo "make dist      build the wheel, the source archive, the .deb, the .rpm and the container image in dist (as root on Debian 12)"
	@echo "make bench     time the features beside etcd, HAProxy and others (about ten minutes; as root)"
	@echo "make soak      run 10,000 simulated clusters, 100,000 generated documents, repeated kills, random failures and all scans (hours; as root)"
	@echo "make clean     remove the environment, the builds and the caches"
	@echo "docs/development/ci.md explains .ci/run, and docs/development/tests.md how to run the other tests with pytest."

$(BIN)/python:
	@$(PYTHON) -c 'import sys; sys.exit(0 if sys.version_info >= (3, 15) else f"found Python {sys.version.split()[0]}, raftchaos needs 3.15 or newer: make PYTHON=python3.15 ...")'
	@# An environment without pip remains if this fails, and would count as complete next time.
	$(if $(UV),$(UV) venv --quiet --seed --python $(PYTHON),$(PYTHON) -m venv) $(VENV) || { rm -f $@; exit 1; }

# The demo imports a small part of scipy and pandas, so compiling all of their modules would take longer than it saves.
$(INSTALLED): setup.cfg pyproject.toml requirements.lock | $(BIN)/python
	$(INSTALL) --no-compile --editable .
	@touch $@

$(READY): setup.cfg pyproject.toml requirements.lock | $(BIN)/python
	$(INSTALL) --upgrade pip setuptools wheel
	$(INSTALL) --compile --editable '.[dev,docs]'
	@# Neither an editable installation nor the tests are compiled, so all pytest workers would do that at the same time.
	$(BIN)/python -m compileall -q -j 0 -x node_modules raftchaos cli
	@# Only pytest can compile the tests. A module that it cannot import is reported when its tests run.
	$(PYTEST) --collect-only tests/unit tests/simulation tests/verdicts tests/system > /dev/null || true
	@touch $(INSTALLED) $@

demo: $(INSTALLED)
	$(BIN)/raftchaos demo

docs: $(READY)
	$(BIN)/python -m sphinx --fail-on-warning --keep-going --quiet docs build/docs
	@echo "open build/docs/index.html"

# Many tests wait for a process or a timer, so it takes four workers to keep two cores busy.
# The timeout only ends a test that hangs. On a busy machine, a few seconds of CPU time take minutes.
test: $(READY)
	$(PYTEST) -q -n 4 --dist worksteal --timeout 900 $(if $(HALF),--half=$(HALF)) -m 'not simulation' tests/unit tests/simulation tests/verdicts tests/system/cluster/test_smoke.py

coverage: $(READY)
	PYTEST_ADDOPTS="$$PYTEST_ADDOPTS --cov=raftchaos --cov-report=term:skip-covered --cov-report=html:build/coverage" $(MAKE) test

soak: $(READY)
	$(PYTEST) -q -n auto --timeout 0 --runs 50 -m simulation tests/unit/experiments/validation/test_loader_generated_documents.py
	$(PYTEST) -q -n auto --seeds 0-9999 tests/unit/raft/test_raft_safety.py tests/simulation/test_seeds.py
	$(PYTEST) -v --runs 20 tests/system/cluster/test_modes.py -k the_leader_dies
	RAFTCHAOS_TORTURE_MINUTES=10 $(PYTEST) -q -s tests/system/torture/test_torture.py
	.ci/run soak

# mypy runs in one process, because it fails if a parallel worker takes over three seconds to start, as on a busy machine.
lint: $(READY)
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .
	$(BIN)/mypy
	$(BIN)/lint-imports setup.cfg

format: $(READY)
	$(BIN)/ruff check --fix .
	$(BIN)/ruff format .

# Pass options as in `make bench BENCH='--against OTHER_VENV tasks'`; BENCH=--help lists them.
bench: $(READY)
	$(BIN)/python -m benchmarks $(BENCH)

# The image is built from the payload and Debian 12 packages, without Docker. Elsewhere, use: docker build -f deploy/Dockerfile -t raftchaos:0.6.0 .
$(IMAGE): $(READY) deploy/Dockerfile $(wildcard $(shell git ls-files raftchaos cli deploy/image deploy/package 2> /dev/null))
	rm -rf build/image dist $(PAYLOAD)
	$(BIN)/python -m build
	deploy/package/payload.sh $(PAYLOAD) dist/*.whl
	deploy/image/files.sh build/image $(PAYLOAD)
	$(BIN)/python -m deploy.image.pack build/image raftchaos:$$($(BIN)/python -c 'import raftchaos; print(raftchaos.__version__)') $@

# setuptools would add the files that an earlier build has left in build/lib.
$(PAYLOAD):
	rm -rf build/lib $(PAYLOAD)
	deploy/package/payload.sh $(PAYLOAD) .

deb: $(PAYLOAD)
	deploy/package/pack.sh deb $(PAYLOAD) dist

rpm: $(PAYLOAD)
	deploy/package/pack.sh rpm $(PAYLOAD) dist

dist: $(READY)
	rm -f $(IMAGE)
	$(MAKE) $(IMAGE)
	deploy/package/pack.sh deb $(PAYLOAD) dist
	deploy/package/pack.sh rpm $(PAYLOAD) dist
	$(BIN)/python -m twine check --strict dist/*.whl dist/*.tar.gz

pages: $(READY)
	$(BIN)/python -m grafana.source
	$(BIN)/python -m docs.pages
	$(BIN)/python -m tests.stored_schemas

pictures: $(READY)
	$(INSTALL) pillow
	$(BIN)/python -m tests.system.console.pictures

# Peers serve raftchaos/api/console/static, which is committed, so you need npm only to change the console.
console:
	cd raftchaos/api/console/source && npm ci --no-audit --no-fund --loglevel=error && npm run --silent build

clean:
	rm -rf $(VENV) build dist *.egg-info .mypy_cache .ruff_cache .pytest_cache .hypothesis .import_linter_cache
