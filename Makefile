# Development tasks; see `make help`. The virtual environment is created on first use.
PYTHON ?= python3
VENV := .venv
BIN := $(VENV)/bin
# Two files record what is installed: raftchaos with its dependencies, and all tools for development.
INSTALLED := $(VENV)/.installed
READY := $(VENV)/.ready
# uv installs much faster than pip. Pass UV= to use pip although uv is there.
UV ?= $(shell command -v uv 2> /dev/null)
INSTALL := $(if $(UV),$(UV) pip install --python $(BIN)/python,$(BIN)/python -m pip install --disable-pip-version-check) --quiet --constraint requirements.lock
PYTEST := $(BIN)/python -m pytest
UNIT_TESTS := tests/unit tests/simulation tests/verdicts
IMAGE := dist/raftchaos-image.tar

# Benchmarks and tests start hundreds of peers. Without cached bytecode, each would compile raftchaos again.
unexport PYTHONDONTWRITEBYTECODE
# Tests already run in parallel, so extra threads for linear algebra would not help.
export OPENBLAS_NUM_THREADS := 1

.PHONY: demo docs test coverage test-simulations test-documents test-wheel test-system test-system-parallel test-system-timing applications applications-scan repetition-scans verdicts scans data-scans advice job-queues test-compose test-pods test-vm simulate truths soak torture mutants lint format bench release lock clean help pages demo-svg console console-png

help:
	@echo "make demo         run the demo: a shop fails an experiment, is repaired, and passes although the leader is killed (a minute)"
	@echo "make test         run unit tests, short simulations and a smoke test of real peers (three to eight minutes on two cores)"
	@echo "make coverage     run the same tests, and report their line coverage in build/coverage"
	@echo "make test-simulations run the tests that check many random seeds and simulated histories"
	@echo "make simulate     simulate clusters in virtual time: SEEDS=1-1000 SECONDS=60"
	@echo "make truths       check verdicts against simulated services with known behavior: SEEDS=1-1000"
	@echo "make test-system  test real processes with kills and pauses: FOLDERS=cluster MARKERS=gate (about an hour for all)"
	@echo "make test-wheel   build the wheel, and run the demo from it in an empty environment"
	@echo "make applications check verdicts on six third-party applications: WORDS=gitea JOBS=2 BUSY=8 (about ten minutes)"
	@echo "make applications-scan scan those applications and five more, and replay the findings: WORDS=gitea JOBS=2"
	@echo "make repetition-scans scan real applications for races and unsafe retries, and replay the findings: WORDS=kinto JOBS=2"
	@echo "make verdicts     check verdicts against real services with known behavior (as root)"
	@echo "make scans        scan three sample shops with planted weaknesses, replay the findings, and scan their repaired versions ten times each"
	@echo "make data-scans   scan services on real libraries that damage data, and their repaired versions: WORDS=pottery RUNS=5"
	@echo "make advice       apply each piece of library advice to its sample, and scan before and after: WORDS=knex or WORDS=python"
	@echo "make job-queues   scan the workers of examples/workers, and check the table of their guide: WORDS=celery JOBS=4"
	@echo "make test-compose test --compose and containers on a private Docker engine (as root); ENGINE= uses this machine's engine"
	@echo "make test-pods    test the image in a real Kubernetes cluster, from installation to removal (as root; eight minutes on an idle machine)"
	@echo "make test-vm      test the faults that need netem, cgroup v2 and systemd in a virtual machine (under 10 minutes)"
	@echo "make docs         build the documentation site in build/docs; a broken link is an error"
	@echo "make lint         run ruff, mypy and the import rules"
	@echo "make mutants      disable each safety mechanism in turn, and check that a test notices"
	@echo "make bench        run the benchmarks that the documentation cites (as root)"
	@echo "make release      build and test the wheel, source archive and container image in dist (as root on Debian 12)"
	@echo "make pages        update the generated pages, schemas and dashboards"
	@echo "make demo-svg     regenerate the README's picture from a real run"
	@echo "make console      build the web console from its source (needs npm)"
	@echo "make console-png  regenerate the screenshots of the console and of a report in docs/img (needs chromium)"
	@echo "make torture      subject five peers in separate network namespaces to random failures: MINUTES=10 SEED=n (as root)"
	@echo "make soak         run 10,000 simulated clusters, 100,000 generated documents and repeated kills (hours; not in CI)"

