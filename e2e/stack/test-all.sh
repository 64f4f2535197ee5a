#!/usr/bin/env bash
# test-all.sh [--minutes N] [--load] [--oldest] [--dry-run] [NAME...]: runs the cases that have no result for the present
# code, the one with the oldest pass first. It can be stopped at any time, because each result is kept when its case ends.
# The last line on stdout is one JSON object. The exit code is that of `make verdict`; with NAME or --oldest it is 0 if
# the cases of this run have passed.
#
#   --minutes N  stop after this time; only cases that took less than the remaining time are started
#   --load       the tier for load instead of the other cases
#   --oldest     also cases that have a result, as CI does
#   --dry-run    print the cases instead of running them
#   NAME         the cases whose names contain it, also if they have a result
#
#   make test-all MINUTES=30
#   make test-all ARGS="kubernetes::losses gardener::current"
#   make test-all ARGS="--oldest --dry-run" MINUTES=15
# shellcheck source=e2e/stack/lib.sh
source "$(dirname "$0")/lib.sh"
cd "$root"

end='' dry='' load='' partial='' selection=(--since "$(date -u +%FT%TZ)")
while [[ $# -gt 0 ]]; do
  case $1 in
    --minutes)
      [[ ${2:-} =~ ^[1-9][0-9]{0,5}$ ]] || die "test-all: MINUTES is a whole number of minutes, not '${2:-}'"
      end=$((SECONDS + $2 * 60))
      shift
      ;;
    --dry-run) dry=1 ;;
    --load) load=--load selection+=("$1") ;;
    -h | --help) exec sed -n '2,/^# shellcheck/{/shellcheck/d;s/^# \{0,1\}//p}' "$stack/test-all.sh" ;;
    --oldest | [!-]*) partial=1 selection+=("$1") ;;
    *) die "test-all: there is no option $1; see e2e/stack/test-all.sh --help" ;;
  esac
  shift
done

"$stack/setup.sh" build >&2
build quorate-verdict -- --quiet
list=$("$stack/list.sh")
has_time() { [[ -z $end || $SECONDS -lt $end ]]; }
plan() { verdict plan "${selection[@]}" ${end:+--seconds $((end > SECONDS ? end - SECONDS : 0))} <<<"$list"; }
if [[ -n $dry ]]; then
  plan | tr ' ' '\n'
  exit
fi
[[ $(id -u) -eq 0 ]] || die "test-all: the cases make network namespaces, which needs root"

ended_badly=()
run() { # CASE...: those of one line of the plan
  local command code=0
  case $1 in
    kubernetes::*) command=("$stack/kubernetes.sh") ;;
    # The long cases need more processor time than those of the gate. With as many at once, an etcd takes ten seconds to start.
    *::etcd_3_*) command=(env QUORATE_JOBS="${QUORATE_JOBS:-$(($(cases_at_once) * 2 / 3))}" "$stack/test.sh" all) ;;
    *) command=("$stack/commands.sh") ;;
  esac
  say "=== $1${2:+ and $(($# - 1)) more}"
  # timeout signals all processes of the command, but Ctrl-C does not reach it: the trap below passes that on.
  env --default-signal=INT,QUIT timeout "$((${end:+end > SECONDS ? end - SECONDS : 1} + 0))" "${command[@]}" "$@" </dev/null >&2 &
  wait $! || code=$?
  [[ $code -ne 124 ]] || say "test-all: the time is over; the cases that were running have no result"
  [[ $code -eq 0 || $code -eq 124 ]] && return
  ended_badly+=("test-all: the run of $1${2:+ and $(($# - 1)) more} has ended with the exit code $code")
  return 1
}
trap 'say "test-all: stopping"; trap "" HUP INT TERM; kill $! 2>/dev/null; wait; exit 130' HUP INT TERM

# The plan rests on the times of earlier runs, so time may be left for a further one.
results() { cksum e2e/results.txt 2>/dev/null || true; }
code=0 before=none
while has_time && [[ $(results) != "$before" ]]; do
  before=$(results) batches=$(plan)
  while read -ra cases && has_time; do
    # In the tier for load only the results tell a failure from what is not shown.
    [[ ${#cases[@]} -eq 0 ]] || run "${cases[@]}" || [[ ${cases[0]} == *::load ]] || code=1
  done <<<"$batches"
done

# A run can fail without a failed case: at its start, at a limit of all its cases, or when it cleans up.
for line in "${ended_badly[@]}"; do say "$line"; done
if [[ -n $partial ]]; then
  verdict ran "${selection[@]}" <<<"$list" || code=1
else
  verdict ran "${selection[@]}" <<<"$list" >&2 || true
  verdict show $load <<<"$list" || code=1
fi
exit "$code"
