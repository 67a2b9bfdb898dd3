name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  linux:
    strategy:
      fail-fast: false
      matrix:
        target: [test-setup, verify, docs, test, test-external, test-slow]
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # A skipped test fails in CI, and some need Debian's packages, or networks and disks of their own.
    container:
      image: rust:1.100-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: rustup component add rustfmt clippy
      - run: make ${{ matrix.target }}

  laptops:
    uses: ./.github/workflows/laptops.yml
    with:
      profile: client
