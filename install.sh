#!/bin/sh
{ # The shell reads up to the closing brace before it runs anything, so a truncated download of this script does nothing.

# Installs or upgrades litek8s, from a published release or from the files that `make dist` writes:
#
#   sh install.sh server [FLAGS]                      installs a server (as root)
#   sh install.sh agent --server URL --token TOKEN    installs a node (as root)
#   sh install.sh witness --server URL --token TOKEN  installs a witness (as root)
#   sh install.sh                                     upgrades those, or else installs only the litek8s command
#
# It verifies the archive, and passes its arguments to `litek8s install` of the binary in it. If a server or node
# lacks only a container runtime or restic, it installs the distribution's.
#
#   LITEK8S_SOURCE        the archive, or the directory with it and SHA256SUMS, as a path or a URL; by default this
#                         script's directory, or the release below
#   LITEK8S_SHA256        the archive's SHA-256, instead of the one in SHA256SUMS
#   LITEK8S_RELEASE_KEY   a file of public SSH keys, one of which must have signed SHA256SUMS
#   LITEK8S_INSTALL_DIR   where to put the command when there are no arguments; by default /usr/local/bin for root, and
#                         ~/.local/bin for other users
set -eu

# `make sign` fills these in for a release that is to be published.
release_url=''
release_version=''
release_key=''

die() {
    printf 'install.sh: %s\n' "$*" >&2
    exit 1
}

fetch() { # NAME: copies a file of the source into the scratch directory
    case $source in
    https://*) protocols='=https' ;;
    http://*) protocols='=http,https' ;;
    *)
        cp -- "$source/$1" "$scratch/$1" || die "failed to read $source/$1: set LITEK8S_SOURCE to the files of \`make dist\`"
        return
        ;;
    esac
    echo "downloading $1"
    if command -v curl >/dev/null; then
        if [ -t 2 ]; then progress=--progress-bar; else progress=--silent; fi
        curl --fail "$progress" --show-error --location --retry 3 --connect-timeout 30 --speed-time 60 \
            --proto "$protocols" --proto-redir "$protocols" --output "$scratch/$1" "$source/$1"
    # wget follows redirects to http://, and BusyBox's does not check certificates. The sum or the key makes up for that.
    elif command -v wget >/dev/null; then
        wget -q -O "$scratch/$1" "$source/$1"
    else
        die "curl is needed to download: install it, or copy the files to this machine"
    fi || die "failed to download $1 from ${origin}: check the address and the connection. Nothing was changed"
}

verify_signature() {
    command -v ssh-keygen >/dev/null ||
        die "ssh-keygen is needed to check the signature: install OpenSSH's client, version 8.1 or later"
    printf '%s\n' "$keys" | awk '$1 ~ /^(ssh|ecdsa|sk)-/ { print "release", $1, $2 }' >"$scratch/signers"
    [ -s "$scratch/signers" ] || die "${LITEK8S_RELEASE_KEY:-} has no public SSH key, such as a line that begins with ssh-ed25519"
    (fetch SHA256SUMS.sig) || die "checking with $signer needs the signature that \`make sign\` writes. Nothing was changed"
    ssh-keygen -Y verify -n litek8s-release -I release -f "$scratch/signers" -s "$scratch/SHA256SUMS.sig" <"$scratch/SHA256SUMS" ||
        die "SHA256SUMS is not signed by $signer. Nothing was changed"
}

listed_sum() { # NAME
    name=$1 awk '$2 == ENVIRON["name"] { print $1 }' "$scratch/SHA256SUMS"
}

sha256() { # Reads standard input. Older versions of macOS have only shasum.
    if command -v sha256sum >/dev/null; then sha256sum; else shasum -a 256; fi | cut -d' ' -f1
}

install_package() { # NAME
    echo "installing the package $1"
    if command -v apt-get >/dev/null; then
        # One source that is away fails the update, and need not be the package's.
        apt-get update -qq || true
        DEBIAN_FRONTEND=noninteractive apt-get install -qq -y --no-install-recommends --no-remove -o DPkg::Lock::Timeout=120 "$1"
    elif command -v dnf >/dev/null; then
        dnf install -y "$1"
    elif command -v zypper >/dev/null; then
        zypper --non-interactive install "$1"
    elif command -v pacman >/dev/null; then
        pacman -S --noconfirm "$1"
    else
        return 1
    fi
}

install_runtime() { # PACKAGES, of which one is enough
    for package; do
        if install_package "$package"; then return 0; fi
    done
    die "failed to install a container runtime: install crun or runc, and run this again"
}

install_restic() {
    install_package restic && return
    echo "install.sh: failed to install restic, continuing without backups" >&2
    # Adding a repository is the owner's decision.
    if command -v dnf >/dev/null; then
        echo "install.sh: on Rocky Linux, AlmaLinux and RHEL, restic is in EPEL: enable that (\`dnf install epel-release\`), and run \`dnf install restic\`" >&2
    fi
}

