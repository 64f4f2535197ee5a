#!/usr/bin/env bash
# gardener.sh [current|previous|clouds|autoscaling|contract|druid|adoption|way-back]...: gardenlet's own code in a real cluster, which it starts and stops.
# current, previous: that minor of Gardener against quorate. clouds: a shoot with the Secret of each provider.
# autoscaling: the recommendations of a VerticalPodAutoscaler. These four are the default. contract: the cases must fail without any one
# thing that gardenlet needs. druid: the same cases against etcd-druid.
# adoption: from etcd-druid to quorate, back, and to a second seed. way-back: to etcd-druid from a backup. The last three
# need QUORATE_DRUID, a folder with the static programs etcd-druid and etcd-wrapper.
# The last line on stdout is one JSON object. QUORATE_KEEP=1 leaves the cluster.
# shellcheck source=e2e/kubernetes/lib.sh
source "$(dirname "$0")/../kubernetes/lib.sh"

[[ $# -gt 0 ]] || set -- current previous clouds autoscaling
seeds=(seed) druid=
for suite in "$@"; do
  case $suite in
    current | previous | clouds | autoscaling | contract) ;;
    druid | way-back) druid=1 ;;
    adoption) druid=1 seeds=(seed second) ;;
    *) die "usage: gardener.sh [current|previous|clouds|autoscaling|contract|druid|adoption|way-back]..." ;;
  esac
done
if [[ -n $druid && ! (-x ${QUORATE_DRUID:-}/etcd-druid && -x ${QUORATE_DRUID:-}/etcd-wrapper) ]]; then
  say "gardener: not shown: set QUORATE_DRUID to a folder with the programs etcd-druid and etcd-wrapper (docs/internals/testing.md)"
  exit 77
fi
[[ $(id -u) -eq 0 ]] || die "gardener: network namespaces need root"
"$stack/setup.sh" build cluster >/dev/null
cd "$root"
gardener=$("$stack/build.sh" gardener)
ETCDBRCTL=$("$stack/build.sh" etcdbrctl)/etcdbrctl
export ETCDBRCTL
PATH=$("$stack/build.sh" helm):$("$stack/build.sh" kubernetes):$PATH
image_of() { "$("$stack/etcd.sh" --tools "$1")/etcd" --version | sed -n 's|^etcd Version: *|quorate.test/etcd:|p'; }
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
export QUORATE_PROFILE=${QUORATE_PROFILE:-dev} QUORATE_IMAGES=$work/images
mkdir "$QUORATE_IMAGES"
e2e/kubernetes/images.sh pause coredns gofakes3 etcd-3.5 etcd-3.6 quorate | xargs -d '\n' ln -s -t "$QUORATE_IMAGES"
if [[ -n $druid ]]; then
  # Both write into their home folder.
  echo 'nonroot:x:65532:65532::/home/nonroot:' >"$work/passwd"
  for program in "$QUORATE_DRUID/etcd-wrapper" "$ETCDBRCTL"; do
    name=$(basename "$program")
    e2e/kubernetes/image.sh "quorate.test/$name:1" "$QUORATE_IMAGES/$name.tar" "/$name" "$program=/$name" \
      "$work/passwd=/etc/passwd" =/home/nonroot
  done
fi
trap 'rm -rf "$work"; [[ -n ${QUORATE_KEEP:-} ]] || e2e/kubernetes/down.sh >&2' EXIT
trap 'exit 130' HUP INT TERM
[[ ! -e $run/kubeconfig ]] || e2e/kubernetes/down.sh >&2 # the clusters of an earlier run have the same addresses
KUBECONFIG=$(CLUSTERS="seed:3 ${seeds[1]:-}" e2e/kubernetes/up.sh)
# The first node of each cluster.
declare -A node=([seed]=10.99.0.11 [second]=10.99.0.21)
export KUBECONFIG BUCKET=http://${node[seed]}:30009

