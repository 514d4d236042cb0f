# For each pull request: the linters and the quick tier of tests. .ci/run has the other tiers.
name: check

on:
  pull_request:
  # A pull request can read only its own cache and that of main.
  push:
    branches: [main]

permissions:
  contents: read

concurrency:
  group: check-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  lint:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    container: rust:1.95-bookworm
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
          # tools/lint-python compares with an earlier release.
          fetch-depth: 0
      - uses: actions/setup-go@v5
        with:
          go-version: stable
          cache: false
      - name: Install the linters that tools/setup does not
        run: |
          rustup component add rustfmt
          GOBIN=/usr/local/bin go install github.com/rhysd/actionlint/cmd/actionlint@v1.7.12
      - name: Let git read a clone that the runner's user owns
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: make --keep-going lint docs

  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    # The tests of the storage keep their files in /dev/shm.
    container:
      image: rust:1.95-bookworm
      options: --init --shm-size 8g
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Let git read a clone that the runner's user owns
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      # The cache saves the builds of RocksDB and the other dependencies. This file names the compiler's version.
      - uses: actions/cache@v4
        with:
          path: |
            /usr/local/cargo/registry
            target
          key: test-${{ hashFiles('Cargo.lock', 'Cargo.toml', 'crates/storage-rocksdb/build/**', '.github/workflows/check.yml') }}
          restore-keys: test-
      - name: Give unchanged files their times in the cache
        run: .ci/times target/times
      - run: make test
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: logs
          path: target/phases/*.log
