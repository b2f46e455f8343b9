name: nightly
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
permissions:
  contents: read
env:
  # In a container, the checkout belongs to another user.
  GIT_CONFIG_COUNT: 1
  GIT_CONFIG_KEY_0: safe.directory
  GIT_CONFIG_VALUE_0: "*"
jobs:
  advisories:
    runs-on: ubuntu-24.04
    container: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v5
        with: {persist-credentials: false}
      - uses: actions/setup-node@v6
        with: {node-version: 26}
      - run: make advisories

  list:
    runs-on: ubuntu-24.04
    outputs:
      parts: ${{ steps.list.outputs.parts }}
    steps:
      - uses: actions/checkout@v5
        with: {persist-credentials: false}
      - id: list
        run: echo "parts=$(make long-parts)" >>"$GITHUB_OUTPUT"

  long:
    needs: list
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.list.outputs.parts) }}
    runs-on: ubuntu-24.04
    container:
      image: rust:1.100-bookworm
      options: --privileged --cgroupns=host --init
      # The files of pods cannot lie on overlayfs.
      volumes: [/tmp, /var/tmp, /var/lib/litek8s-dev]
    steps:
      # Upgrades build the earlier releases from the history.
      - uses: actions/checkout@v5
        with: {persist-credentials: false, fetch-depth: 0}
      - uses: actions/setup-node@v6
        with: {node-version: 26}
      - uses: mamba-org/setup-micromamba@v2
        with: {micromamba-binary-path: /usr/local/bin/micromamba, init-shell: none}
      - run: make test-long
        env:
          PARTS: ${{ matrix.part }}
      - if: always()
        uses: actions/upload-artifact@v4
        with:
          name: test-long-${{ matrix.part }}
          path: target/test-long
