#!/usr/bin/env bash
# bench-plan.sh ARGS...: see `quorate-bench-plan --help`. The last line is JSON; exit code 0 means that the limits hold.
# shellcheck source=e2e/stack/lib.sh
source "$(dirname "$0")/lib.sh"
cd "$root"

judged bench-plan cargo run --release -p quorate-sim --bin quorate-bench-plan -- "$@"
