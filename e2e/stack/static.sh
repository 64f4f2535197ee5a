#!/usr/bin/env bash
# static.sh [ARCHITECTURE [PROGRAM]]: builds a static release of quorate or quorate-demo for x86_64 or aarch64 (default: this machine's) and
# prints the path of the program. Another architecture needs its rustup target and a cross compiler.
# shellcheck source=e2e/stack/lib.sh
source "$(dirname "$0")/lib.sh"

architecture=${1:-$(uname -m)}
program=${2:-quorate}
target=$(target_dir)/static # the flags below would invalidate other builds
triple=$architecture-unknown-linux-gnu
if [[ $architecture != "$(uname -m)" ]]; then
  name=$(tr a-z- A-Z_ <<<"$triple")
  export "CARGO_TARGET_${name}_LINKER=$architecture-linux-gnu-gcc"
fi
say "building a static $program for $architecture, minutes the first time"
# With --target the flags are only for the program, not for build scripts and macros, which cannot be static.
(cd "$root" && CARGO_TARGET_DIR=$target RUSTFLAGS='-C target-feature=+crt-static' \
  cargo build --locked --release --target "$triple" -p "$program" --bin "$program" >&2) || die "building $program for $architecture failed"
printf '%s/%s/release/%s\n' "$target" "$triple" "$program"
