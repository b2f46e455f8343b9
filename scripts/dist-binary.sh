#!/usr/bin/env bash
# dist-binary.sh x86_64|aarch64: builds the release binary for that architecture, and prints its path.
# It is compiled and linked against the oldest C library on which it is to start. Toolchains are kept in .tools/dist.
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/say.sh
. scripts/apt.sh
exec 3>&1 >&2

glibc=2.28
arch=${1:-}
case $arch in
x86_64) debian_arch=amd64 conda_arch=64 ;;
aarch64) debian_arch=arm64 conda_arch=aarch64 ;;
*) die "unknown architecture '$arch': give x86_64 or aarch64" ;;
esac
target=$arch-unknown-linux-gnu
mkdir -p ".tools/dist/$arch"
tools=$(realpath ".tools/dist/$arch")
sysroot=$tools/sysroot
scratch=$(mktemp -d "$tools/scratch.XXXXXX")
trap 'rm -rf "$scratch"' EXIT

download_sysroot() {
    say "downloading glibc $glibc for $arch"
    micromamba create -q -y -p "$scratch/conda" --override-channels -c conda-forge "sysroot_linux-$conda_arch=$glibc"
    local draft=$scratch/conda/$arch-conda-linux-gnu/sysroot
    # The compiler's own unwinder needs a newer C library. That of Debian 11 needs 2.17.
    private_apt "$scratch/bullseye" bullseye "$debian_arch"
    (cd "$scratch/bullseye" && apt-get "${apt_options[@]}" download "libgcc-s1:$debian_arch" && dpkg-deb -x ./*.deb .)
    cp "$scratch"/bullseye/lib/*/libgcc_s.so.1 "$draft/lib64"
    mv "$draft" "$sysroot"
}

# Debian's compiler with both standard libraries, for a toolchain that lacks the target: unpacked, not installed.
download_rustc() {
    say "downloading Debian's rustc, because this one lacks the target (rustup target add $target)"
    # shellcheck disable=SC1091
    private_apt "$scratch/apt" "$(. /etc/os-release && echo "$VERSION_CODENAME")" "$debian_arch"
    local packages package
    packages=$(apt-cache "${apt_options[@]}" depends --recurse --important rustc-web | grep -E '^(libstd-rust-web|libllvm|libz3)[^:]*$')
    # shellcheck disable=SC2086 # One word a package.
    (cd "$scratch" && apt-get "${apt_options[@]}" download rustc-web $packages "libstd-rust-web-dev:$debian_arch")
    for package in "$scratch"/*.deb; do dpkg-deb -x "$package" "$scratch/rust"; done
    mv "$scratch/rust" "$tools/rust"
}

# Writes a program that runs a command with further arguments. An unchanged one keeps its time, which cargo compares.
wrapper() {
    local name=$1
    shift
    printf '#!/usr/bin/env bash\nexec %s"$@"\n' "$(printf '%q ' "$@")" >"$scratch/$name"
    install --compare "$scratch/$name" "$tools/$name"
}

binary=$(scripts/target-dir.sh)/dist/litek8s compiler=gcc options=() launcher=()
if [ "$arch" != "$(uname -m)" ]; then
    binary=$(scripts/target-dir.sh)/$target/dist/litek8s compiler=$arch-linux-gnu-gcc options=(--target "$target")
    launcher=("qemu-$arch" -L "/usr/$arch-linux-gnu")
    command -v "$compiler" >/dev/null || die "no C compiler for $arch: run scripts/tools.sh dist"
    command -v "qemu-$arch" >/dev/null || die "no emulator for $arch: run scripts/tools.sh dist"
    if [ ! -d "$(rustc --print target-libdir --target "$target")" ]; then
        [ -d "$tools/rust" ] || download_rustc
        wrapper rustc env "LD_LIBRARY_PATH=$tools/rust/usr/lib/$(gcc -dumpmachine)" "$tools/rust/usr/bin/rustc" --sysroot "$tools/rust/usr"
        export RUSTC=$tools/rustc
    fi
fi
if [ -d "$sysroot" ] || command -v micromamba >/dev/null; then
    [ -d "$sysroot" ] || download_sysroot
    # Debian's compilers search their own C library before that of --sysroot.
    wrapper gcc "$compiler" "--sysroot=$sysroot" "-B$sysroot/usr/lib64" "-L$sysroot/usr/lib64" "-L$sysroot/lib64" \
        -nostdinc -isystem "$("$compiler" -print-file-name=include)" -isystem "$sysroot/usr/include"
    compiler=$tools/gcc
    launcher+=("$sysroot"/lib64/ld-linux-*.so.? --library-path "$sysroot/lib64")
else
    say "no micromamba to download glibc $glibc with: the binary will need a C library as new as this machine's"
fi
# A dependency is also linked as a shared library.
[ "$arch" = "$(uname -m)" ] || options+=(--config "target.$target.linker='$compiler'")

# For /version. An unpacked archive has no commit, also when it lies inside another repository.
if [ -z "${LITEK8S_GIT_COMMIT:-}" ] && git ls-files --error-unmatch Makefile >/dev/null 2>&1; then
    LITEK8S_GIT_COMMIT=$(git describe --always --abbrev=64 --exclude='*' --dirty)
    export LITEK8S_GIT_COMMIT
fi
say "building the binary for $arch"
env "CC_${target//-/_}=$compiler" cargo rustc --locked --profile dist -p litek8s --bin litek8s "${options[@]}" -- -C "linker=$compiler"
"${launcher[@]}" "$binary" --version
echo "$binary" >&3
