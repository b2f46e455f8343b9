# What `litek8s cluster` runs on a machine, as root. session.rs sends this script over the connection, and then calls
# its functions through `serve`. A function runs with `set -eu`.
# shellcheck shell=sh disable=SC2154

run_dir=/run/litek8s-cluster
cache_dir=/var/cache/litek8s
record_file=/etc/litek8s/cluster-file
lease_seconds=45

serve() { # MARKER
    export PATH="/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin:$PATH" LC_ALL=C
    cd / && umask 022
    printf '\n%s ready\n' "$1"
    while read -r size request; do
        head -c "$size" | {
            { errors=$({ set -eu; eval "$(printf %s "$request" | base64 -d)"; } 2>&1 >&3 3>&-); status=$?; } 3>&1
            cat >/dev/null
            printf '\n%s %s %s\n' "$1" "$status" "$(printf %s "$errors" | tail -c 8192 | encode)"
        }
    done
    # However the connection ended, the next run need not wait, and no secret stays behind.
    unlock 2>/dev/null
}

encode() { base64 | tr -d '\n'; }

# The lock is a lease, because the connection of a laptop that went to sleep can stay open for hours. Every request
# renews it, and fails if another run has taken it over. It holds the shell's process ID, the uptime at the last
# renewal, the run's ID, the machine's name in that run, and who started the run.

guard_lease() {
    exec 7>"$run_dir/lease.lock"
    flock 7
    now=$(cut -d. -f1 /proc/uptime) holder='' renewed=0 run='' name='' owner=''
    if [ -s "$run_dir/lease" ]; then read -r holder renewed run name owner <"$run_dir/lease"; fi
}

lock() { # RUN NAME OWNER
    (umask 077 && mkdir -p "$run_dir")
    guard_lease
    if [ "$run" = "$1" ]; then
        echo "same $name"
    elif [ -n "$holder" ] && kill -0 "$holder" 2>/dev/null && [ $((now - renewed)) -lt $lease_seconds ]; then
        echo "held $renewed $owner"
    else
        echo "$$ $now $*" >"$run_dir/lease"
        echo taken
    fi
}

locked() { # COMMAND...
    guard_lease
    if [ "$holder" != $$ ]; then
        echo "another run of \`litek8s cluster\` has taken over while this one was paused" >&2
        return 1
    fi
    echo "$$ $now $run $name $owner" >"$run_dir/lease"
    exec 7>&-
    "$@"
}

unlock() {
    [ -d "$run_dir" ] || return 0
    guard_lease
    [ "$holder" = $$ ] || return 0
    # A job that is still running removes its own.
    if ! has_job; then remove_secrets; fi
    rm -f "$run_dir/lease"
}

save_secret() { (umask 077 && cat >"$run_dir/secret-$1"); }
remove_secrets() { rm -f "$run_dir"/secret-*; }

# A job runs in a session of its own, so it finishes even if the connection is lost. It holds a lock while it runs.

has_job() { ! flock -n "$run_dir/job.lock" true; }

start_job() { # COMMAND...
    exec 8>"$run_dir/job.lock"
    flock -w 5 8
    printf '%s\n' "$script" >"$run_dir/machine.sh"
    rm -f "$run_dir/status"
    : >"$run_dir/log"
    # shellcheck disable=SC2016
    setsid sh -c '. "$0"; (set -eu; "$@") 8>&-; echo $? >"$run_dir/status"; remove_secrets' \
        "$run_dir/machine.sh" "$@" </dev/null >>"$run_dir/log" 2>&1 &
}

follow_job() { # Waits up to 2 s for the job. Prints its exit status, `running` or `lost`, and then the end of its log.
    if flock -w 2 "$run_dir/job.lock" true; then cat "$run_dir/status" 2>/dev/null || echo lost; else echo running; fi
    tail -c 16384 "$run_dir/log" 2>/dev/null || true
}

# Facts. Each is a line with a key, and a value in base64.

fact() { # KEY COMMAND...
    printf '%s ' "$1"
    shift
    { "$@" 2>/dev/null </dev/null || true; } | encode
    echo
}

local_addresses() { awk '/32 host/ { print previous } { previous = $2 }' /proc/net/fib_trie; }
runtime() { command -v crun || command -v runc; }
configuration() { cat "/etc/litek8s/$1.yaml"; }

