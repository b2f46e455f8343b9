name: laptops
on:
  push:
    branches: [main]
  pull_request:
concurrency:
  group: laptops-${{ github.ref }}
  cancel-in-progress: true
permissions:
  contents: read
jobs:
  native:
    strategy:
      fail-fast: false
      matrix:
        include:
          - {runner: macos-15, target: aarch64-apple-darwin}
          - {runner: macos-15-intel, target: x86_64-apple-darwin}
          - {runner: windows-2025, target: x86_64-pc-windows-msvc}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    defaults:
      run: {shell: bash}
    env:
      RUSTUP_TOOLCHAIN: "1.100"
      TARGET: ${{ matrix.target }}
    steps:
      # Bash cannot run scripts with the line endings of Windows.
      - run: git config --global core.autocrlf false
      - uses: actions/checkout@v5
        with: {persist-credentials: false}
      - uses: actions/setup-python@v6
        with: {python-version: "3.11"}
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - id: build
        run: |
          binary=$(scripts/laptop-binary.sh "$TARGET" dev)
          echo "binary=$binary" >>"$GITHUB_OUTPUT"
        env:
          # aws-lc brings its assembly code precompiled.
          AWS_LC_SYS_PREBUILT_NASM: 1
      - run: python compat/test_native.py "$BINARY"
        env:
          BINARY: ${{ steps.build.outputs.binary }}
