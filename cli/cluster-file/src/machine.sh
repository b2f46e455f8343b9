# What `litek8s cluster` runs on a machine, as root. session.rs sends this script over the connection, and then calls
# its functions through `serve`. A function runs with `set -eu`.
# shellcheck shell=sh disable=SC2154

run_dir=/run/litek8s-cluster
cache_dir=/var/cache/litek8s
record_file=/etc/litek8s/cluster-file
registries_file=/etc/litek8s/registries.yaml
certificates_dir=/etc/litek8s/registries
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
    if [ "$run" = "$1" ] && [ "$name" != "$2" ]; then
        echo "same $name"
    # A run that has lost its connection takes its own lock over.
    elif [ "$run" != "$1" ] && [ -n "$holder" ] && kill -0 "$holder" 2>/dev/null && [ $((now - renewed)) -lt $lease_seconds ]; then
        echo "held $renewed $owner"
    else
        echo "$$ $now $*" >"$run_dir/lease"
        stop_answering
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
    stop_answering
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
default_source() { ip -4 route get 192.0.2.1 | sed -n 's/.* src \([0-9.]*\).*/\1/p'; } # As the agent finds it.

lans() {
    ip -oneline -4 address show up scope global | while read -r _ link _ address _; do
        case $link:$(cat "/sys/class/net/$link/type") in litek8s*) ;; *:1) echo "$address" ;; esac
    done
}

runtime() { command -v crun || command -v runc; }
configuration() { cat "/etc/litek8s/$1.yaml"; }

describe() {
    fact system uname -sm
    fact systemd ls -d /run/systemd/system
    fact hostname uname -n
    fact machine-id cat /etc/machine-id
    fact addresses local_addresses
    fact default-source default_source
    fact lans lans
    fact registries registries_sum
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

# Probes. For a moment, a machine answers at the API's port with a word of its own. That tells it from any other device
# with the same address.

answer_probes() { # PORT WORD: prints `answering` if it does
    stop_answering
    : >"$run_dir/answering"
    systemd-run --quiet --collect --unit=litek8s-cluster-probe --property=RuntimeMaxSec=120 \
        systemd-socket-activate --accept --inetd --listen="$1" echo "$2" >/dev/null 2>&1 || return 0
    for _ in $(seq 50); do
        if connects "$1" "$2" 127.0.0.1; then echo answering && return; fi
        systemctl is-active --quiet litek8s-cluster-probe.service || return 0
        sleep 0.1
    done
}

stop_answering() {
    [ -e "$run_dir/answering" ] || return 0
    systemctl stop litek8s-cluster-probe.service >/dev/null 2>&1 || true
    rm -f "$run_dir/answering"
}

connects() { # PORT WORD ADDRESS: without a word, any program may answer
    # shellcheck disable=SC2016
    timeout 10 bash -c 'exec 3<>"/dev/tcp/$3/$1" && { [ -z "$2" ] || { read -rn 99 word <&3 && [ "$word" = "$2" ]; }; }' \
        probe "$@" </dev/null 2>/dev/null
}

probe_address() { # PORT WORD ADDRESS: without a port, it only looks the address up
    # Status 2 says that the name has no address. Any other failure says nothing about it.
    if timeout 20 getent ahosts "$3" >/dev/null 2>&1 || [ $? != 2 ]; then
        if [ -z "$1" ] || ! bash -c : 2>/dev/null; then echo untested; elif connects "$@"; then echo reached; else echo silent; fi
    else
        echo unresolved
    fi
}

probe() { # PORT WORD ADDRESS...: prints each address with its result, in any order
    port=$1 word=$2
    shift 2
    for address; do echo "$address $(probe_address "$port" "$word" "$address")" & done
    wait
}

# Registries. Only a file that begins with our comment is ever removed.

registries_sum() { # Prints the checksum of our file, `by-hand`, or nothing.
    [ -e "$registries_file" ] || return 0
    case $(head -n 1 "$registries_file") in
    '# Written by litek8s cluster apply.'*) sha256sum <"$registries_file" | cut -d' ' -f1 ;;
    *) echo by-hand ;;
    esac
}

