name: Nightly

on:
  schedule:
    - cron: "17 3 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  # What `.ci/run` runs only in part, or not at all, and what needs nothing but Rust.
  second-tier:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    env:
      # As in ci.yml.
      RUSTUP_TOOLCHAIN: "1.100"
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - name: Install Rust
        run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component clippy
      - run: .ci/long second-tier sources
