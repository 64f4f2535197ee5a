#!/usr/bin/env bash
# down.sh [NAME...]: stops these clusters (default: all, in all beds) and fails if anything of the last one is left behind.
# shellcheck source=e2e/kubernetes/lib.sh
source "$(dirname "$0")/lib.sh"

need_root
if [[ $# -eq 0 ]]; then
  for bed in "$run"-beds/*; do
    [[ -d $bed ]] || continue
    "$here/bed.sh" "${bed##*/}" "$here/down.sh"
    finish KILL 0 "$bed/pids/holder"
  done
  rm -rf "$run-beds"
  for cluster in "$run"/*/cluster; do
    [[ ! -e $cluster ]] || set -- "$@" "$(basename "$(dirname "$cluster")")"
  done
fi
pids=() failed=()
for cluster in "$@"; do
  "$here/cluster.sh" down "$cluster" &
  pids+=($!)
done
for pid in "${pids[@]}"; do
  wait "$pid" || failed+=("$pid")
done
[[ ${#failed[@]} -eq 0 ]] || die "a cluster does not go down, see above; run it again"
if [[ -e $run/.hub ]]; then
  for cluster in "$run"/*/cluster; do
    [[ ! -e $cluster ]] || exit 0 # others stay up
  done
fi
[[ -n ${QUORATE_BED:-} || -d $run-beds ]] || "$here/leftovers.sh"
