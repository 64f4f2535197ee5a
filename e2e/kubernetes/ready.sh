#!/usr/bin/env bash
# ready.sh [RELEASE...]: gives the cases their three clusters, with the image of QUORATE_BUILD and those of these
# releases. Clusters that are up already are used.
# shellcheck source=e2e/kubernetes/lib.sh
source "$(dirname "$0")/lib.sh"

if [[ ! -e $run/kubeconfig ]]; then
  CLUSTERS="east west:2 north:3" "$here/up.sh" >/dev/null
else
  [[ $(cat "$run"/{east,west,north}/cluster 2>/dev/null | sed -n 's/^nodes=//p' | paste -sd ' ') == '1 2 3' ]] ||
    die "kubernetes: other clusters than east, west:2 and north:3 are up; make kubernetes-down stops them"
  say "kubernetes: using the clusters in $run"
  [[ $(cat "$run/east/build" 2>/dev/null) == "$QUORATE_BUILD" ]] || set -- "$@" quorate
  for cluster in east west north; do
    (($# == 0)) || "$here/cluster.sh" repair "$cluster"
    for image in "$@"; do
      "$here/cluster.sh" load "$cluster" "$QUORATE_IMAGES/$image.tar"
    done
  done
fi
echo "$QUORATE_BUILD" >"$run/east/build"
