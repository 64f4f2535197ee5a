#!/usr/bin/env bash
# sim.sh ARGS...: see `quorate-sim --help`. The decisions are optimised in the profile of the tests too; a long run is
# worth the minutes that a faster program takes to compile.
# shellcheck source=e2e/stack/lib.sh
source "$(dirname "$0")/lib.sh"

if [[ ${1:-} == --histories && ${2:-} =~ ^[0-9]{5,}$ && " $* " != *" --trace "* ]]; then
  (cd "$root" && cargo build --profile sim --package quorate-sim --bin quorate-sim >&2)
  exec "$(target_dir)/sim/quorate-sim" "$@"
fi
build quorate-sim
exec "$(target_dir)/debug/quorate-sim" "$@"