$(BIN)/python:
	@$(PYTHON) -c 'import sys; sys.exit(0 if sys.version_info >= (3, 11) else f"found Python {sys.version.split()[0]}, raftchaos needs 3.11 or newer: make PYTHON=python3.12 ...")'
	@# An environment without pip remains if this fails, and would count as complete next time.
	$(if $(UV),$(UV) venv --quiet --seed --python $(PYTHON),$(PYTHON) -m venv) $(VENV) || { rm -f $@; exit 1; }

# The demo imports a small part of scipy and pandas, so compiling all of their modules would take longer than it saves.
$(INSTALLED): setup.cfg pyproject.toml requirements.lock | $(BIN)/python
	$(INSTALL) --no-compile --editable .
	@touch $@

$(READY): setup.cfg pyproject.toml requirements.lock | $(BIN)/python
	$(INSTALL) --upgrade pip setuptools wheel
	$(INSTALL) --compile --editable '.[dev,docs]'
	@touch $(INSTALLED) $@

demo: $(INSTALLED)
	$(BIN)/raftchaos demo

docs: $(READY)
	$(BIN)/python -m sphinx --fail-on-warning --keep-going --quiet docs build/docs
	@echo "open build/docs/index.html"

# Many tests wait for a process or a timer, so it takes four workers to keep two cores busy.
# The timeout only ends a test that hangs. On a busy machine, a few seconds of CPU time take minutes.
test: $(READY)
	$(PYTEST) -q -n 4 --dist worksteal --timeout 900 -m 'not simulation' $(UNIT_TESTS) tests/system/cluster/test_smoke.py

test-simulations: $(READY)
	$(PYTEST) -q -n auto --dist worksteal -m simulation $(UNIT_TESTS)

test-documents: $(READY)
	RAFTCHAOS_DOCUMENTS=2000 $(PYTEST) -q tests/unit/experiments/validation/test_generated_documents.py

coverage: $(READY)
	PYTEST_ADDOPTS="$$PYTEST_ADDOPTS --cov=raftchaos --cov-report=term:skip-covered --cov-report=html:build/coverage" $(MAKE) test

# Select system tests with, for example, FOLDERS="cluster security" or MARKERS=gate. `test-pods` and `test-vm` are separate
# targets, because Kubernetes needs the whole machine and the emulator needs a whole CPU.
FOLDERS := .
MARKERS :=
SYSTEM_PYTEST = $(PYTEST) -v --timeout 300 -p no:cacheprovider $(addprefix tests/system/,$(FOLDERS))
SYSTEM_MARKERS = not (kubernetes or vm)$(if $(MARKERS), and ($(MARKERS)))
# A folder may have only one of the two kinds of tests, and pytest exits with 5 if it selects none.
ALLOW_NO_TESTS = || [ $$? -eq 5 ]

test-system: $(READY)
	@# This fails if the selection is empty, as with a misspelled marker.
	$(SYSTEM_PYTEST) --collect-only --verbosity=-2 -m '$(SYSTEM_MARKERS)'
	$(MAKE) --keep-going --jobs=1 test-system-parallel test-system-timing

# A worker gets a whole file, because its tests often share servers that are slow to start.
# A fourth worker overloads two cores, and then verdicts become inconclusive.
test-system-parallel: $(READY)
	$(SYSTEM_PYTEST) -n 3 --dist loadfile --no-loadscope-reorder -m '$(SYSTEM_MARKERS) and not timing' $(ALLOW_NO_TESTS)

