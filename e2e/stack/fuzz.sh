#!/usr/bin/env bash
# fuzz.sh SECONDS: libFuzzer against every parser of external input, a third of the time each: backup files; messages of
# agents, members and users; and input that is read before authentication. It starts with the files in the tree; what it
# finds stays in the cache.
# shellcheck source=e2e/stack/lib.sh
source "$(dirname "$0")/lib.sh"

seconds=${1:-600}
"$stack/setup.sh" build >/dev/null
work=$(cache_dir)/fuzz

# seed TARGET FILE WHICH...: the first byte selects the parser; a file is for some of them.
seed() {
  local target=$1 file=$2 which
  mkdir -p "$work/$target"
  for which in "${@:3}"; do
    { printf '%b' "\\0$(printf '%o' "$which")" && cat "$file"; } >"$work/$target/$which-$(cksum <"$file" | tr ' ' -)"
  done
}
while read -r file; do
  seed parsers "$file" 0 3 4 5 6 7
done < <(find "$root/src/snapshot/tests/fixtures" -type f -path '*/v2/*')
for file in "$root"/src/api/fuzz/corpus/*; do seed documents "$file" {0..10}; done
for file in "$root"/src/api/testdata/{good,bad}/*.yaml; do seed documents "$file" 11 12; done
untrusted=$root/src/link/fuzz/corpus
seed untrusted "$untrusted/leaf.pem" 0
seed untrusted "$untrusted/root.pem" 0
seed untrusted "$untrusted/leaf.der" 1
seed untrusted "$untrusted/token.json" 2
seed untrusted "$untrusted/token.txt" 3
seed untrusted "$untrusted/card.json" 4
seed untrusted "$untrusted/identity.txt" 5

# The flags of `cargo fuzz` that a stable compiler accepts, so that neither cargo-fuzz nor a nightly compiler is needed.
# An explicit target keeps the flags away from build scripts.
flags='-Cpasses=sancov-module -Ccodegen-units=1'
for option in level=4 inline-8bit-counters pc-table trace-compares; do flags+=" -Cllvm-args=-sanitizer-coverage-$option"; done
host=$(rustc -vV | sed -n 's/^host: //p')
CARGO_TARGET_DIR=$(cache_dir)/fuzz-target
export RUSTFLAGS=$flags CARGO_TARGET_DIR
for target in snapshot/fuzz:parsers api/fuzz:documents link/fuzz:untrusted; do
  (cd "$root/src/${target%:*}" && cargo build --release --target "$host" >&2)
  "$CARGO_TARGET_DIR/$host/release/${target#*:}" "$work/${target#*:}" -max_total_time=$((seconds / 3)) -rss_limit_mb=2048 -timeout=20 >&2
done
printf '{"targets":3,"seconds":%d,"crashes":0}\n' "$seconds"
