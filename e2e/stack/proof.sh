#!/usr/bin/env bash
# proof.sh mutants|exhaustive ARGS...: mutation tests of the decisions, or a check of every small world. Progress goes
# to stderr, the last line on stdout is JSON. Mutants: each precondition of each rule is removed; then small mistakes
# are made in code newer than src/core/mutants.txt and in a part of the rest, or with --all in everything.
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
    status=0
    rules=$(long in_force::tests::every_precondition) || status=1
    work=$(target_dir)/mutants
    mkdir -p "$work"
    PATH="$tools:$PATH" cargo mutants --list --json --package quorate-core --file 'src/core/membership/*.rs' \
      --file src/core/ballot.rs --file 'src/core/intent/*.rs' >"$work/list.json"
    found=$(cargo run --quiet -p quorate-core --features sim --bin quorate-mutants -- "$work/list.json" "$work" "${@:2}") || status=1
    printf '%s,%s\n' "${rules%\}}" "${found#\{}"
    exit "$status"
    ;;
  *) die "usage: proof.sh mutants|exhaustive" ;;
esac