test-system-timing: $(READY)
	$(SYSTEM_PYTEST) -m '$(SYSTEM_MARKERS) and timing' $(ALLOW_NO_TESTS)

# Each service is tested twice, with its own peer. Use JOBS=4 on a busy machine, and WORDS=redis to select by name.
verdicts: $(READY)
	$(PYTEST) -v -n $(or $(JOBS),10) --dist worksteal --runs 2 tests/system/verdicts -k '$(WORDS)'

# In these targets, WORDS is an expression for pytest's -k. Whatever JOBS is, at most one scan runs for each core.
APPLICATION_PYTEST = $(PYTEST) -v $(if $(BUSY),--busy $(BUSY))
SCAN_PYTEST = $(APPLICATION_PYTEST) -n $(or $(JOBS),auto) --dist worksteal
SELECTED = $(if $(WORDS),and ($(WORDS)))

# docs/explanations/applications.md describes this suite. The first run installs the applications into build/applications/cache.
applications: $(READY)
	$(APPLICATION_PYTEST) -n $(or $(JOBS),6) --dist loadgroup tests/applications/test_experiments.py -k '$(WORDS)'

# The same applications and five more, each started and scanned by `raftchaos scan`.
applications-scan: $(READY)
	$(SCAN_PYTEST) tests/applications/test_application_scans.py -k 'all_checks $(SELECTED)'

# Seven applications, scanned only for what happens when a request arrives twice.
repetition-scans: $(READY)
	$(SCAN_PYTEST) tests/applications/test_application_scans.py -k 'repeated_requests $(SELECTED)'

# tests/support/services/sample_shops describes the shops. A scan of a repaired shop must report nothing.
scans: $(READY)
	$(SCAN_PYTEST) tests/applications/test_shop_scans.py -k 'weak $(SELECTED)'
	$(SCAN_PYTEST) tests/applications/test_shop_scans.py -k 'repaired $(SELECTED)' --runs $(or $(RUNS),10)

# tests/support/services/data_services describes the services. `advice` scans those for which there is advice.
data-scans: $(READY)
	$(SCAN_PYTEST) tests/applications/test_sample_scans.py -k 'damages_data $(SELECTED)' --runs $(or $(RUNS),1)

# docs/reference/advice.md lists the advice and its samples.
advice: $(READY)
	$(SCAN_PYTEST) tests/applications/test_sample_scans.py -k 'advice $(SELECTED)'

# docs/guides/job-queues.md has the results. The first run installs the queues into build/applications/cache.
job-queues: $(READY)
	$(SCAN_PYTEST) tests/applications/test_job_queues.py -k '$(WORDS)'

# With ENGINE=, the tests use this machine's engine, which must be idle and have the images python:3.13-slim and redis:7.
ENGINE := $(BIN)/python -m tests.support.docker
COMPOSE_PYTEST := $(PYTEST) -v --timeout 600 -p no:cacheprovider
test-compose: $(READY)
	$(ENGINE) $(COMPOSE_PYTEST) tests/compose
	$(if $(ENGINE),$(ENGINE) --userland-proxy=false $(COMPOSE_PYTEST) tests/compose -k ordinary_user)

# tests/support/real_kubernetes/pod_cluster.py describes which Kubernetes cluster these tests use.
test-pods: $(IMAGE)
	$(PYTEST) -v --timeout 600 -p no:cacheprovider tests/system/kubernetes/pods

# Boots Debian's kernel in an emulator, with this machine's files. Needs root and x86-64.
test-vm: $(READY)
	$(PYTEST) -v -p no:cacheprovider tests/system/debian

soak: $(READY)
	RAFTCHAOS_DOCUMENTS=100000 $(PYTEST) -q -p no:cacheprovider --timeout 0 tests/unit/experiments/validation/test_generated_documents.py
	$(PYTEST) -q -n auto --seeds 0-9999 tests/unit/cluster/consensus/test_safety.py tests/simulation/test_seeds.py
	RAFTCHAOS_SOAK=1 $(PYTEST) -v -p no:cacheprovider --timeout 3600 tests/system

