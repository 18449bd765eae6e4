# This workflow passes actionlint, but has never run. It publishes nothing.
name: CI
on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:
  schedule:
    - cron: "17 2 * * *"
permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-latest
    timeout-minutes: 360
    container: # the tests install Debian's packages
      image: python:3.14-bookworm # as in .python-version
      options: --init --shm-size 2g
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # tests of upgrades run the last release
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v3
      - run: git config --global --add safe.directory "$PWD"
      - if: github.event_name != 'schedule'
        run: .ci/run
      - if: github.event_name == 'schedule'
        run: make test-deps test-soak SEEDS=100 MINUTES=5 # draws fresh seeds, and prints them

  release:
    if: github.ref_type == 'tag'
    needs: test
    runs-on: ubuntu-latest
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v3
      - run: make dist
      - run: docker build --tag atoll . && docker run --rm atoll version
      - uses: actions/upload-artifact@v7
        with:
          name: atoll-${{ github.ref_name }}
          path: dist/
