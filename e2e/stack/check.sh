#!/usr/bin/env bash
# check.sh [NAME...] [OPTION...]: the unit tests of the decisions (src/core, src/sim), and those in the library of every other
# crate with uncommitted changes. It starts no agent and needs no root. NAME and the options select tests, as in nextest.
# The last line on stdout is JSON.
# shellcheck source=e2e/stack/lib.sh
source "$(dirname "$0")/lib.sh"

tools=$("$stack/setup.sh" build nextest)
export PATH="$tools:$PATH"
cd "$root"
target=$(target_dir)

packages=(-p quorate-core -p quorate-sim)
for manifest in {src/*,e2e/*,demo}/Cargo.toml; do
  [[ $manifest != src/core/* && $manifest != src/sim/* && -n $(git status --porcelain -- "$(dirname "$manifest")") ]] || continue
  packages+=(-p "$(sed -n '0,/^name = /s/^name = "\(.*\)"/\1/p' "$manifest")")
done
say "check: ${packages[*]}"
build quorate-verdict
report=$reports/default/junit.xml
rm -f "$report"
code=0
# quorate-tools has no library, so nothing of it is built. It depends on nearly everything, which gives the dependencies
# the features that they have in the other commands.
tests=("${packages[@]}" -p quorate-tools --all-features --lib)
names=$(cargo nextest list "${tests[@]}" --message-format oneline "$@")
missing=$(unmatched "$names" "$@")
[[ -z $missing ]] || die "check: no test of these crates matches $missing; make test ARGS=$missing searches all"
skipped=$(cargo nextest list "${tests[@]}" --cargo-quiet --message-format oneline --run-ignored ignored-only "$@" | grep -c . || true)
cargo nextest run "${tests[@]}" "$@" >&2 || code=1
"$target/debug/quorate-verdict" tests check "$report" --skipped "$skipped" || code=1
exit "$code"
