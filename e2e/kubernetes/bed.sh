#!/usr/bin/env bash
# bed.sh NUMBER COMMAND...: runs COMMAND in a test bed, which is a set of clusters that no other case uses at that time.
# With `slot` for NUMBER it is the bed of the slot in which nextest runs a case.
#
# Bed 0 has the clusters of `make kubernetes-up`. Each other one has a network and a /run of its own, so its clusters can
# have the same names and addresses. It reaches no package registry. down.sh removes it.
# shellcheck source=e2e/kubernetes/lib.sh
source "$(dirname "$0")/lib.sh"

[[ $# -ge 2 && $1 =~ ^([0-9]+|slot)$ ]] || die "usage: bed.sh NUMBER COMMAND..."
number=${1/slot/${NEXTEST_TEST_GLOBAL_SLOT:-0}}
shift
((number > 0)) || exec "$@"

folder=$run-beds/$number
if ! running "$folder/pids/holder"; then
  rm -rf "$folder" && mkdir -p "$folder"/{pids,logs}
  # shellcheck disable=SC2016 # the inner shell expands it
  launch "$folder" holder unshare --net --mount sh -ec \
    'mount -t tmpfs -o mode=755 tmpfs /run; ip link set lo up; : >"$0"; exec sleep infinity' "$folder/ready"
  within 30 "bed $number (see $folder/logs)" test -e "$folder/ready"
fi
read -r holder _ <"$folder/pids/holder"
QUORATE_BED=$number QUORATE_KUBECONFIG=$run-$number/kubeconfig exec nsenter --target "$holder" --net --mount --wd="$PWD" "$@"
