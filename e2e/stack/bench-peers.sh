#!/usr/bin/env bash
# bench-peers.sh ARGS...: see `quorate-bench-peers --help`. Needs root. The last line is JSON; exit code 0 means that the limits hold.
# shellcheck source=e2e/stack/lib.sh
source "$(dirname "$0")/lib.sh"

"$stack/setup.sh" build network >/dev/null
QUORATE_ETCD_DIR=$("$stack/etcd.sh" --tools 3.6)
export QUORATE_ETCD_DIR
cd "$root"
say "bench-peers: building"
build quorate-bench-peers
quorate=${QUORATE_BIN:-$("$stack/static.sh")}
QUORATE_BIN=$quorate judged bench-peers "$(target_dir)/debug/quorate-bench-peers" "$@"
