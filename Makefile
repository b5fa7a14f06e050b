# Every target first builds what it needs: a virtual environment in .venv, with the versions in constraints.txt.
#   make demo          build a small dataset, train, and animate a portrait, in five minutes; this downloads SigLIP
#   make test          run the tests that add most, in a quarter of the time; tests/budget/deferred.txt lists the others
#   make test-all      run both kinds; DEFERRED=run does that for test-lowest and test-newest
#   make test-slow     run the tests that even test-all leaves out because they take long and quicker ones cover most of them;
#                      this installs Slurm, eSpeak NG and iproute2, and downloads SigLIP, wav2vec2 and SAM 2.1, and
#                      DiffSynth-Studio into a temporary folder
#   make test-lowest   run the tests with the oldest supported versions of the libraries, in .venv/lowest
#   make test-newest   run the tests with the newest libraries, and the wheel, in .venv/newest
#   make test-install  its quick part: install only the wheel there, and build one real video outside the checkout
#   make test-pins     check that constraints.txt resolves on x86-64 and aarch64
#   make lint          run ruff and mypy
#   make docs          write the reference pages that come from the code, and build the manual into site/
#   make bench         compare with other projects and with bare kernels
# PYTHON=/path/to/python make setup   names the interpreter, if it is not on the PATH

# LiteRT and Ray have no wheels for a newer one.
PYTHON_VERSION := $(shell cat .python-version)
PYTHON ?= python$(PYTHON_VERSION)
VENV := .venv
CONSTRAINTS := constraints.txt
DEFERRED := skip
BIN := $(VENV)/bin
NEWEST := $(VENV)/newest

# opencv's wheel needs libGL and glib, and that of mediapipe, which tests compare with, libEGL and libGLESv2. Minimal images
# lack them.
NATIVE_LIBRARIES := libGL.so.1 libglib-2.0.so.0
DEBIAN_PACKAGES := libgl1 libglib2.0-0
TESTS_LIBRARIES := libEGL.so.1 libGLESv2.so.2
TESTS_PACKAGES := libegl1 libgles2

# The tests of the audit page need one of these browsers.
BROWSERS := chromium-headless-shell chromium chromium-browser google-chrome

SLURM_PROGRAMS := munged slurmctld slurmd sbatch

# Where a model's makers cannot be reached, as in CI, tests and demo take a third party's copy with the same sha256.
models demo test-install: export FACELOOM_THIRD_PARTY_MODELS ?= 1

.PHONY: setup demo test test-all test-slow test-lowest test-newest test-install test-pins bench docs lint models
.PHONY: machine graphics browser nginx slurm espeak iproute

setup: $(VENV)/installed

$(BIN)/uv: | machine
	$(PYTHON) -m venv $(VENV)
	$(BIN)/python -m pip install --quiet --constraint $(CONSTRAINTS) uv

# uv takes a third of pip's time. It does not read pip's configuration, which may name the only index within reach.
install = @echo "Installing Faceloom into $(VENV). The first time, this downloads several GB."; \
	$(BIN)/uv pip install --quiet --python $(BIN)/python --compile-bytecode --constraint $(CONSTRAINTS) --editable '$(1)' || \
	$(BIN)/python -m pip install --quiet --constraint $(CONSTRAINTS) --editable '$(1)'

# Faceloom alone, without the extras and the tools for tests, lint and docs.
$(VENV)/runnable: pyproject.toml $(CONSTRAINTS) | $(BIN)/uv
	$(call install,.)
	@touch $@

$(VENV)/installed: pyproject.toml $(CONSTRAINTS) | $(BIN)/uv graphics
	$(call install,.[dev])
	@touch $@ $(VENV)/runnable

# Installs the Debian packages $(1) if it may. Otherwise it says $(2), names them, and fails.
apt = if [ "$$(id -u)" = 0 ] && command -v apt-get >/dev/null; then \
	  apt-get update -q && DEBIAN_FRONTEND=noninteractive apt-get install -qy --no-upgrade --no-install-recommends $(1); \
	else \
	  echo "$(2)"; echo "On Debian: sudo apt-get install $(1)"; false; \
	fi
libraries = [ "$$(uname -s)" != Linux ] || \
	$(PYTHON) -c 'import ctypes, sys; [ctypes.CDLL(name) for name in sys.argv[1:]]' $(1) 2>/dev/null || \
	$(call apt,$(2),Some of these libraries are missing: $(1))

machine:
	@$(PYTHON) -V 2>/dev/null | grep -qF 'Python $(PYTHON_VERSION).' || \
	{ echo "Faceloom needs Python $(PYTHON_VERSION), and $(PYTHON) is missing or another version."; \
	  echo "Install it, as with 'uv python install $(PYTHON_VERSION)', or name it: make PYTHON=/path/to/python $(MAKECMDGOALS)"; exit 1; }
	@$(PYTHON) -c 'import ensurepip' 2>/dev/null || $(call apt,python$(PYTHON_VERSION)-venv,$(PYTHON) cannot make virtual environments)
	@$(call libraries,$(NATIVE_LIBRARIES),$(DEBIAN_PACKAGES))

