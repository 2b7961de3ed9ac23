# Builds the release artifacts of a tag. A maintainer tests and publishes them, as CONTRIBUTING.md describes.
name: Release build

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  build:
    runs-on: ubuntu-24.04
    container:
      # The image includes this system's C library.
      image: rust:1.100.1-bookworm
      # buildah needs mounts and namespaces.
      options: --privileged --init
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: azure/setup-helm@v4
        with:
          version: v4.2.0
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - name: Install the packaging tools
        run: |
          apt-get update
          apt-get install -y --no-install-recommends buildah debhelper dpkg-dev help2man \
            gcc-aarch64-linux-gnu libc6-dev-arm64-cross qemu-user-static
          rustup target add aarch64-unknown-linux-gnu
      - run: cargo xtask package
      - uses: actions/upload-artifact@v4
        with:
          name: trow-${{ github.sha }}
          path: target/artifacts
          if-no-files-found: error
