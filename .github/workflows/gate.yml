name: gate
on:
  push:
    branches: [main]
  pull_request:
concurrency:
  group: gate-${{ github.ref }}
  cancel-in-progress: true
permissions:
  contents: read
env:
  # In a container, the checkout belongs to another user.
  GIT_CONFIG_COUNT: 1
  GIT_CONFIG_KEY_0: safe.directory
  GIT_CONFIG_VALUE_0: "*"
jobs:
  gate:
    strategy:
      fail-fast: false
      matrix:
        target: [gate, test-all, test-upstream, test-tutorial, test-cluster-file]
    runs-on: ubuntu-24.04
    container:
      image: rust:1.100-bookworm
      options: --privileged --cgroupns=host --init
      # The files of pods cannot lie on overlayfs.
      volumes: [/tmp, /var/tmp, /var/lib/litek8s-dev]
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
        with: {persist-credentials: false}
      - uses: actions/setup-node@v6
        with: {node-version: 26}
      - uses: mamba-org/setup-micromamba@v2
        with: {micromamba-binary-path: /usr/local/bin/micromamba, init-shell: none}
      - run: rustup component add clippy rustfmt
      - run: make ${{ matrix.target }}
