# Boot a member from AlmaLinux's official cloud images every week, with SELinux enforced.
name: red-hat
on:
  schedule:
    - cron: "53 4 * * 1"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  boot:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        version: [9, 10]
    env:
      VERSION: ${{ matrix.version }}
      ETCD: v3.6.18
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-python@v7
        with:
          python-version-file: .python-version
      - name: Install QEMU and imagegen
        run: |
          sudo apt-get -qq update
          sudo apt-get -qq install --no-install-recommends qemu-system-x86 qemu-utils
          sudo chmod 0666 /dev/kvm
          make .venv/.runs
          echo "$PWD/.venv/bin" >>"$GITHUB_PATH"
      - name: Download the image and etcd
        working-directory: ${{ runner.temp }}
        run: |
          images=https://repo.almalinux.org/almalinux/$VERSION/cloud/x86_64/images
          releases=https://github.com/etcd-io/etcd/releases/download/$ETCD
          curl --fail --silent --show-error --location --remote-name-all \
            "$images/AlmaLinux-$VERSION-GenericCloud-latest.x86_64.qcow2" "$images/CHECKSUM" \
            "$releases/etcd-$ETCD-linux-amd64.tar.gz" "$releases/SHA256SUMS"
          sha256sum --check --ignore-missing CHECKSUM SHA256SUMS
      - name: Boot the member, and change it
        working-directory: ${{ runner.temp }}
        run: |
          "$GITHUB_WORKSPACE/.ci/boot-red-hat" "almalinux-$VERSION" AlmaLinux-*.qcow2 \
            etcd-*.tar.gz -accel kvm
          grep -x 1 selinux.txt
      - uses: actions/upload-artifact@v7
        if: always()
        with:
          name: console-almalinux-${{ matrix.version }}
          path: ${{ runner.temp }}/console.log
