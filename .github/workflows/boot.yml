# Boot a cluster from official cloud images: every week, and for each change of the seeds.
name: boot
on:
  pull_request:
    paths:
      - .ci/boot-image
      - .github/workflows/boot.yml
      - cloud_init_templates/**
      - imagegen/documents/**
      - imagegen/lab/**
      - imagegen/on_member/**
  schedule:
    - cron: "23 4 * * 1"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  boot:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        distribution: [debian-12, debian-13, ubuntu-22.04, ubuntu-24.04, ubuntu-26.04]
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-python@v7
        with:
          python-version-file: .python-version
      - name: Install the lab's programs and imagegen
        run: |
          sudo apt-get -qq update
          sudo apt-get -qq install --no-install-recommends \
            dnsmasq-base etcd-client nftables passt qemu-system-x86 qemu-utils
          make .venv/.runs
          echo "$PWD/.venv/bin" >>"$GITHUB_PATH"
      - name: Allow KVM and user namespaces
        run: |
          sudo chmod 0666 /dev/kvm
          sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      - name: Download etcd, where the distribution's package is too old
        if: matrix.distribution == 'ubuntu-22.04'
        working-directory: ${{ runner.temp }}
        env:
          ETCD: v3.6.18
        run: |
          releases=https://github.com/etcd-io/etcd/releases/download/$ETCD
          curl --fail --silent --show-error --location --remote-name-all \
            "$releases/etcd-$ETCD-linux-amd64.tar.gz" "$releases/SHA256SUMS"
          sha256sum --check --ignore-missing SHA256SUMS
          echo "ETCD_ARCHIVE=etcd-$ETCD-linux-amd64.tar.gz" >>"$GITHUB_ENV"
      - name: Boot the cluster, run the drills, and renew its certificates
        working-directory: ${{ runner.temp }}
        env:
          DISTRIBUTION: ${{ matrix.distribution }}
        run: |
          "$GITHUB_WORKSPACE/.ci/boot-image" "$DISTRIBUTION"
      - uses: actions/upload-artifact@v7
        if: always()
        with:
          name: consoles-${{ matrix.distribution }}
          path: ${{ runner.temp }}/consoles
