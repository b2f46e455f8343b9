#!/usr/bin/env bash
# run.sh [TARGET...]: runs libFuzzer on these programs of src/bin, or on all, for FUZZ_SECONDS each (600).
# The corpus stays in target/corpus. An input that fails goes to target/findings, and the program repeats it as its argument.
set -euo pipefail
cd "$(dirname "$0")"
. ../scripts/say.sh
[ $# != 0 ] || set -- $(basename -s .rs src/bin/*.rs)

command -v c++ >/dev/null || die "libFuzzer needs a C++ compiler: apt-get install g++"
say "building"
cp ../Cargo.lock .
host=$(rustc --print host-tuple)
coverage=(-Cllvm-args=-sanitizer-coverage-{level=3,inline-8bit-counters,pc-table,trace-compares})
# With --target, build scripts are not instrumented.
RUSTFLAGS="--cfg fuzzing -Cpasses=sancov-module ${coverage[*]}" cargo build --quiet --keep-going --target "$host" --target-dir target

seed() { # TARGET DIRECTORY
    case $1 in
    objects)
        cp ../libs/machinery/src/protobuf/bodies/* "$2"
        awk -v into="$2" 'FNR == 1 || /^---/ { close(file); file = into "/sample-" ++n } !/^ *#/ { print >file }' ../docs/samples/*.yaml
        ;;
    images)
        local tree=target/tree
        mkdir -p "$tree/$(printf %0120d 0)" && ln -sf holes "$tree/link" && truncate -s 64K "$tree/holes"
        tar -cSf "$2/gnu" -b 1 --format=gnu "$tree"
        for version in 0.0 0.1 1.0; do tar -cSf "$2/pax-$version" -b 1 --format=pax --sparse-version=$version "$tree/holes"; done
        ;;
    esac
    # One input a line, with the escapes of printf.
    local line number=0
    [ ! -e "seeds/$1" ] || while read -r line; do printf %b "$line" >"$2/seed-$((++number))"; done <"seeds/$1"
}

failed=()
for name; do
    [ -e "src/bin/$name.rs" ] || die "no target $name in fuzz/src/bin"
    mkdir -p "target/corpus/$name" target/findings
    seed "$name" "target/corpus/$name"
    say "$name, for ${FUZZ_SECONDS:=600} s: fuzz/target/$name.log"
    "target/$host/debug/$name" "target/corpus/$name" -max_total_time="$FUZZ_SECONDS" -max_len=8192 -timeout=20 \
        -artifact_prefix="target/findings/$name-" 2>"target/$name.log" || failed+=("$name")
    grep -a 'DONE\|panicked\|Test unit written' "target/$name.log" | cut -c -200
done
[ ${#failed[@]} = 0 ] || die "failed: ${failed[*]}"
