#!/usr/bin/env bash
# histories.sh COUNT [FIRST_SEED]: histories of accidents in the model of Kubernetes (src/kubernetes/model). A long run is
# worth the minutes that an optimised model takes to compile.
# shellcheck source=e2e/stack/lib.sh
source "$(dirname "$0")/lib.sh"
cd "$root"

[[ ${1:-} =~ ^[0-9]+$ && ${2:-0} =~ ^[0-9]+$ ]] || die "usage: histories.sh COUNT [FIRST_SEED]"
"$stack/setup.sh" build >&2
profile=()
for setting in opt-level=2 codegen-units=2 incremental=false debug=false debug-assertions=false; do
  (($1 < 1000)) || profile+=(--config "profile.dev.package.quorate-kubernetes.$setting")
done
# A quarter of the time is spent in malloc.
export GLIBC_TUNABLES=glibc.malloc.tcache_count=4000:glibc.malloc.trim_threshold=1000000000
QUORATE_HISTORIES=$1 QUORATE_SEED=${2:-0} cargo test "${profile[@]}" --quiet --package quorate-kubernetes --lib -- \
  --no-capture model::histories::every_history | grep -v '^\.\?$\|^running 1 test\|^test result: ok'
