# This workflow is checked by actionlint (`make lint`), and has never run.
name: CI

on:
  push: {branches: [main]}
  pull_request:

permissions: {contents: read}

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    env: {QUORATE_CACHE: /mnt/quorate}
    steps:
      # The tests build earlier releases from their commits.
      - uses: actions/checkout@v4
        with: {fetch-depth: 0, persist-credentials: false}
      - uses: actions/setup-go@v5
        with: {go-version: "1.27", cache: false}
      - uses: mamba-org/setup-micromamba@v2
      - run: rustup toolchain install && sudo install -d -o "$USER" "$QUORATE_CACHE"
      # The cache has the builds of etcd, Kubernetes and the tools. Those of quorate are too large for it.
      - uses: actions/cache@v4
        with:
          path: |
            /mnt/quorate/*
            !/mnt/quorate/ci-*
          key: tools-${{ hashFiles('e2e/stack/**', 'rust-toolchain.toml') }}
          restore-keys: tools-
      # The cases create network namespaces, which needs root.
      - run: sudo --preserve-env env "PATH=$PATH" .ci/run
      - if: always()
        run: sudo chown -R "$USER" "$QUORATE_CACHE"
      - if: failure()
        uses: actions/upload-artifact@v4
        with: {name: logs, path: /mnt/quorate/ci-*/**/failed, if-no-files-found: ignore}
