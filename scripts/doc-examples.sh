#!/usr/bin/env bash
# Prints `--package=NAME` for each crate in which a doc comment opens a code block that is not marked as `text`.
# Like grep, it fails when there is none.
set -euo pipefail
cd "$(dirname "$0")/.."
find . -name 'target*' -prune -o -name '.?*' -prune -o -name '*.rs' -exec awk '
    FNR == 1 { open = 0 }
    /^[ \t]*\/\/[\/!][ \t]*(```|~~~)/ {
        if (!open && !/text$/) print FILENAME
        open = !open
    }' {} + | sed -n 's|/src/.*|/Cargo.toml|p' | sort -u | xargs -r sed -n 's/^name = "\(litek8s.*\)"/--package=\1/p' | grep .