# In the pods of the agents these names lead to the test program.
hosts=({s3,sts}.cn-north-1.amazonaws.com.cn {storage,sts}.googleapis.com devstoreaccount1.blob.core.windows.net)
export CLOUDS=$run/seed
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=clouds -keyout "$CLOUDS/tls.key" -out "$CLOUDS/tls.crt" \
  -addext basicConstraints=CA:FALSE -addext "subjectAltName=$(IFS=, && echo "${hosts[*]/#/DNS:}")" 2>/dev/null
charts/gardener/package.sh >"$work/extension.yaml"

install() { # SEED OTHER
  local mesh='service: {type: ClusterIP}'
  [[ ${#seeds[@]} -eq 1 ]] ||
    mesh="service: {type: NodePort, nodePort: 30043}, exposure: {mode: NodePort}, peers: [{name: $2, endpoint: '${node[$2]}:30043'}]"
  kubectl --context "$1" create priorityclass gardener-system-900 --value 999998900
  kubectl --context "$1" create namespace quorate-system
  kubectl --context "$1" create configmap clouds --namespace quorate-system --from-file "$CLOUDS/tls.crt"
  "$gardener/current" render "$work/extension.yaml" "$1" <<VALUES | kubectl --context "$1" apply --server-side -f -
image: {repository: quorate.test/quorate, tag: dev}
mesh: {$mesh}
members: {etcdImages: {"3.5": "$(image_of 3.5)", "3.6": "$(image_of 3.6)"}}
backups: {authorities: clouds}
hostAliases: [{ip: ${node[seed]}, hostnames: [$(IFS=, && echo "${hosts[*]}")]}]
VALUES
  kubectl --context "$1" wait statefulset/quorate --namespace quorate-system --for 'jsonpath={.status.readyReplicas}=3' --timeout 5m
}

# Addresses and names of Services are known only in a node, and to the DNS server of the cluster.
printf 'nameserver 10.96.0.10\nsearch svc.cluster.local\noptions ndots:5\n' >"$run/seed/resolv.conf"
# shellcheck disable=SC2016 # the inner shell expands them
inside=(nsenter --net=/run/netns/quorate-seed-1 unshare --mount
  sh -c 'mount --bind "$0" /etc/resolv.conf && exec "$@"' "$run/seed/resolv.conf")

{
  kubectl config use-context seed
  kubectl run bucket --image quorate.test/gofakes3:1 -- -quiet -backend memory -initialbucket backups -autobucket -host 0.0.0.0:9000
  kubectl create service nodeport bucket --tcp 9000 --node-port 30009
  kubectl label pod bucket app=bucket
  "${inside[@]}" "$gardener/current" definitions
  install seed second
  if [[ " $* " == *" clouds "* ]]; then
    "$stack/store-server.sh" --install azurite
    launch "$run/seed" azurite "${inside[@]}" "$stack/store-server.sh" azurite 10000
    disown
    for container in backups second; do
      within 120 "Azurite" "${inside[@]}" "$stack/store-server.sh" --bucket azurite 10000 "$container"
    done
  fi
  if [[ ${#seeds[@]} -eq 2 ]]; then
    install second seed
    within 120 "the roots of both seeds" "$(target_dir)/debug/quorate" mesh connect -n quorate-system --context seed --context second
  fi
  if [[ -n $druid ]]; then
    cat >"$run/seed/images.yaml" <<IMAGES
images:
  - {name: etcd-wrapper-next, repository: quorate.test/etcd-wrapper, tag: "1"}
  - {name: etcd-backup-restore-next, repository: quorate.test/etcdbrctl, tag: "1"}
IMAGES
    IMAGEVECTOR_OVERWRITE=$run/seed/images.yaml launch "$run/seed" druid "${inside[@]}" "$QUORATE_DRUID/etcd-druid" \
      --feature-gates=UpgradeEtcdVersion=true --metrics-bind-address=127.0.0.1
    # down.sh kills it, which the shell would report after the figures.
    disown
  fi
} >&2

try() { QUORATE=$(target_dir)/debug/quorate "${inside[@]}" "$gardener/$1" "$2" >>"$work/results"; } # MINOR SUITE
code=0
# One after the other: on two cores, the members of several suites make the agents miss the renewal of their Lease.
for suite in "$@"; do
  case $suite in
    current | previous) try "$suite" quorate || code=1 ;;
    *) try current "$suite" || code=1 ;;
  esac
done
if [[ $code -ne 0 ]]; then
  for seed in "${seeds[@]}"; do
    kubectl --context "$seed" get pods,etcds,federatedetcds --all-namespaces -o wide >&2 || true
    kubectl --context "$seed" logs --namespace quorate-system --selector app.kubernetes.io/name=quorate --prefix --tail 100 >&2 || true
  done
fi
sum() { grep -o "\"$1\":[0-9]*" "$work/results" | awk -F : '{ sum += $2 } END { print sum + 0 }'; }
printf '{'
for figure in tests passed failed acknowledged lost failed_writes; do
  printf '"%s":%d,' "$figure" "$(sum "$figure")"
done
printf '"gardener_versions":[%s]}\n' "$(sed 's/.*"gardener":\("[^"]*"\).*/\1/' "$work/results" | sort -ru | paste -sd ,)"
exit "$code"
