#!/usr/bin/env bash
# Prints the path of a released commit's binary: release-binary.sh COMMIT.
# That is LITEK8S_RELEASE_BIN if it is set; otherwise the commit is built, once.
set -euo pipefail
if [ -n "${LITEK8S_RELEASE_BIN:-}" ]; then exec realpath -e -- "$LITEK8S_RELEASE_BIN"; fi
cd "$(dirname "$0")/.."
. scripts/say.sh
release=$(realpath -m "$(scripts/target-dir.sh)/releases/$1")
if [ ! -x "$release/litek8s" ]; then
  say "building $1" >&2
  git cat-file -e "$1^{commit}" || die "this clone lacks $1: fetch it, or set LITEK8S_RELEASE_BIN"
  # Outside of this workspace, which cargo would otherwise take for the release's.
  source=$(mktemp -d)
  trap 'rm -rf "$source"' EXIT
  git archive "$1" | tar -x -C "$source"
  (cd "$source" && cargo build --quiet --locked -p litek8s --target-dir "$release/target")
  mv "$release/target/debug/litek8s" "$release/litek8s"
  rm -rf "$release/target"
fi
echo "$release/litek8s"
