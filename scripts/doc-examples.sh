#!/usr/bin/env bash
# Prints where a doc comment opens a code block that is not marked as `text`. Like grep, it fails when there is none.
set -euo pipefail
cd "$(dirname "$0")/.."
find . -name 'target*' -prune -o -name '.?*' -prune -o -name '*.rs' -exec awk '
    FNR == 1 { open = 0 }
    /^[ \t]*\/\/[\/!][ \t]*(```|~~~)/ {
        if (!open && !/text$/) print FILENAME ":" FNR
        open = !open
    }' {} + | grep .