bring_packages() { # ARGUMENTS of `litek8s install`
    if { command -v crun || command -v runc; } >/dev/null && command -v restic >/dev/null; then return 0; fi
    # An upgrade, or the first step of a restore. It has no dry run.
    if [ $# = 0 ]; then
        command -v restic >/dev/null || grep -qs '^X-SkipChecks=.*restic' /etc/systemd/system/litek8s-*.service || install_restic
        return 0
    fi
    # A token in a pipe can be read only once.
    case " $* " in *' --dry-run '* | *[\ =]/dev/*) return 0 ;; esac
    findings=$("$scratch/litek8s" install "$@" --dry-run 2>/dev/null) || true
    # A finding is recognized by its level and check, and by the programs that it names, whatever its wording.
    # Nothing is installed while any other check fails.
    [ -z "$(printf '%s\n' "$findings" | awk '/^failed: / && !/^failed: runtime: /')" ] || return 0
    case $(printf '%s\n' "$findings" | awk '/^failed: runtime: /') in
    '') ;;
    *crun*runc* | *runc*crun*)
        # crun refuses hybrid cgroups.
        if [ -e /sys/fs/cgroup/unified ]; then install_runtime runc; else install_runtime crun runc; fi
        ;;
    */*) return 0 ;; # No package provides a runtime that is given by its path.
    *crun*) install_runtime crun ;;
    *runc*) install_runtime runc ;;
    *) return 0 ;;
    esac
    # The check also warns of a restic that is too old, which the distribution's package would not change.
    case $findings in *'warning: restic: '*) command -v restic >/dev/null || install_restic ;; esac
}

detect_platform() { # Sets platform, as in the names of the archives.
    case $(uname -sm) in
    'Linux x86_64') platform=linux-amd64 ;;
    'Linux aarch64') platform=linux-arm64 ;;
    'Darwin x86_64') platform=darwin-amd64 ;;
    'Darwin arm64') platform=darwin-arm64 ;;
    MINGW* | MSYS* | CYGWIN*) die "on Windows, run install.ps1 of the same release in PowerShell" ;;
    *) die "this script is for Linux and macOS on x86-64 and arm64, and this is $(uname -sm)" ;;
    esac
}

require_programs() { # A minimal installation of Rocky Linux has no tar, and some containers have no awk.
    missing=
    for program in awk gzip tar; do
        command -v "$program" >/dev/null || missing="$missing $program"
    done
    [ -z "$missing" ] ||
        die "programs are missing: run \`apt-get install$missing\` or \`dnf install$missing\`, and try again. Nothing was changed"
}

