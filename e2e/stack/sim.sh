#!/usr/bin/env bash
# sim.sh ARGS...: see `quorate-sim --help`. The decisions are optimised in the profile of the tests too.
# shellcheck source=e2e/stack/lib.sh
source "$(dirname "$0")/lib.sh"

build quorate-sim
exec "$(target_dir)/debug/quorate-sim" "$@"
