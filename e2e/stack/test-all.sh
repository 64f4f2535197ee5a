#!/usr/bin/env bash
# test-all.sh [NAME...]: every case on this machine, on one minor of etcd, in Kubernetes and with Gardener; the charts; the simulator.
# With NAME only the cases whose names contain it: those on Kubernetes if it begins with `kubernetes::`.
# shellcheck source=e2e/stack/lib.sh
source "$(dirname "$0")/lib.sh"

if [[ $# -gt 0 ]]; then
  [[ $1 != kubernetes::* ]] || exec "$stack/kubernetes.sh" "$@"
  exec "$stack/test.sh" all "$@"
fi

step "$stack/test.sh" all
step "$stack/sim.sh" --histories 20000
step "$root/e2e/charts/lint.sh"
step "$stack/kubernetes.sh"
step "$stack/gardener.sh"
end_of_steps
