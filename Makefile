# `make run` shows a live three-peer cluster; `make test` runs the quick tests, `make test-rest` the others of CI.
# The Pythons that Atoll is tested with. PYTHON is the first of them that works here and can make an environment.
TESTED := 3.14 3.15
USABLE := import compression.zstd, ensurepip, sqlite3, ssl, sys, sysconfig; sys.exit(sysconfig.get_config_var("Py_GIL_DISABLED") or 0)
# The last resort is asked outside the checkout, where pyenv does not insist on the version in .python-version.
PYTHON ?= $(shell for one in $(TESTED:%=python%); do $$one -c '$(USABLE)' 2>/dev/null && echo $$one && exit; done; \
  cd / && python3 -c 'import sys; print(sys.executable)' 2>/dev/null || echo python3)
VENV   := .venv
BIN    := $(VENV)/bin
STAMP  := $(VENV)/.installed
DEV    := $(VENV)/.installed-dev
FUZZ   := $(VENV)/.installed-fuzz
CORES  := $(shell nproc)
SPREAD := --dist loadgroup --no-loadscope-reorder --max-worker-restart 0
# $(call tests,ENVIRONMENT,MARKERS,FILES): two workers for each core, since tests of real peers often wait; then those that run alone.
# pytest exits with 5 if it selects nothing.
tests   = $1/bin/python -m pytest -n $$((2 * $(CORES))) $(SPREAD) -m "($2) and not alone" $3; together=$$?; \
  $1/bin/python -m pytest -m "($2) and alone" $3; case $$together$$? in 00|05|50) ;; 55) exit 5;; *) echo "FAILED: see above"; exit 1;; esac
CONDA  := micromamba create --yes --quiet --channel conda-forge --prefix
# Where this is set, every peer and every command of the tests would compile all of Atoll anew, half of a start's work.
unexport PYTHONDONTWRITEBYTECODE

.PHONY: run install uninstall check test test-rest coverage mutants compiled test-slow test-changed test-outside test-soak test-figures test-full test-newest test-oldest test-pythons acceptance s3-tests test-deps clients ceph containers processors guest windows lint types lock dist picture screens clean

run: $(STAMP)
	$(BIN)/atoll dev

# Unless PYTHON is given, a server gets the newest Python, as it runs no fuzzers.
install:
	@sh deploy/install.sh $(if $(filter file,$(origin PYTHON)),python$(lastword $(TESTED)) $(TESTED:%=python%) python3,$(PYTHON))

uninstall:
	@sh deploy/uninstall.sh

# `check` is the part that needs no socket and no process.
test: QUICK := @tests/quick.txt
check: QUICK := tests/unit
test check: $(DEV)
	@$(MAKE) --no-print-directory --jobs=2 --output-sync=target types lint compiled ONLY=$(QUICK)
	PYTHONHASHSEED=0 $(BIN)/python -m pytest -n $(CORES) $(SPREAD) -m quick $(QUICK)

test-rest: test-deps compiled
	$(call tests,$(VENV),rest,$(ONLY))
	$(if $(ONLY),,@$(MAKE) --no-print-directory test-pythons PYTHONS=$(lastword $(TESTED)))
	$(if $(ONLY),,@$(MAKE) --no-print-directory test-newest ONLY=tests/cluster/gateway/console/test_previews.py::test_a_thumbnail_is_made)

# What each worker would otherwise do anew after a checkout.
compiled: $(DEV)
	@$(BIN)/python -m pytest --collect-only -q $(ONLY) >/dev/null || true

# The power of CI's tests. `mutants` reads the results of `coverage`; with `SEED=` and `ONLY="7 42"` it repeats single ones.
coverage: test-deps $(DEV)
	$(BIN)/python -m tests.support.power.coverage sh -c '$(call tests,$(VENV),quick or rest,$(ONLY))'

mutants: $(DEV)
	$(BIN)/python -m tests.support.power.mutants $(SEED) $(ONLY)

# The tests that CI leaves out, by their markers. `ONLY=tests/cluster/services/backup` runs those of some folders or files.
test-slow: compiled
	$(call tests,$(VENV),slow,$(ONLY))

