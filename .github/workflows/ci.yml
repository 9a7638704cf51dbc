name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 1 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-latest
    timeout-minutes: 355
    # The tests need Debian and root, with namespaces, cgroups and devices. The tag is `rust-version` of Cargo.toml.
    container:
      image: rust:1.100-bookworm
      options: --privileged --init
    env:
      NIGHTLY: ${{ github.event_name == 'schedule' || github.event_name == 'workflow_dispatch' }}
    steps:
      # Tests of upgrades build earlier commits.
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
      - name: Install tools
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          rustup component add clippy rustfmt
          cargo install --locked --root target/tools --version 0.9.143 cargo-nextest
      - name: Run the gate
        if: env.NIGHTLY == 'false'
        run: .ci/run
      - name: Run all tests
        if: env.NIGHTLY == 'true'
        run: cargo xtask test --all --minutes 150
      - name: Run the long tests that are due
        if: always() && env.NIGHTLY == 'true'
        run: cargo xtask test --long --changed --minutes 170
      # Commit these files, so that the next run begins with the tests that this one has left out.
      - name: Keep the results
        if: always() && env.NIGHTLY == 'true'
        uses: actions/upload-artifact@v4
        with:
          name: results
          path: |
            tests/results.tsv
            tests/benchmarks.tsv
            docs/speed.md
