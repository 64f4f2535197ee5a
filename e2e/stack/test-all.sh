#!/usr/bin/env bash
# test-all.sh [NAME]: every test: on this machine, in Kubernetes, with Gardener, of the charts and in the simulator.
# With NAME only the cases on this machine or in Kubernetes whose names contain it.
# shellcheck source=e2e/stack/lib.sh
source "$(dirname "$0")/lib.sh"

if [[ $# -gt 0 ]]; then
  # The cases on this machine have a folder for each subject, those in Kubernetes a file.
  [[ ! -f $root/e2e/kubernetes/${1%%::*}.rs ]] || exec "$stack/kubernetes.sh" "$@"
  exec "$stack/test.sh" all "$@"
fi

step "$stack/test.sh" all
step "$stack/sim.sh" --histories 20000
step "$root/e2e/charts/lint.sh"
step env QUORATE_RIGHTS=1 "$stack/kubernetes.sh"
step "$stack/gardener.sh"
end_of_steps
