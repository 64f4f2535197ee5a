#!/usr/bin/env bash
# proof.sh mutants|exhaustive ARGS...: mutation tests of the decisions, or a check of every small world. Progress goes
# to stderr, the last line on stdout is JSON. Mutants: conditions are disabled and small mistakes
# are made in code newer than e2e/mutants/results.txt and in a part of the rest, or with --all in everything.
# shellcheck source=e2e/stack/lib.sh
source "$(dirname "$0")/lib.sh"

"$stack/setup.sh" build >/dev/null
cd "$root"
last=$(mktemp)
trap 'rm -f "$last"' EXIT

# The last line of JSON that a long test of the decisions prints.
long() { # TEST
  local status=0
  QUORATE_SUITE=full cargo test --quiet -p quorate-core --all-features --lib "$1" -- --nocapture | tee "$last" >&2 || status=$?
  grep '^{' "$last" | tail -n 1
  return "$status"
}

case ${1:-} in
  exhaustive) long membership::worlds::every_small_world ;;
  mutants)
    tools=$("$stack/setup.sh" mutants)
    work=$(target_dir)/mutants
    mkdir -p "$work"
    PATH="$tools:$PATH" cargo mutants --list --json --package quorate-core --file 'src/core/membership/*.rs' --file src/core/rotation.rs \
      --file 'src/core/intent/*.rs' --file 'src/core/executor/*.rs' --file src/core/ballot.rs --file src/core/identity.rs \
      --file src/core/recovery.rs --file src/core/restart.rs --file 'src/core/restart/*.rs' \
      --file src/core/served.rs --file src/core/trust.rs --file src/core/federation/witness.rs --file src/core/boots.rs >"$work/list.json"
    build quorate-mutants
    "$(target_dir)/debug/quorate-mutants" "$work/list.json" "$work" "${@:2}"
    ;;
  *) die "usage: proof.sh mutants|exhaustive" ;;
esac
