# Only calls .ci/run, which is the definition of CI. No hosted runner has run this file yet.
name: CI
on:
  push:
    branches: [main]
  pull_request:
permissions:
  contents: read
jobs:
  ci:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # The tests need Debian's Chromium, and root with FUSE, loop devices, namespaces and control groups.
    container:
      image: rust:1.100-bookworm
      options: --privileged --cgroupns=host --init -v /dev:/dev
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
          micromamba-binary-path: /usr/local/bin/micromamba
      - run: git config --global --add safe.directory "$PWD" && rustup component add clippy rustfmt
      - run: bash .ci/run