# The rest and the slow tests of the packages that differ from SINCE.
SINCE ?= $(shell git rev-parse --verify --quiet --abbrev-ref origin/main || echo main)
test-changed: $(DEV)
	@files=$$($(BIN)/python -m tests.support.changed $(SINCE)) || exit; \
	echo "$$(echo $$files | wc -w) test files concern the changes since $(SINCE); those of make test are left out."; \
	[ -z "$$files" ] || ($(call tests,$(VENV),rest or slow,$$files)) || [ $$? = 5 ]

test-outside: $(DEV) clients ceph containers processors windows
	$(BIN)/python -m pytest -m outside $(ONLY)

# These two run at their full size, or with `SMALL=1` just far enough to show that they work.
SIZE = TEST_FULL=$(if $(SMALL),,1)
# Each soak draws fresh seeds; `SEED=` repeats one.
SEED := $(or $(SEED),$(strip $(shell od -An -N4 -tu4 /dev/urandom)))
test-soak: $(DEV) $(FUZZ)
	@echo "Seeds from $(SEED) on. To repeat them: make test-soak SEED=$(SEED)"
	$(SIZE) TEST_SEED=$(SEED) TEST_SEEDS=$(SEEDS) TEST_MINUTES=$(MINUTES) $(BIN)/python -m pytest -m soak $(ONLY)

test-figures: $(DEV) clients
	$(SIZE) $(BIN)/python -m pytest -m figures $(ONLY)

# All kinds, one test at a time, each at its full size.
test-full: $(DEV) $(FUZZ) lint types clients ceph containers processors windows
	$(SIZE) $(BIN)/python -m pytest -m ""

# The suite with the newest and the oldest versions that pyproject.toml allows, instead of the locked ones.
test-newest test-oldest: test-%: .venv-%/.installed
	.venv-$*/bin/python -m pip list --format freeze --exclude-editable
	$(call tests,.venv-$*,quick or rest,$(ONLY))

# A short tour on conda-forge's Pythons, each installed as `make run` does it.
PYTHONS ?= $(TESTED)
test-pythons: $(DEV)
	@set -e; for one in $(PYTHONS); do \
	  home=.venv-pythons/$$one; python=$$home/conda/bin/python; \
	  [ -x $$python ] || $(CONDA) $$home/conda python=$$one; \
	  $(MAKE) --silent VENV=$$home/venv PYTHON=$$python $$home/venv/.installed; \
	  $$home/venv/bin/python -VV; \
	  TOUR_VENV=$$home/venv $(BIN)/python -m pytest -m slow tests/cluster/peers/test_pythons.py; \
	done

acceptance: $(DEV)
	$(SIZE) $(BIN)/python -m pytest -m "slow or soak or figures" tests/cluster/peers

# ceph/s3-tests against three peers; SUITE is a checkout of it. `K=versioning` runs the tests whose names have that word;
# `CODE=2+1` sets an erasure code.
s3-tests: $(DEV) .venv-s3-tests/bin/pytest
	$(BIN)/python -m tests.support.s3.suite.run "$(SUITE)" $(if $(K),-k "$(K)") $(if $(CODE),--code "$(CODE)")

.venv-s3-tests/bin/pytest:
	@test -f "$(SUITE)/requirements.txt" || { echo "make s3-tests SUITE=DIR: DIR is a checkout of ceph/s3-tests"; exit 1; }
	$(BIN)/uv venv --quiet --clear --python $(BIN)/python .venv-s3-tests
	$(BIN)/uv pip install --quiet --python .venv-s3-tests --requirement "$(SUITE)/requirements.txt"

test-deps:
	tests/install-deps.sh