# Sets source to a directory or its URL, and archive to a name in it, or to nothing if SHA256SUMS has to tell.
# Messages use origin, because a URL in LITEK8S_SOURCE may contain a password.
choose_source() {
    source=${LITEK8S_SOURCE:-} origin=LITEK8S_SOURCE archive=
    if [ -z "$source" ] && [ -n "$release_url" ]; then
        # With the version in the name, a server cannot substitute an older release that has a valid signature.
        archive=litek8s-$release_version-$platform.tar.gz
        if [ -z "$script_directory" ] || [ ! -e "$script_directory/$archive" ] || [ ! -e "$script_directory/SHA256SUMS" ]; then
            source=$release_url origin=$release_url
            # A new server prints the command for the other machines with this URL.
            export LITEK8S_SCRIPT_URL="$release_url/install.sh"
        fi
    fi
    source=${source:-$script_directory}
    case $source in
    '') die "this copy of the script belongs to no published release: set LITEK8S_SOURCE to the directory or URL with the files of \`make dist\`" ;;
    */*.tar.gz) archive=${source##*/} source=${source%/*} ;;
    *.tar.gz) archive=$source source=. ;;
    *) source=${source%/} ;;
    esac
}

# Sets expected to the archive's sum if the user gave it. Sets keys, and signer for messages, if a signature is required.
choose_checks() {
    expected=$(printf %s "${LITEK8S_SHA256:-}" | tr A-F a-f) keys='' signer=''
    # An empty value counts, so that a mistake in a script does not turn the check off.
    if [ -n "${LITEK8S_RELEASE_KEY+set}" ]; then
        [ -r "$LITEK8S_RELEASE_KEY" ] || die "LITEK8S_RELEASE_KEY must name a readable file with a public SSH key"
        keys=$(tr -d '\r' <"$LITEK8S_RELEASE_KEY") signer="a key in $LITEK8S_RELEASE_KEY"
    elif [ -z "$expected" ] && [ -n "$release_key" ]; then
        case $source in http://* | https://*) keys=$release_key signer="the key of this release" ;; esac
    fi
    case $source:$expected$signer in
    http://*: | https://*:) die "this copy of the script has no key to verify a download with: set LITEK8S_SHA256 or LITEK8S_RELEASE_KEY" ;;
    esac
}

fetch_verified_archive() {
    if [ -z "$archive" ] || [ -z "$expected" ] || [ -n "$signer" ]; then fetch SHA256SUMS; fi
    if [ -n "$signer" ]; then verify_signature; fi
    if [ -z "$archive" ]; then
        archive=$(awk -v pattern="^litek8s-[-+.0-9A-Za-z]*-${platform}[.]tar[.]gz$" \
            '$2 ~ pattern { name = $2; count++ } END { if (count == 1) print name }' "$scratch/SHA256SUMS")
        [ -n "$archive" ] || die "SHA256SUMS does not list exactly one archive for $platform: set LITEK8S_SOURCE to the archive"
    fi
    [ -n "$expected" ] || expected=$(listed_sum "$archive")
    [ -n "$expected" ] || die "SHA256SUMS does not list $archive: set LITEK8S_SHA256 if you know its sum. Nothing was changed"
    fetch "$archive"
    actual=$(sha256 <"$scratch/$archive")
    [ "$actual" = "$expected" ] || die "$archive has the SHA-256 $actual, not $expected: get it again. Nothing was changed"
    [ -z "$signer" ] || [ "$actual" = "$(listed_sum "$archive")" ] || die "the signature does not cover this $archive. Nothing was changed"
    echo "verified $archive"
}

unpack() {
    tar -xzf "$scratch/$archive" -C "$scratch" --no-same-owner litek8s ||
        die "failed to unpack $archive: if the disk is full, set TMPDIR to another directory. Nothing was changed"
    "$scratch/litek8s" --version ||
        die "the binary does not run here: it needs a TMPDIR without noexec, and on Linux a 64-bit system with glibc 2.28 or later"
}

has_service() {
    [ -e /etc/systemd/system/litek8s-server.service ] || [ -e /etc/systemd/system/litek8s-agent.service ] ||
        [ -e /etc/systemd/system/litek8s-witness.service ]
}

install_command() {
    directory=${LITEK8S_INSTALL_DIR:-}
    if [ -z "$directory" ]; then
        if [ "$(id -u)" = 0 ]; then directory=/usr/local/bin; else directory=$HOME/.local/bin; fi
    fi
    directory=${directory%/}
    # The rename replaces an earlier binary in one step, even while it is running.
    draft=$directory/.litek8s.$$
    {
        [ ! -d "$directory/litek8s" ] && mkdir -p -- "$directory" && cp -- "$scratch/litek8s" "$draft" &&
            chmod 755 "$draft" && mv -f -- "$draft" "$directory/litek8s"
    } || die "failed to write $directory/litek8s: set LITEK8S_INSTALL_DIR to a writable directory with free space"
    echo "installed $directory/litek8s"
    # shellcheck disable=SC3013 # POSIX has had -ef since 2024, and every shell has had it for much longer.
    [ "$(command -v litek8s)" -ef "$directory/litek8s" ] ||
        printf '%s\n' "To run it by name, add this line to your shell's profile:" "  export PATH=\"$directory:\$PATH\""
}

remove_temporary_files() {
    rm -rf -- "$scratch" ${draft:+"$draft"}
}

main() {
    detect_platform
    case $platform:$# in
    darwin-*:[!0]*) die "servers and agents need Linux. Run this without arguments to install the command, and then try \`litek8s dev up\`" ;;
    esac
    case $0 in
    *install.sh) script_directory=$(dirname -- "$0") ;;
    *) script_directory= ;;
    esac
    require_programs
    choose_source
    choose_checks

    # /tmp is often small, or mounted noexec.
    draft='' scratch=$(mktemp -d "${TMPDIR:-/var/tmp}/litek8s-install.XXXXXX")
    trap remove_temporary_files EXIT
    trap 'exit 130' HUP INT TERM
    fetch_verified_archive
    unpack

    if [ $# = 0 ] && { [ -n "${LITEK8S_INSTALL_DIR:-}" ] || ! has_service; }; then
        install_command
        # Restoring a lost server starts with `sh install.sh` as root, and needs restic. Piping the script adds no package.
        if [ "${platform%-*}" = linux ] && [ -n "$script_directory" ] && [ "$(id -u)" = 0 ]; then bring_packages </dev/null; fi
        return
    fi
    bring_packages "$@" </dev/null
    # The program takes this shell's place, and removes a token from what `ps` shows. It reads itself from the descriptor.
    exec 9<"$scratch/litek8s"
    remove_temporary_files
    exec /proc/self/fd/9 install "$@"
}

main "$@"
}
