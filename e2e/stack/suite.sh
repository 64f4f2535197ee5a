#!/usr/bin/env bash
# suite.sh SUITE ARGS...: all cases of operations, scenarios or bad-input, on etcd 3.5, 3.6 and 3.7. The last line on
# stdout is one JSON object. ARGS go to nextest, to run a part: suite.sh scenarios -E 'test(s41)'. QUORATE_MINORS names
# fewer minors, QUORATE_JOBS sets the number of parallel cases.
# shellcheck source=e2e/stack/lib.sh
source "$(dirname "$0")/lib.sh"

suite=$1
shift
[[ $(id -u) -eq 0 ]] || die "$suite: network namespaces need root"
tools=$("$stack/setup.sh" build nextest network)
export PATH="$tools:$PATH"
cd "$root"
program=${suite//-/_}
if [[ $suite == compat ]]; then
  QUORATE_RELEASED=$("$stack/released.sh")
  export QUORATE_RELEASED
  program=operations
elif [[ $suite == day2 ]]; then
  "$stack/build.sh" 3.6.17 3.7.4 >/dev/null
  # It measures gaps, which more cases on the same processors would lengthen.
  export QUORATE_DAY2=1 QUORATE_JOBS=${QUORATE_JOBS:-$(($(cases_at_once) * 2 / 3))}
  program=operations
fi
say "$suite: building"
# The whole workspace, as `make test` builds it: a part alone would be rebuilt with other features of its dependencies.
cargo build --workspace --all-features --bins >&2
target=$(target_dir)
minors=${QUORATE_MINORS:-3.5,3.6,3.7}
for minor in ${minors//,/ }; do
  "$stack/etcd.sh" --tools "$minor" >/dev/null
done
unset QUORATE_ETCD_DIR

results=$(mktemp -d)
trap 'rm -rf "$results"' EXIT
export QUORATE_BIN=$target/debug/quorate QUORATE_SUITE=full QUORATE_RESULTS=$results
code=0
cargo nextest run --workspace --all-features --test "$program" --profile suite \
  --test-threads "${QUORATE_JOBS:-$(cases_at_once)}" "$@" >&2 || code=1
"$target/debug/quorate-suite" "$suite" "$results" ${1:+"$*"} || code=1
exit "$code"
