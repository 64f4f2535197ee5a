#!/usr/bin/env bash
# snapshot.sh [--federations] ARGS...: all tests of backups, on every minor and with every kind of store; with
# --federations also those of the automatic backups of sites, and of the restore from them. The last line on stdout is
# one JSON object. ARGS go to nextest, to run a part: snapshot.sh -E 'test(azurite)'.
# shellcheck source=e2e/stack/lib.sh
source "$(dirname "$0")/lib.sh"

tools=$("$stack/setup.sh" build network nextest)
export PATH="$tools:$PATH"
cd "$root"
say "test-snapshot: building"
cargo build --workspace --all-features --bins >&2
QUORATE_BIN=$(target_dir)/debug/quorate
export QUORATE_BIN QUORATE_SUITE=full
for minor in 3.5 3.6 3.7; do
  "$stack/etcd.sh" --tools "$minor" >/dev/null
done
"$root/e2e/snapshot/server.sh" --install gofakes3 moto azurite >/dev/null
"$stack/build.sh" bbolt >/dev/null

what='package(quorate-snapshot) | (package(quorate-link) & (binary(backup) | binary(database))) | (package(quorate-e2e) & binary(snapshot))'
if [[ ${1:-} == --federations ]]; then
  shift
  what+=' | (package(quorate-core) & (test(backup) | test(recovery))) | (package(quorate-agent) & test(backup))'
  what+=' | (package(quorate-e2e) & binary(sites) & test(backup))'
  what+=' | (package(quorate-e2e) & binary(operations) & test(/^(history|absence|audit)::/))'
fi
log=$(mktemp)
trap 'rm -f "$log"' EXIT
code=0
cargo nextest run --workspace --all-features --no-fail-fast -E "$what" "$@" 2>&1 | tee "$log" >&2 || code=1
# Tests that are marked as ignored count as skipped; those of other suites do not.
skipped=$(cargo nextest list --workspace --all-features --run-ignored ignored-only -E "$what" --message-format oneline 2>/dev/null | wc -l)
summary=$(sed $'s/\x1b\\[[0-9;]*m//g' "$log" | grep '^ *Summary ' || true)
number() { grep -o "[0-9]* $1" <<<"$summary" | head -n 1 | cut -d ' ' -f 1 || true; } # nothing where there was none
passed=$(number passed)
failed=$(number failed)
[[ $code -eq 0 || ${failed:-0} -gt 0 ]] || failed=1
printf '{"minors":3,"stores":4,"passed":%d,"failed":%d,"skipped":%d}\n' "${passed:-0}" "${failed:-0}" "$skipped"
exit "$code"