# Large clients of S3, the stores to import from, and receivers of alerts, for test-outside and test-figures.
# Those that are no Python packages come from conda-forge, by micromamba; Keycloak comes by Maven.
clients: .venv-clients/.installed
.venv-clients/.installed: requirements-clients.txt Makefile | $(DEV)
	$(BIN)/uv venv --quiet --clear --python $(BIN)/python .venv-clients
	$(BIN)/uv pip install --quiet --python .venv-clients --require-hashes --requirement requirements-clients.txt
	if command -v micromamba >/dev/null; then $(CONDA) .venv-clients/programs duckdb-cli duckdb-extension-httpfs \
	  opentofu terraform-provider-aws s3fs-fuse minio-client minio-server garage seaweedfs mailpit ntfy traefik; fi
	set -e; if command -v mvn >/dev/null; then cd .venv-clients; \
	  mvn -q -B dependency:copy -Dartifact=org.keycloak:keycloak-quarkus-dist:26.4.7:tar.gz -DoutputDirectory=keycloak; \
	  tar -xzf keycloak/*.tar.gz -C keycloak --strip-components=1; rm keycloak/*.tar.gz; fi
	@touch $@

# Ceph, as a source of imports and a target of backups. Without Debian or root, those tests are skipped.
ceph:
	set -e; . /etc/os-release; if [ "$$ID $$(id -u)" = "debian 0" ]; then tests/install-deps.sh ceph; fi

# What test-outside builds the image with, without a registry, and tries unit, Helm chart and alerts with. The base image is this
# machine's Debian with conda-forge's Pythons. Elsewhere, or without root or micromamba, those tests are skipped.
containers: .venv-containers/.installed
.venv-containers/.installed: requirements.txt Makefile tests/support/deploy/base_image.sh | $(DEV)
	rm -rf .venv-containers && mkdir .venv-containers
	set -e; . /etc/os-release; if [ "$$ID $$(id -u)" = "debian 0" ] && command -v micromamba >/dev/null; then \
	  tests/install-deps.sh containers; tests/support/deploy/base_image.sh .venv-containers $(BIN)/python $(TESTED); fi
	if command -v micromamba >/dev/null; then $(CONDA) .venv-containers/programs \
	  docker-compose kubernetes-helm kubernetes-server etcd; fi
	@touch $@

# qemu-user and a Python for ARM64, with which test-outside tries the processors of a NAS; only on Debian for x86-64, with micromamba.
processors: .venv-arm64/.installed
.venv-arm64/.installed: requirements.txt requirements-media.txt tests/support/guest/arm64.sh | $(DEV)
	set -e; . /etc/os-release; if [ "$$ID $$(uname -m)" = "debian x86_64" ] && command -v micromamba >/dev/null; then \
	  command -v qemu-aarch64 >/dev/null || tests/install-deps.sh processors; \
	  tests/support/guest/arm64.sh .venv-arm64 $(BIN); touch $@; fi

# Wine, and Windows' Python with the locked wheels. Without Debian on x86-64, root or micromamba, that test is skipped.
windows: .venv-windows/.installed
.venv-windows/.installed: requirements.txt tests/support/cli/foreign/windows.sh | $(DEV)
	rm -rf .venv-windows && mkdir .venv-windows
	set -e; . /etc/os-release; if [ "$$ID $$(id -u) $$(uname -m)" = "debian 0 x86_64" ] && command -v micromamba >/dev/null; then \
	  tests/install-deps.sh windows; tests/support/cli/foreign/windows.sh .venv-windows $(BIN)/uv; touch $@; fi

# Where root, FUSE or loop devices are lacking, the tests on modelled disks run in qemu. They make its kernel's files on first use.
guest:
	tests/install-deps.sh guest
.venv-guest/initramfs: tests/support/guest/build.sh tests/support/guest/init.sh
	tests/support/guest/build.sh .venv-guest

# Runs in another folder. The quotes are for a checkout with a space in its path.
DENO := "$(abspath $(BIN))/deno"
lint: $(DEV)
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .
	cd peer/gateway/console/web && $(DENO) fmt --quiet --check . && $(DENO) lint --quiet .

types: $(DEV)
	$(BIN)/mypy
	cd peer/gateway/console/web && $(DENO) check --quiet . && $(DENO) test --quiet .

# The pictures in README and docs, taken of live clusters of five (ports from 7500 on).
picture: $(DEV)
	$(BIN)/python -m tests.support.screens.first docs/control-room.png
	$(BIN)/python -m tests.support.screens.manual docs
	$(BIN)/python -m tools.dev.picture docs/atoll-top.svg

# Every screen of the console, in build/screens/index.html (ports from 7600 on). `make screens ONLY=drive`: those that begin so.
screens: $(DEV)
	$(BIN)/python -m tests.support.screens build/screens $(ONLY)

# The files of a release. They reach dist/ only after the wheel has worked outside the checkout.
dist: $(DEV) .venv-dist/.installed
	rm -rf dist build/dist
	$(BIN)/python -m deploy.release build/dist
	TEST_DIST=build/dist $(BIN)/python -m pytest -m outside tests/repo/test_dist.py
	mv build/dist dist
	@cat dist/SHA256SUMS

.venv-dist/.installed: Makefile
	@command -v micromamba >/dev/null || { echo "make dist needs micromamba, to install Helm and actionlint"; exit 1; }
	rm -rf .venv-dist
	$(CONDA) ./.venv-dist kubernetes-helm actionlint shellcheck
	@touch $@

# Newer versions for everybody: resolve them, then commit the files once `.ci/run` has passed.
COMPILE := uv pip compile --universal --python-version 3.14 --generate-hashes \
  --no-annotate --custom-compile-command "make lock" --upgrade --quiet
lock: $(DEV)
	$(BIN)/$(COMPILE) pyproject.toml --group build --extra dev --extra media --output-file requirements-dev.txt
	$(BIN)/$(COMPILE) pyproject.toml --group build --constraint requirements-dev.txt --output-file requirements.txt
	$(BIN)/$(COMPILE) pyproject.toml --extra media --constraint requirements-dev.txt --output-file requirements-media.txt \
	  $$(sed -n 's/^\([a-z].*\)==[0-9].*/--no-emit-package \1/p' requirements.txt)
	$(BIN)/$(COMPILE) --group clients --output-file requirements-clients.txt
	$(BIN)/$(COMPILE) --group fuzz --output-file requirements-fuzz.txt

