# Builds, signs and publishes a release of this repository. Each job gets only the secret or the permission that it
# needs, and the code of dependencies runs only in the first, which gets none.
#
# It publishes under the name of the repository in which it runs, so a fork needs no changes. The files go into the
# tag's release. The container registry gets OWNER/REPOSITORY (the chart's image), OWNER/REPOSITORY-node and
# OWNER/REPOSITORY/charts/litek8s.
#
# Before the first release, make an SSH key without a passphrase. Store it as the secret SIGNING_KEY of an environment
# `release` that only tags may use, and its public half as the repository variable RELEASE_PUBLIC_KEY. Put a contact
# into SECURITY.md. After the first release, check that the three packages in the registry are public, add the public
# key to SECURITY.md, and replace the notes in the README and the manual that nothing is published.
name: release
on:
  push:
    tags: ["v*"]
concurrency:
  group: release-${{ github.ref }}
permissions:
  contents: read
env:
  # GitHub's own registry, which accepts the workflow's token.
  REGISTRY: ghcr.io
  # The public half of SIGNING_KEY. It is built into the command, which verifies downloaded releases with it.
  RELEASE_PUBLIC_KEY: ${{ vars.RELEASE_PUBLIC_KEY }}
  # In a container, the checkout belongs to another user.
  GIT_CONFIG_COUNT: 1
  GIT_CONFIG_KEY_0: safe.directory
  GIT_CONFIG_VALUE_0: "*"
jobs:
  dist:
    runs-on: ubuntu-24.04
    container: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v5
        with: {persist-credentials: false}
      - uses: actions/setup-node@v6
        with: {node-version: 26}
      - uses: mamba-org/setup-micromamba@v2
        with: {micromamba-binary-path: /usr/local/bin/micromamba, init-shell: none}
      - run: rustup target add aarch64-unknown-linux-gnu
      # The binaries are compiled with the name of the node image, and the chart gets the name of its own.
      - run: scripts/publish.sh names >>"$GITHUB_ENV"
      - run: make dist TARGETS=all
      - uses: actions/upload-artifact@v4
        with: {name: unsigned, path: dist}

  sign:
    needs: dist
    runs-on: ubuntu-24.04
    environment: release
    steps:
      - uses: actions/checkout@v5
        with: {persist-credentials: false}
      - uses: actions/download-artifact@v4
        with: {name: unsigned, path: dist}
      - run: scripts/publish.sh names >>"$GITHUB_ENV"
      - run: |
          (umask 077; printenv KEY >"$SIGNING_KEY")
          make sign
          rm "$SIGNING_KEY"
        env:
          KEY: ${{ secrets.SIGNING_KEY }}
          SIGNING_KEY: ${{ runner.temp }}/key
      - uses: actions/upload-artifact@v4
        with: {name: dist, path: dist}

  # The runner comes with skopeo, Helm and gh.
  images:
    needs: sign
    runs-on: ubuntu-24.04
    permissions:
      contents: read
      packages: write
    steps:
      - uses: actions/checkout@v5
        with: {persist-credentials: false}
      - uses: actions/download-artifact@v4
        with: {name: dist, path: dist}
      - run: scripts/publish.sh images
        env:
          REGISTRY_TOKEN: ${{ github.token }}

  # This job is last, so that nobody can download a binary whose images are missing.
  files:
    needs: images
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v5
        with: {persist-credentials: false}
      - uses: actions/download-artifact@v4
        with: {name: dist, path: dist}
      - run: scripts/publish.sh files
        env:
          GH_TOKEN: ${{ github.token }}
