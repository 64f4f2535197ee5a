#!/usr/bin/env bash
# test.sh SUITE [NAME...] [OPTION...]: runs tests on this machine. The last line on stdout is one JSON object, and the exit
# code is 0 only if its figures keep the limits of e2e/limits.yaml.
#
# SUITE is `gate` (unit tests and the quick cases), `unit`, `all` (every case on one minor of etcd), or one of the suites in
# e2e/harness/case.rs, on all minors. NAME selects the tests whose names contain it, and the options are those with which
# nextest selects tests. QUORATE_MINORS names other minors, QUORATE_JOBS the number of parallel tests.
# shellcheck source=e2e/stack/lib.sh
source "$(dirname "$0")/lib.sh"

suite=$1
shift
[[ $(id -u) -eq 0 ]] || die "test: the cases make network namespaces, which needs root; make check runs without"
[[ -z ${CI:-} ]] || export INSTA_UPDATE=no
[[ ${QUORATE_JOBS:-1} =~ ^[1-9][0-9]*$ ]] || die "test: QUORATE_JOBS is the number of parallel tests, not $QUORATE_JOBS"
tools=$("$stack/setup.sh" build network nextest)
export PATH="$tools:$PATH"
cd "$root"
target=$(target_dir)
state=$(present_code)

# A filter selects from all cases, not only from those of the gate.
[[ $suite != gate || $# -eq 0 ]] || suite=all
[[ $suite != gate || -z ${QUORATE_MINORS:-} ]] ||
  die "test: the cases of the gate have fixed minors; QUORATE_MINORS is for make test ARGS=NAME"
# A full name, as a failed run prints it, ends in its minor.
named=$({ grep -oE '::etcd_3_[0-9]+\b' <<<"$*" || true; } | sed 's/::etcd_3_/3./' | sort -u | paste -sd ,)
[[ -z $named ]] || export QUORATE_MINORS=${QUORATE_MINORS:-$named}
export QUORATE_SUITE=$suite
profile=default jobs=$(cases_at_once) programs=(--test cases) filter='all()'
backups='package(=quorate-cases) | package(=quorate-snapshot) | package(=quorate-backup)'
case $suite in
  gate | all) [[ $# -gt 0 && $1 != -* ]] || programs=(--tests) ;;
  unit) programs=(--tests) filter='not package(=quorate-cases)' QUORATE_SUITE=gate ;;
  snapshot) programs=(--tests) filter=$backups ;;
  backup) programs=(--tests) filter="$backups | ((package(=quorate-core) | package(=quorate-sim) | package(=quorate-agent)) & test(/backup|recovery/))" ;;
  # It measures gaps, so each case gets a processor. With two cases on each, an etcd in which nothing changed paused for 307 ms.
  day2) profile=measure jobs=$((jobs / 3)) ;;
esac

list() { cargo nextest list "${whole[@]}" "${programs[@]}" --cargo-quiet --message-format oneline "$@"; }
# Several -E of nextest are a union, so that the selection of a suite has to be its default filter.
selection=(--config-file "$root/.config/nextest.toml")
if [[ $filter != 'all()' ]]; then
  mkdir -p "$target/nextest"
  selection=(--config-file "$target/nextest/$suite.toml")
  sed "/^\[profile.default\]\$/a default-filter = '$filter'" .config/nextest.toml >"${selection[1]}"
fi

say "test: building"
build quorate quorate-verdict -- "${programs[@]}"
names=$(list "${selection[@]}" "$@")
missing=$(unmatched "$names" "$@")
if [[ -n $missing && $suite == all ]]; then
  say "test: no case matches $missing; building the unit tests"
  programs=(--tests)
  names=$(list "${selection[@]}" "$@")
  missing=$(unmatched "$names" "$@")
fi
[[ $missing != kubernetes::* ]] || die "test: cases on Kubernetes need a command of their own: make test-all ARGS=${missing%%$'\n'*}"
[[ -n $names && -z $missing ]] || die "test: no test of $suite matches: ${missing:-$*}"

# What the selected tests start has to exist beforehand: their networks reach no registry.
needs() { grep -qE "$1" <<<"$names"; }
! needs ' compat::isolation::' || "$stack/released.sh" 472be08 >/dev/null
! needs ' compat::mixed_versions::' || "$stack/released.sh" >/dev/null
! needs ' bootstrap::kubeadm::its_' || "$stack/build.sh" kubernetes >/dev/null
! needs ' cli::demo::| compat::(isolation|mixed_versions)::' || build quorate quorate-demo
! needs ' maintenance::upgrade::(patch|ladder|lost_disk|checks)::' || "$stack/build.sh" 3.6.17 3.7.4 >/dev/null
! needs ' (snapshot|backup)::|^quorate-(snapshot|link)' || "$stack/build.sh" gofakes3 bbolt >/dev/null
! needs 'moto|azurite| snapshot::buckets::' || "$stack/store-server.sh" --install moto azurite >/dev/null
for minor in 3.5 3.6 3.7; do
  "$stack/etcd.sh" --tools "$minor" >/dev/null
done

skipped=$(list "${selection[@]}" --run-ignored ignored-only "$@" | grep -c . || true)
report=$reports/$profile/junit.xml
rm -f "$report"
# An interrupted case does not remove its files.
scratch=$(mktemp -d "${TMPDIR:-/tmp}/q.XXX") && chmod 1777 "$scratch"
trap 'rm -rf --one-file-system "$scratch"' EXIT
trap 'exit 130' HUP INT TERM
code=0
TMPDIR=$scratch QUORATE_BIN=${QUORATE_BIN:-$target/debug/quorate} run_and_keep "$state" "${whole[@]}" "${programs[@]}" "${selection[@]}" \
  --profile "$profile" --test-threads "${QUORATE_JOBS:-$jobs}" "$@" || code=1
verdict tests "$suite" "$report" --skipped "$skipped" ${1:+--partial} || code=1
exit "$code"
