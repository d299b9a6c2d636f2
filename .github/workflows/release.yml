# Publish a release for a tag such as v0.2.0: the wheel, the sdist and their SHA-256 digests.
name: release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
jobs:
  test:
    uses: ./.github/workflows/test.yml
  build:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-python@v7
        with:
          python-version-file: .python-version
      - run: make dist
      - name: Build an example with the wheel of the tag's version
        working-directory: ${{ runner.temp }}
        run: |
          python3 -m venv wheel
          wheel/bin/pip install "$GITHUB_WORKSPACE/dist/imagegen-${GITHUB_REF_NAME#v}-py3-none-any.whl"
          wheel/bin/imagegen build "$GITHUB_WORKSPACE/examples/icc-etcd.yaml"
          wheel/bin/imagegen check out
      - uses: actions/upload-artifact@v7
        with:
          name: dist
          path: dist
  # Only this job may write, so it runs no action and no code of the repository.
  publish:
    needs: [test, build]
    runs-on: ubuntu-24.04
    permissions:
      actions: read
      contents: write
    env:
      GH_REPO: ${{ github.repository }}
      GH_TOKEN: ${{ github.token }}
    steps:
      - run: gh run download "$GITHUB_RUN_ID" --name dist --dir dist
      - run: gh release create "$GITHUB_REF_NAME" dist/* --verify-tag --generate-notes
