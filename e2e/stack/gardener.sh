#!/usr/bin/env bash
# gardener.sh [current|previous]...: gardenlet's own code, of these minors of Gardener (default: both), against quorate in
# a real cluster without etcd-druid, which it starts and stops. The last line on stdout is one JSON object.
# QUORATE_KEEP=1 leaves the cluster.
# shellcheck source=e2e/stack/lib.sh
source "$(dirname "$0")/lib.sh"

[[ $# -gt 0 ]] || set -- current previous
for minor in "$@"; do
  [[ $minor == current || $minor == previous ]] || die "usage: gardener.sh [current|previous]..."
done
[[ $(id -u) -eq 0 ]] || die "gardener: network namespaces need root"
"$stack/setup.sh" build cluster >/dev/null
cd "$root"
programs=$("$stack/build.sh" gardener)
PATH=$("$stack/build.sh" helm):$("$stack/build.sh" kubernetes):$PATH
etcd=$("$("$stack/etcd.sh" --tools 3.6)/etcd" --version | sed -n 's/^etcd Version: *//p')
export QUORATE_PROFILE=${QUORATE_PROFILE:-dev}
KUBECONFIG=$(CLUSTERS=seed:3 e2e/kubernetes/up.sh)
# The first node of the first cluster.
export KUBECONFIG BUCKET=http://10.99.0.11:30009
work=$(mktemp -d)
trap 'rm -rf "$work"; [[ -n ${QUORATE_KEEP:-} ]] || e2e/kubernetes/down.sh >&2' EXIT

{
  kubectl config use-context seed
  kubectl run bucket --image quorate.test/gofakes3:1 -- -quiet -backend memory -initialbucket backups -autobucket -host 0.0.0.0:9000
  kubectl create service nodeport bucket --tcp 9000 --node-port 30009
  kubectl label pod bucket app=bucket
  helm install quorate-crds charts/quorate-crds --namespace quorate-system --create-namespace
  helm install quorate charts/quorate --namespace quorate-system --wait --values - <<VALUES
cluster: {name: seed, zones: [seed-a, seed-b, seed-c]}
image: {repository: quorate.test/quorate, tag: dev}
mesh: {id: 6f0c8d1e-0000-4000-8000-000000000001, trustDomain: quorate.test, service: {type: ClusterIP}}
members: {etcdImages: {"3.6": "quorate.test/etcd:$etcd"}}
gardener: {enabled: true}
VALUES
} >&2

# Addresses and names of Services are known only in a node, and to the DNS server of the cluster.
printf 'nameserver 10.96.0.10\nsearch svc.cluster.local\noptions ndots:5\n' >"$work/resolv.conf"
code=0
for minor in "$@"; do
  # shellcheck disable=SC2016 # the inner shell expands them
  nsenter --net=/run/netns/quorate-seed-1 unshare --mount \
    sh -c 'mount --bind "$1" /etc/resolv.conf && exec "$2"' sh "$work/resolv.conf" "$programs/$minor" >>"$work/results" || code=1
done
if [[ $code -ne 0 ]]; then
  kubectl get pods,etcds,federatedetcds --all-namespaces -o wide >&2 || true
  kubectl logs --namespace quorate-system --selector app.kubernetes.io/name=quorate --prefix --tail 100 >&2 || true
fi
sum() { grep -o "\"$1\":[0-9]*" "$work/results" | awk -F : '{ sum += $2 } END { print sum + 0 }'; }
printf '{'
for figure in tests passed failed acknowledged lost failed_writes; do
  printf '"%s":%d,' "$figure" "$(sum "$figure")"
done
printf '"gardener_versions":[%s]}\n' "$(sed 's/.*"gardener":\("[^"]*"\).*/\1/' "$work/results" | paste -sd ,)"
exit "$code"
