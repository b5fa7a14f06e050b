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
          && '[".ci/run"]' || '["make test-slow", "make test-lowest"]') }}
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    # As root on Debian, make installs the system packages itself.
    container:
      image: python:3.11-bookworm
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
