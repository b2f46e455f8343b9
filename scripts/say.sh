# Sourced by the other scripts: progress lines with the time since the start, and one-line failures.
started=$(date +%s)
say() { printf '[%3ss] %s\n' "$(($(date +%s) - started))" "$*"; }
die() { printf '%s: %s\n' "${0##*/}" "$*" >&2; exit 1; }

# Runs a command and says how long it took, also in the file that PHASE_TIMES names.
phase() { # NAME COMMAND…
    local name=$1 begun=$SECONDS status=0 result=ok line
    shift
    say "$name"
    "$@" || status=$?
    [ "$status" = 0 ] || result=FAIL
    printf -v line '%-4s %3d:%02d  %s' "$result" $(((SECONDS - begun) / 60)) $(((SECONDS - begun) % 60)) "$name"
    say "$line"
    echo "$line" >>"${PHASE_TIMES:-/dev/null}"
    return "$status"
}

# Runs a command while tools.sh downloads a set of tools. Their lines would garble cargo's, so they follow at the end.
with_tools() { # SET COMMAND…
    local log tools status=0
    log=$(mktemp)
    scripts/tools.sh "$1" >"$log" 2>&1 &
    tools=$!
    shift
    "$@" || status=$?
    wait "$tools" || status=$?
    cat "$log"
    rm "$log"
    return "$status"
}