$(VENV)/bin/python:
	@$(PYTHON) -c 'import sys; sys.exit(sys.version_info < (3, 14))' || { \
	  echo "Atoll needs Python 3.14 or newer; '$(PYTHON)' is $$($(PYTHON) -V). Try: make PYTHON=python$(firstword $(TESTED)) $(MAKECMDGOALS)"; exit 1; }
	@echo "Creating $(VENV), a Python environment for Atoll alone, with $(PYTHON)."
	@$(PYTHON) -m venv $(VENV)

# The locked versions, and nothing else: the project itself is added without looking at its dependencies.
INSTALL := $(BIN)/python -m pip install --quiet
PROJECT := $(INSTALL) --no-deps --no-build-isolation --editable .
# $(call announce,WHAT,FILE): pip is quiet, because it would print hundreds of lines.
announce = echo "Installing $1 into $(VENV), as listed in $2. This can take a minute."
$(STAMP): $(VENV)/bin/python pyproject.toml atoll/__init__.py requirements.txt requirements-media.txt
	@$(call announce,Atoll's dependencies,requirements.txt)
	@$(INSTALL) --require-hashes --requirement requirements.txt
	@$(call announce,the decoders for previews,requirements-media.txt)
	@$(INSTALL) --require-hashes --only-binary :all: --requirement requirements-media.txt \
	  || echo "Atoll runs without previews of HEIC and videos: their decoders could not be installed."
	@echo "Installing the command $(BIN)/atoll. The next start skips these steps."
	@$(PROJECT)
	@touch $@

$(DEV): $(VENV)/bin/python pyproject.toml atoll/__init__.py requirements-dev.txt
	@$(call announce,Atoll's dependencies and the test tools,requirements-dev.txt)
	@$(INSTALL) --require-hashes --requirement requirements-dev.txt
	@$(PROJECT)
	@touch $@ $(STAMP)

$(FUZZ): requirements-fuzz.txt | $(DEV)
	$(INSTALL) --require-hashes --requirement requirements-fuzz.txt
	@touch $@

# Made anew each time: what is newest changes without any file here changing.
.PHONY: .venv-newest/.installed .venv-oldest/.installed
.venv-newest/.installed: $(DEV)
	$(BIN)/uv venv --quiet --clear --seed --python $(BIN)/python .venv-newest
	$(BIN)/uv pip install --quiet --python .venv-newest --upgrade --editable '.[dev,media]'

# Only what Atoll itself needs is old here, not the tools of the tests.
.venv-oldest/.installed: $(DEV)
	$(BIN)/uv venv --quiet --clear --seed --python $(BIN)/python .venv-oldest
	$(BIN)/uv pip install --quiet --python .venv-oldest --resolution lowest-direct --editable .
	$(BIN)/uv pip install --quiet --python .venv-oldest --editable '.[dev,media]'

clean:
	rm -rf $(VENV) .venv-arm64 .venv-clients .venv-containers .venv-dist .venv-guest .venv-newest .venv-oldest .venv-pythons .venv-s3-tests .venv-windows .pytest_cache .mypy_cache .ruff_cache .hypothesis
