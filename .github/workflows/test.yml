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
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
          fetch-depth: 0 # some tests run the programs of earlier releases
      - uses: actions/setup-python@v7
        with:
          python-version: ${{ matrix.python }}
          cache: pip
          cache-dependency-path: .ci/pins/*.txt
      - run: make lint
        if: runner.os == 'Linux'
      - run: make demo test
  landing:
    uses: ./.github/workflows/run.yml