describe() {
    fact system uname -sm
    fact systemd ls -d /run/systemd/system
    fact hostname uname -n
    fact machine-id cat /etc/machine-id
    fact addresses local_addresses
    fact runtime runtime
    fact restic command -v restic
    fact binary command -v litek8s
    fact version litek8s --version
    fact record cat "$record_file"
    for role in server witness agent; do
        [ -e "/etc/systemd/system/litek8s-$role.service" ] || continue
        fact "$role-unit" cat "/etc/systemd/system/litek8s-$role.service"
        fact "$role-config" configuration $role
        fact "$role-state" systemctl is-active "litek8s-$role.service"
    done
}

read_files() { for file; do fact file cat -- "$file"; done; }

# Transfers go in parts, so they show progress, and an upload continues where an earlier one stopped.

upload_state() { # NAME SUM: prints `complete`, or the number of bytes that have arrived
    (umask 077 && mkdir -p "$cache_dir")
    if [ -e "$cache_dir/$1" ] && [ "$(sha256sum <"$cache_dir/$1" | cut -d' ' -f1)" = "$2" ]; then
        echo complete
        return
    fi
    find "$cache_dir" -maxdepth 1 -name "$1*" ! -name "$1.$2" -delete
    touch "$cache_dir/$1.$2"
    wc -c <"$cache_dir/$1.$2"
}

upload_part() { cat >>"$cache_dir/$1.$2"; }

finish_upload() { # NAME SUM
    mv "$cache_dir/$1.$2" "$cache_dir/$1"
    [ "$(upload_state "$@")" = complete ] || { echo "the upload was damaged: try again" >&2 && return 1; }
}

download_part() { dd if="$cache_dir/$1" bs=1048576 skip="$2" count=1 2>/dev/null | encode; }
discard() { rm -f "$cache_dir/$1"; }

# Installation.

installer() { # SUM ARGUMENTS...
    sum=$1
    shift
    LITEK8S_SOURCE=$cache_dir/release.tar.gz LITEK8S_SHA256=$sum sh "$cache_dir/install.sh" "$@"
}

check_installation() { # TOKEN SUM ARGUMENTS...: the token is a placeholder
    printf '%s\n' "$1" | save_secret token
    shift
    installer "$@" --dry-run
}

# Runs the release's binary without installing it.
unpacked() { # ARGUMENTS...
    directory=$(mktemp -d "${TMPDIR:-/var/tmp}/litek8s-install.XXXXXX")
    status=0
    tar -xzf "$cache_dir/release.tar.gz" -C "$directory" litek8s && "$directory/litek8s" "$@" || status=$?
    rm -rf "$directory"
    return $status
}

bring_restic() { # SUM: without arguments, install.sh installs the command and restic
    command -v restic >/dev/null && return
    (export LITEK8S_INSTALL_DIR="$cache_dir/bin" && installer "$1")
    rm -rf "${cache_dir:?}/bin"
}

set_aside() { # ROLE DATA_DIR: for a server or witness that is no longer a member
    if [ -e "/etc/systemd/system/litek8s-$1.service" ]; then systemctl stop "litek8s-$1.service"; fi
    unpacked server reset --data-dir "$2" --yes
}

write_record() { # JSON [ROLE]: with a role, the record is complete, and gets the checksum of that unit
    (umask 077 && mkdir -p /etc/litek8s)
    {
        printf '%s\n' "$1"
        if [ $# = 2 ]; then sha256sum <"/etc/systemd/system/litek8s-$2.service" | cut -d' ' -f1; fi
    } >"$record_file.new"
    sync "$record_file.new"
    mv "$record_file.new" "$record_file"
}

each() { for command; do eval "$command"; done; } # Each argument is a quoted command.

# On a server.

as_admin() { # KUBECONFIG ARGUMENTS...
    export KUBECONFIG="$1"
    shift
    litek8s "$@"
}

save_snapshot() { # FILE PASSPHRASE_FILE URL TOKEN_FILE
    umask 077
    mkdir -p "$(dirname "$1")" "$(dirname "$2")"
    # The server would generate this with its first scheduled snapshot.
    if [ ! -e "$2" ]; then
        head -c 32 /dev/urandom | sha256sum | cut -d' ' -f1 >"$2.new"
        sync "$2.new"
        mv -n "$2.new" "$2"
    fi
    rm -f "$1.new"
    litek8s server snapshot save "$1.new" --passphrase-file "$2" --server "$3" --token-file "$4"
    mv "$1.new" "$1"
}

uninstall() {
    if command -v litek8s >/dev/null; then litek8s uninstall; fi
    rm -rf "$cache_dir" "$record_file"
}
