name: CI

on:
  pull_request:
  push:
    branches: [main]

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  default:
    name: Lints and default suite
    runs-on: ubuntu-24.04
    timeout-minutes: 100
    env:
      RUSTUP_TOOLCHAIN: 1.100.1
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component clippy,rustfmt
      - run: .ci/run default
      - name: Show the disk usage
        if: always()
        run: df -h
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: logs-default
          path: target/ci

  shards:
    name: ${{ matrix.shard }}
    strategy:
      fail-fast: false
      matrix:
        shard:
          - system 1/8
          - system 2/8
          - system 3/8
          - system 4/8
          - system 5/8
          - system 6/8
          - system 7/8
          - system 8/8
          - kubernetes 1/16
          - kubernetes 2/16
          - kubernetes 3/16
          - kubernetes 4/16
          - kubernetes 5/16
          - kubernetes 6/16
          - kubernetes 7/16
          - kubernetes 8/16
          - kubernetes 9/16
          - kubernetes 10/16
          - kubernetes 11/16
          - kubernetes 12/16
          - kubernetes 13/16
          - kubernetes 14/16
          - kubernetes 15/16
          - kubernetes 16/16
    runs-on: ubuntu-24.04
    container:
      image: rust:1.100.1-bookworm
      # The tests mount loop devices, and start containers and Kubernetes. The root of a private cgroup namespace
      # contains the job's processes, so it could not delegate controllers to the Kubernetes nodes.
      options: --privileged --init --cgroupns=host
      volumes:
        # The tests create overlays here, which cannot be on the container's own overlayfs.
        - /tmp
        - /lib/modules:/lib/modules:ro
    timeout-minutes: 100
    steps:
      - uses: actions/checkout@v5
        with:
          # The upgrade tests build earlier versions from the history.
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27"
          check-latest: true
          cache: false
      # For MinIO and Garage, and for prebuilt Kubernetes, Helm, cosign and nextest.
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - name: Install Python
        run: |
          micromamba create -qy -p /opt/python --override-channels -c conda-forge "python=$(cat .python-version)"
          echo /opt/python/bin >> "$GITHUB_PATH"
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      # A container's /dev does not get the devices that the kernel adds later.
      - name: Create the loop device files
        run: |
          for minor in $(seq 0 63); do
            [ -e "/dev/loop$minor" ] || mknod -m 660 "/dev/loop$minor" b 7 "$minor"
          done
      - name: Load the bridge filter for Kubernetes
        run: |
          apt-get update
          apt-get install -y --no-install-recommends kmod
          modprobe br_netfilter
      - run: .ci/run ${{ matrix.shard }}
      - name: Show the disk usage
        if: always()
        run: df -h
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: logs-shard-${{ strategy.job-index }}
          path: target/ci