write_private() { # FILE
    (umask 077 && mkdir -p "$(dirname "$1")" && cat >"$1.new")
    sync "$1.new"
}

write_certificate() { # NAME
    write_private "$certificates_dir/$1"
    mv "$certificates_dir/$1.new" "$certificates_dir/$1"
}

write_registries() { # SUM
    write_private "$registries_file"
    # A connection that was lost ends the input early.
    [ "$(sha256sum <"$registries_file.new" | cut -d' ' -f1)" = "$1" ]
    if [ "$(registries_sum)" = by-hand ]; then cp -p "$registries_file" "$registries_file.replaced"; fi
    mv "$registries_file.new" "$registries_file"
    remove_unused_certificates
}

remove_registries() {
    [ "$(registries_sum)" = by-hand ] || rm -f "$registries_file"
    remove_unused_certificates
}

remove_unused_certificates() { # Ours are named after their checksums.
    for file in "$certificates_dir"/*.pem; do
        if basename "$file" | grep -qE '^[0-9a-f]{64}[.]pem$' && ! grep -qsF "$file" "$registries_file"; then rm "$file"; fi
    done
    rmdir "$certificates_dir" 2>/dev/null || true
}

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

# Prints a directory from which programs may run. Hardened systems mount the temporary ones, or all of /var, with noexec.
scratch_dir() {
    for directory in /var/tmp "$cache_dir" /usr/local/bin; do
        trial=$(mktemp "$directory/litek8s-trial.XXXXXX" 2>/dev/null) || continue
        echo '#!/bin/sh' >"$trial" && chmod 700 "$trial" && "$trial" 2>/dev/null && rm "$trial" && break
        rm -f "$trial"
    done
    echo "$directory"
}

installer() { # SUM ARGUMENTS...
    sum=$1
    shift
    TMPDIR=$(scratch_dir) LITEK8S_SOURCE=$cache_dir/release.tar.gz LITEK8S_SHA256=$sum sh "$cache_dir/install.sh" "$@"
}

check_installation() { # TOKEN SUM ARGUMENTS...: the token is a placeholder
    printf '%s\n' "$1" | save_secret token
    shift
    installer "$@" --dry-run
}

# Runs the release's binary without installing it.
unpacked() { # ARGUMENTS...
    directory=$(mktemp -d "$(scratch_dir)/litek8s-install.XXXXXX")
    status=0
    tar -xzf "$cache_dir/release.tar.gz" -C "$directory" litek8s && "$directory/litek8s" "$@" || status=$?
    rm -rf "$directory"
    return $status
}

# Leaves out the next steps that the command prints for a restore by hand, because this run takes them itself.
restore_cluster() { # ARGUMENTS...
    result=0
    printed=$(unpacked restore cluster "$@") || result=$?
    printf '%s\n' "$printed" | sed '/^Next steps:/,$d'
    return $result
}

is_foreign() { # Whether the archive is whole, and its binary does not start here.
    tar -tzf "$cache_dir/release.tar.gz" >/dev/null && ! unpacked --version
}

bring_restic() { # SUM: without arguments, install.sh installs the command and restic
    command -v restic >/dev/null && return
    (export LITEK8S_INSTALL_DIR="$cache_dir/bin" && installer "$1")
    rm -rf "${cache_dir:?}/bin"
}

# A machine that changes its role takes along the flags that both roles have, and only the installer knows which those are.
reset_inherited() { # SUM ROLE [KEY ARGUMENT]...: passes the arguments of those keys that the unit has
    sum=$1 role=$2 arguments=''
    shift 2
    while [ $# -gt 0 ]; do
        if grep -qE -e "--$1(=|\$| )" "/etc/systemd/system/litek8s-$role.service"; then arguments="$arguments $2"; fi
        shift 2
    done
    # shellcheck disable=SC2086 # No argument has a space.
    [ -z "$arguments" ] || installer "$sum" "$role" $arguments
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
    remove_registries
    rm -rf "$cache_dir" "$record_file"
}
