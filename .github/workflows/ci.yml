name: CI

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  # GitHub sets CI, so `.ci/run` installs what is missing, and fails rather than skip a step.
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    env:
      # `rust-version` in Cargo.toml. A newer clippy may bring new lints.
      RUSTUP_TOOLCHAIN: "1.100"
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - name: Install Rust
        run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component clippy,rustfmt
      - uses: mamba-org/setup-micromamba@d7c9bd84e824b79d2af72a2d4196c7f4300d3476 # v3.0.0
        with:
          init-shell: none
      - name: Allow the user namespaces in which tests mount small disks
        run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      - name: Check out etcd's Raft tables at the pinned commit
        run: .ci/etcd-tables "$RUNNER_TEMP/etcd-raft"
      - run: .ci/run
        env:
          SIHAI_ETCD_RAFT: ${{ runner.temp }}/etcd-raft

  packages:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    # As in deploy/Containerfile. The packages need a glibc as new as the builder's, and Debian 12's is older than the runner's.
    container: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - name: Let git read the checkout, which belongs to the runner's user
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - name: Build the packages, with the profile dist and profile-guided optimization
        run: |
          rustup component add llvm-tools
          binary=$(packaging/optimize)
          SIHAI_BINARY=$binary packaging/build dist
      - name: Install the .deb
        run: |
          apt-get update
          apt-get install --yes ./dist/sihai_*.deb
          sihai --version
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: packages
          path: dist/
          if-no-files-found: error

  # The image isn't published.
  image:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - name: Build the image
        run: docker build --file deploy/Containerfile --build-arg "SIHAI_BUILD_COMMIT=$GITHUB_SHA" --tag sihai:local .
      - name: Start three nodes, as docs/deploy.md does
        run: |
          mkdir -m 700 deploy/secrets
          openssl rand -hex 32 > deploy/secrets/cluster-secret
          openssl rand -hex 16 > deploy/secrets/password
          chmod 444 deploy/secrets/*
          docker compose --file deploy/compose.yaml up --wait --wait-timeout 120
          docker compose --file deploy/compose.yaml exec -T sihai-0 sihai status --password-file /run/secrets/password
      - if: failure()
        run: docker compose --file deploy/compose.yaml logs

  # The tests of real processes need Linux's /proc and namespaces, so this covers the crates that call the system.
  macos:
    runs-on: macos-15
    timeout-minutes: 60
    env:
      RUSTUP_TOOLCHAIN: "1.100"
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - name: Install Rust
        run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: cargo build --locked -p sihai
      - name: Check that a write survives a kill
        run: |
          for count in 1 2; do
            target/debug/sihai serve --dir "$RUNNER_TEMP/data" &
            node=$!
            curl --fail --silent --retry 30 --retry-delay 1 --retry-all-errors http://127.0.0.1:8379/readyz
            exec 3<>/dev/tcp/127.0.0.1/6379
            printf 'INCR starts\r\n' >&3
            read -r -t 10 reply <&3
            exec 3>&-
            kill -KILL "$node"
            wait "$node" || true
            test "$reply" = ":$count"$'\r'
          done
      - run: cargo test --locked --no-fail-fast -p storage -p client -p server