graphics: machine
	@$(call libraries,$(TESTS_LIBRARIES),$(TESTS_PACKAGES))

browser:
	@for name in $(BROWSERS); do command -v $$name >/dev/null && exit 0; done; \
	$(call apt,chromium-headless-shell,The tests of the audit page need one of these: $(BROWSERS))

# It is only unpacked, because installing it would start a server on port 80. Without it, tests skip, which fails in CI.
nginx: $(BIN)/uv
	@PATH="$$PATH:/usr/sbin:$(VENV)/nginx/usr/sbin"; command -v nginx >/dev/null || \
	if [ "$$(id -u)" = 0 ] && command -v apt-get >/dev/null; then \
	  apt-get update -q && cd $(VENV) && apt-get download -q nginx && dpkg -x nginx_*.deb nginx && rm nginx_*.deb; \
	fi

# The test starts a Slurm of its own, and needs none of the package's services.
slurm:
	@PATH="$$PATH:/usr/sbin"; for name in $(SLURM_PROGRAMS); do command -v $$name >/dev/null || missing=$$name; done; \
	[ -z "$$missing" ] || \
	$(call apt,slurm-wlm,The tests of the files in slurm/ need these programs: $(SLURM_PROGRAMS))

# Without it, the test of the real Whisper skips, which fails in CI.
espeak:
	@command -v espeak-ng >/dev/null || \
	$(call apt,espeak-ng,The test of the real Whisper needs eSpeak NG) || true

# Without it, the tests on separate hosts skip.
iproute:
	@PATH="$$PATH:/usr/sbin"; command -v ip >/dev/null || \
	$(call apt,iproute2,The tests on separate hosts need iproute2) || true

models: setup
	$(BIN)/faceloom models fetch

demo: $(VENV)/runnable
	$(BIN)/faceloom demo

# Tests wait for Ray half of the time, so there is one process more than CI has cores. More torch threads would not help.
# Each process takes whole files, so that the fixtures of a module are made once.
# After replacing a process that has crashed, pytest-xdist may wait for ever.
# Without bytecode, each of the hundreds of processes would compile the project again.
suite = PYTHONDONTWRITEBYTECODE= OMP_NUM_THREADS=1 $(1)/python -m pytest -n 3 --dist loadfile --no-loadscope-reorder --fork-server \
	--max-worker-restart 0 --durations 20 --deferred=$(DEFERRED)

test-all: DEFERRED := run
test test-all: models browser nginx
	$(call suite,$(BIN))

test-slow: models browser slurm espeak iproute
	$(BIN)/faceloom models fetch siglip-so400m siglip2-base whisper-tiny
	for model in facebook/wav2vec2-base-960h facebook/sam2.1-hiera-tiny; do \
		$(BIN)/hf download $$model --include '*.json' && $(BIN)/hf download $$model model.safetensors || exit; \
	done
	$(BIN)/python -m pytest -m slow

test-lowest:
	$(MAKE) test VENV=.venv/lowest CONSTRAINTS=constraints-lowest.txt

test-newest: test-install graphics browser nginx
	$(BIN)/uv pip install --python $(NEWEST) --compile-bytecode "$$(echo $(NEWEST)/dist/*.whl)[dev]"
	PATH="$$PATH:$(abspath $(VENV))/nginx/usr/sbin" $(call suite,$(NEWEST)/bin)

# The environment is new each time, so it has what a user gets today.
test-install: $(BIN)/uv
	$(BIN)/uv venv --clear --python $(BIN)/python $(NEWEST)
	$(BIN)/uv build --wheel --python $(NEWEST) --out-dir $(NEWEST)/dist
	$(BIN)/uv pip install --quiet --python $(NEWEST) $(NEWEST)/dist/*.whl
	$(NEWEST)/bin/faceloom models fetch
	PYTHONDONTWRITEBYTECODE= $(NEWEST)/bin/python -P tests/systems/first_build.py

test-pins: $(BIN)/uv
	@for processor in x86_64 aarch64; do \
	  echo "resolving constraints.txt for $$processor"; \
	  $(BIN)/uv pip compile --quiet pyproject.toml --all-extras --constraint constraints.txt --only-binary :all: \
	    --python $(BIN)/python --python-platform $$processor-manylinux_2_36 >/dev/null || exit 1; \
	done

bench: models
	$(BIN)/python -m bench.curation

docs: setup
	$(BIN)/python -m docs.generate
	$(BIN)/python -m sphinx --fail-on-warning --fresh-env --quiet --conf-dir docs --doctree-dir $(VENV)/doctrees . site

# With the annotations of NumPy 2.6, mypy takes minutes for single files, so it reads those of 2.5.
$(VENV)/annotations: | $(BIN)/uv
	$(BIN)/uv pip install --quiet --python $(BIN)/python --target $@ --no-deps numpy==2.5.5

lint: setup $(VENV)/annotations
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .
	PYTHONPATH=$(VENV)/annotations $(BIN)/mypy --num-workers auto
