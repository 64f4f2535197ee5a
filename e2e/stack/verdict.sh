#!/usr/bin/env bash
# verdict.sh [--load] [--verbose]: prints what is proven for the present code, and what is not. It runs no case. The last
# line on stdout is one JSON object, and the exit code is 0 only if every case that is due has passed.
# shellcheck source=e2e/stack/lib.sh
source "$(dirname "$0")/lib.sh"

"$stack/setup.sh" build >&2
build quorate-verdict -- --quiet
list=$("$stack/list.sh")
verdict show "$@" <<<"$list"
