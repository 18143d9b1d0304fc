# Every target sets up what it needs. `make help` lists the targets.
PYTHON ?= python3
VENV := .venv
BIN := $(VENV)/bin
STAMP := $(VENV)/.installed
PYTEST := $(BIN)/pytest -q
REPORTS := .cache/reports
# Slow tests mostly wait, so more files run at a time than there are cores.
PARALLEL := -n 4 --dist loadfile
# Container images often set this, and each process that a test starts would compile the source again.
unexport PYTHONDONTWRITEBYTECODE

.NOTPARALLEL:
.PHONY: help setup servers demo test test-long test-versions test-platforms check docs fix interop bench mutants schedules soak torture explore lock clean

help:  ## list the targets
	@grep -hE '^[a-z-]+:.*##' $(MAKEFILE_LIST) | sed -E 's/:.*## /\t/' | expand -t 16

setup: $(STAMP)  ## create .venv with the locked dependencies
$(STAMP): requirements-dev.lock pyproject.toml src/incumbent/__init__.py
	@$(PYTHON) -c 'import sys; sys.exit("incumbent needs Python 3.11 or newer, and this is " + sys.version.split()[0] + "; try: make PYTHON=python3.12 …" if sys.version_info < (3, 11) else 0)'
	$(PYTHON) -m venv $(VENV)
	$(BIN)/python -m pip install --quiet --disable-pip-version-check --require-hashes -r requirements-dev.lock
	$(BIN)/python -m pip install --quiet --disable-pip-version-check --no-deps --no-build-isolation -e .
	@touch $(STAMP)

demo: setup  ## make leaders of three real processes fail, and check what happened: ARGS="--rounds 1"
	$(BIN)/incumbent demo $(ARGS)

check: setup  ## run linter, type checker and fast tests; changes nothing
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .
	$(BIN)/mypy
	$(PYTEST) -m "not slow and not timing and not long" -n 2 --junitxml=$(REPORTS)/fast.xml

servers: setup  ## fetch and build the servers that the tests start
	$(BIN)/python -m tests.servers

# No test gets a second attempt. Those that need an unloaded machine are marked `timing`.
test: servers check  ## run `check`, then the tests with real processes and servers
	$(PYTEST) -m "slow and not timing and not long" $(PARALLEL) --junitxml=$(REPORTS)/slow.xml
	$(PYTEST) -m "timing and not long" --junitxml=$(REPORTS)/timing.xml

test-long: servers  ## run the tests that are too long for `make test`
	$(PYTEST) -m "long and not timing" -n 3 --dist loadfile --junitxml=$(REPORTS)/long.xml
	$(PYTEST) -m "long and timing" --junitxml=$(REPORTS)/long-timing.xml

test-versions: servers  ## test on the oldest and newest Python and libraries: ARGS="--only oldest"
	$(BIN)/python -m tests.interop.libraries $(ARGS)

test-platforms: servers  ## test the code for macOS, and Python for Windows under Wine: ARGS="--only windows"
	$(BIN)/python -m tests.platforms $(ARGS)

interop: servers  ## test engines on old and new servers, and next to other libraries: ARGS="--only etcd"
	$(BIN)/python -m tests.interop $(ARGS)

docs: setup  ## build the manual in build/docs; fails on a broken link or an undocumented public name
	$(BIN)/sphinx-build --quiet --fail-on-warning --fresh-env --conf-dir docs/site . build/docs

fix: setup  ## format the code, and fix what the linter can
	$(BIN)/ruff check --fix .
	$(BIN)/ruff format .

bench: servers  ## run every benchmark of docs/performance.md; resumes: ARGS="--only throughput"
	$(BIN)/python -m bench $(ARGS)

mutants: setup  ## plant every fault of the catalogue in a copy, and check that a test finds it; resumes
	$(BIN)/python -m tests.mutants

schedules: servers  ## compare 1,000 schedules with the plain schedulers, and fire 100 cron periods on each engine
	INCUMBENT_TEST_SCHEDULES=1000 $(PYTEST) -n 2 tests/contrib/differential
	INCUMBENT_TEST_PERIODS=100 $(PYTEST) -n 3 -rP tests/run/test_crontab.py

soak: setup  ## run 100,000 seeds of the simulator; resumes
	$(BIN)/python -m incumbent.sim.soak $(ARGS)

torture: setup  ## inject every fault into real processes for 30 minutes; needs root: ARGS="--engine etcd --minutes 10"
	$(BIN)/python -m tests.torture $(ARGS)

explore: setup  ## check every state that three voters can reach, within limits: ARGS="--losses 1 --states 5000000"
	$(BIN)/python -m incumbent.sim.explore $(ARGS)

lock: setup  ## update the locked dependencies
	$(BIN)/uv pip compile pyproject.toml --quiet --group dev --all-extras --universal --python-version 3.11 --upgrade \
	  --generate-hashes --no-emit-index-url --no-emit-find-links --custom-compile-command "make lock" -o requirements-dev.lock

clean:  ## remove everything that setup and tests created
	rm -rf $(VENV) .cache .mypy_cache .ruff_cache .pytest_cache .hypothesis dist build
