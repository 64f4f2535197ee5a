#!/usr/bin/env bash
# test-all.sh [NAME...]: every case on this machine, on one minor of etcd, in Kubernetes and with Gardener; the charts; the simulator.
# With NAME only the cases whose names contain it: those on Kubernetes if it begins with `kubernetes::`.
# shellcheck source=e2e/stack/lib.sh
source "$(dirname "$0")/lib.sh"

if [[ $# -gt 0 ]]; then
  [[ $1 != kubernetes::* ]] || exec "$stack/kubernetes.sh" "$@"
  exec "$stack/test.sh" all "$@"
fi

# The long cases need more processor time than those of the gate. With as many at once, an etcd takes ten seconds to start.
step env QUORATE_JOBS="${QUORATE_JOBS:-$(($(cases_at_once) * 2 / 3))}" "$stack/test.sh" all
step "$root/e2e/charts/lint.sh"
step "$stack/kubernetes.sh"

# The simulator uses the processor time that Gardener's cases leave while they wait. They measure no time; the cases
# above do, and a machine that is never idle makes their round trips and gaps longer.
report=$(mktemp)
trap 'jobs -p | xargs -r kill; rm -f "$report"' EXIT
chrt --idle 0 "$stack/sim.sh" --histories 20000 </dev/null >"$report" 2>&1 &
simulating=$!
simulator() {
  local code=0
  wait "$simulating" || code=$?
  cat "$report"
  return "$code"
}
step "$stack/gardener.sh"
step simulator
end_of_steps
