# Check every pull request, and main, with each supported version of Python.
name: test
on:
  pull_request:
  push:
    branches: [main]
  workflow_call:
permissions:
  contents: read
concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true
jobs:
  test:
    runs-on: ${{ matrix.system }}
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        system: [ubuntu-24.04]
        python: ["3.14", "3.15"]
        include:
          - {system: macos-latest, python: "3.15"}
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
          fetch-depth: 0 # some tests run the programs of earlier releases
      - uses: actions/setup-python@v6
        with:
          python-version: ${{ matrix.python }}
          cache: pip
          cache-dependency-path: .ci/pins/*.txt
      - run: make lint
        if: runner.os == 'Linux'
      - run: make demo test
  # The suites with real etcd, virtual machines and containers. They do not need KVM.
  landing:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    container:
      image: python:3.14-slim-bookworm
      options: --privileged --init # for namespaces and loop devices
    steps:
      - name: Install what the next two steps need
        run: apt-get -qq update && apt-get -qq install --yes --no-install-recommends bzip2 git
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
          fetch-depth: 0
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: git config --system --add safe.directory '*' && .ci/run