# Needs root to create network namespaces. The random seed is printed; pass it as SEED=n to repeat a run.
MINUTES ?= 10
torture: $(READY)
	RAFTCHAOS_TORTURE_MINUTES=$(MINUTES) RAFTCHAOS_TORTURE_SEED=$(SEED) $(PYTEST) -q -s -p no:cacheprovider tests/system/torture/test_torture.py

simulate: $(READY)
	$(PYTEST) -q -n auto --seeds $(or $(SEEDS),1-100) --simulated-seconds $(or $(SECONDS),60) tests/simulation/test_seeds.py

# The exit code is 1 if a verdict is wrong.
truths: $(READY)
	$(PYTEST) -q -n auto --seeds $(or $(SEEDS),1-1000) tests/verdicts -k 'not killed'

mutants: $(READY)
	$(PYTEST) -q -n auto tests/mutants

lint: $(READY)
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .
	$(BIN)/mypy
	$(BIN)/lint-imports --config setup.cfg

format: $(READY)
	$(BIN)/ruff check --fix .
	$(BIN)/ruff format .

# failover.py and halt.py need root to create network namespaces.
bench: $(READY)
	$(BIN)/python benchmarks/analytics.py peer
	$(BIN)/python benchmarks/capture.py
	$(BIN)/python benchmarks/compose.py install && $(ENGINE) $(BIN)/python benchmarks/compose.py
	$(BIN)/python benchmarks/consensus.py
	$(BIN)/python benchmarks/failover.py
	$(BIN)/python benchmarks/halt.py
	$(BIN)/python benchmarks/proxy.py
	$(BIN)/python benchmarks/fairness.py
	$(BIN)/python benchmarks/rest.py
	$(BIN)/python benchmarks/verdicts.py
	$(BIN)/python benchmarks/scan.py demo wide

# The image is built from Debian 12 packages, without Docker. Elsewhere, use: docker build -f deploy/Dockerfile -t raftchaos:0.2.0 .
$(IMAGE): $(READY) deploy/Dockerfile $(wildcard $(shell git ls-files raftchaos cli deploy/image 2> /dev/null))
	rm -rf build/image dist
	$(BIN)/python -m build
	PYTHON=$(CURDIR)/$(BIN)/python deploy/image/files.sh build/image dist/*.whl
	$(BIN)/python -m deploy.image.pack build/image raftchaos:$$($(BIN)/python -c 'import raftchaos; print(raftchaos.__version__)') $@

test-wheel: $(READY)
	rm -f dist/*.whl
	$(BIN)/python -m build --quiet
	$(PYTEST) -v -p no:cacheprovider -m gate tests/release

release: $(READY)
	rm -f $(IMAGE)
	$(MAKE) $(IMAGE)
	$(BIN)/python -m twine check --strict dist/*.whl dist/*.tar.gz
	$(PYTEST) -v -p no:cacheprovider tests/release

pages: $(READY)
	$(BIN)/python -m grafana.source
	$(BIN)/python -m docs.pages
	$(BIN)/python -m tests.stored_schemas

demo-svg: $(READY)
	$(BIN)/python docs/demo_picture.py

# Peers serve raftchaos/peer/console/static, which is committed, so you need npm only to change the console.
console:
	cd raftchaos/peer/console/source && npm ci --no-audit --no-fund --loglevel=error && npm run --silent build

console-png: $(READY)
	$(INSTALL) pillow
	$(BIN)/python -m tests.system.console.pictures

lock: $(READY)
	$(BIN)/python -m pip freeze --exclude-editable > requirements.lock

clean:
	rm -rf $(VENV) build dist *.egg-info .mypy_cache .ruff_cache .pytest_cache .hypothesis .import_linter_cache
