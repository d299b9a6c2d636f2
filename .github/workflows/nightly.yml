# Start the full run each night, with one job for each suite.
name: nightly
on:
  schedule:
    - cron: "37 1 * * *"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  list:
    runs-on: ubuntu-24.04
    outputs:
      suites: ${{ steps.list.outputs.suites }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - id: list
        run: echo "suites=$(.ci/suite --release | jq -Rc 'split(" ")')" >>"$GITHUB_OUTPUT"
  suite:
    needs: list
    strategy:
      fail-fast: false
      matrix:
        suite: ${{ fromJSON(needs.list.outputs.suites) }}
    uses: ./.github/workflows/run.yml
    with:
      suite: ${{ matrix.suite }}
