# Run .ci/run on a minimal Debian. Its virtual machines do not need KVM.
name: run
on:
  workflow_call:
    inputs:
      suite:
        description: A suite of the full run. By default, the checks before a change lands.
        type: string
permissions:
  contents: read
jobs:
  run:
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    container:
      image: python:3.14-slim-bookworm
      options: --privileged --init # for namespaces and loop devices
      volumes: [/tmp] # for the overlays of the tests' containers, which cannot be on an overlay
    steps:
      - name: Install what the next steps need
        run: apt-get -qq update && apt-get -qq install --yes --no-install-recommends bzip2 git procps
      - name: Allow user namespaces for ordinary users
        run: sysctl kernel.apparmor_restrict_unprivileged_userns=0
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
          fetch-depth: 0 # some tests run the programs of earlier releases
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - name: Run the checks, also those that have passed elsewhere
        env:
          SUITE: ${{ inputs.suite }}
        run: |
          git config --system --add safe.directory '*'
          echo '{}' >.ci/results.json
          .ci/run ${SUITE:+full "$SUITE"}
