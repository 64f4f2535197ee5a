#!/usr/bin/env bash
# bench-stall.sh ARGS...: see `quorate-bench-stall --help`. The last line is JSON; exit code 0 means that the limits hold.
# shellcheck source=e2e/stack/lib.sh
source "$(dirname "$0")/lib.sh"

"$stack/setup.sh" build network >/dev/null
QUORATE_ETCD_DIR=$("$stack/etcd.sh" --tools 3.6)
export QUORATE_ETCD_DIR
cd "$root"
say "bench-stall: building"
build quorate-bench-stall
quorate=${QUORATE_BIN:-$("$stack/static.sh")}
target=$(target_dir)
linear=$("$stack/build.sh" linear)
QUORATE_BIN=$quorate QUORATE_LINEAR=$linear/linear judged bench-stall "$target/debug/quorate-bench-stall" "$@"
