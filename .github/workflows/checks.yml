name: checks

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 3 * * 0"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  check:
    name: ${{ matrix.command }}
    strategy:
      fail-fast: false
      matrix:
        command: >-
          ${{ fromJSON((github.event_name == 'push' || github.event_name == 'pull_request')
          && '["make lint test-pins test-install test-all"]'
          || '["make test-slow", "make test-lowest DEFERRED=run", "make test-newest DEFERRED=run"]') }}
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    # As root on Debian, make installs the system packages itself.
    container:
      image: python:3.14-bookworm
      # Ray keeps its objects in /dev/shm. Tests kill drivers, so an init process must reap the workers.
      options: --init --shm-size 8g
      volumes:
        - /usr/local/lib/android:/android
    steps:
      - name: Make room for PyTorch and the models
        run: find /android -mindepth 1 -delete
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: ${{ matrix.command }}

  arm:
    name: make test, aarch64
    runs-on: ubuntu-24.04-arm
    timeout-minutes: 60
    container:
      image: python:3.14-bookworm
      options: --init --shm-size 8g
      volumes:
        - /usr/local/lib/android:/android
    steps:
      - name: Make room for PyTorch and the models
        run: find /android -mindepth 1 -delete
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: make test

  # The test suite needs Linux, so this job does what a user would.
  installed:
    name: pip install, ${{ matrix.system }}
    strategy:
      fail-fast: false
      matrix:
        system: [macos-15, windows-2025, ubuntu-24.04-arm]
    runs-on: ${{ matrix.system }}
    timeout-minutes: 60
    env:
      FACELOOM_THIRD_PARTY_MODELS: "1"
    steps:
      - name: Clone without symbolic links, as most users of Windows do
        if: runner.os == 'Windows'
        run: git config --global core.symlinks false
      - name: Install what OpenCV needs
        if: runner.os == 'Linux'
        run: sudo apt-get update -q && sudo apt-get install -qy libgl1 libglib2.0-0
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - run: python -m pip install --no-cache-dir .
      - run: faceloom --help
      - run: python tests/systems/check.py
      - name: Build a dataset
        if: runner.os != 'Windows'
        run: |
          faceloom models fetch
          python -P tests/systems/first_build.py
