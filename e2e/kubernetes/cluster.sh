#!/usr/bin/env bash
# cluster.sh up NAME INDEX [NODES]    a real Kubernetes cluster of 1 to 3 nodes; INDEX (1 to 9) decides its addresses.
#                                     After NODES, a VARIANT: `nftables` is the mode of kube-proxy instead of `iptables`,
#                                     and with `ipv6` nodes, pods and Services have that family first, and IPv4 second
# cluster.sh down NAME                stops it and removes everything of it
# cluster.sh stop NAME [apiserver]    switches all of its machines off at once, or only the API server; data is kept
# cluster.sh start NAME [apiserver]   switches them on again
# cluster.sh cut NAME [OTHER]         drops all traffic between it and one or all other clusters; this machine still reaches it
# cluster.sh mend NAME                reverts `cut`
# cluster.sh repair NAME              reverts `stop` and `cut`, and lets all its nodes take pods again
# cluster.sh load NAME ARCHIVE...     loads image archives (image.sh) into its nodes
# Every file of the cluster is in $QUORATE_KUBERNETES_DIR/NAME (default: /tmp/quorate-kubernetes/NAME), its kubeconfig
# is admin.kubeconfig there; $QUORATE_KUBERNETES_DIR/kubeconfig has a context for each cluster. Images come from
# $QUORATE_IMAGES (default: target/images, see images.sh). Takes root.
# shellcheck source=e2e/kubernetes/lib.sh
source "$(dirname "$0")/lib.sh"

# The control planes share a few processors and plenty of memory. With a thread for each processor, dozens of programs
# would mostly look for work. Containers do not inherit this.
export GOGC=400 GOMAXPROCS=$((($(getconf _NPROCESSORS_ONLN) + 1) / 2))

usage() { die "usage: cluster.sh up NAME INDEX [NODES [VARIANT]] | down NAME | stop|start NAME [apiserver] | cut NAME [OTHER] | mend|repair NAME | load NAME ARCHIVE..."; }

node_ip() { printf '10.99.0.%d' $((index * 10 + $1)); }
node_ipv6() { printf 'fd99::%d' $((index * 10 + $1)); }
netns() { printf 'quorate-%s-%d' "$name" "$1"; }
kubectl() { "$programs/kubectl" --kubeconfig "$dir/admin.kubeconfig" --request-timeout=10s "$@"; }
in_node() { nsenter --net="/run/netns/$(netns "$1")" "${@:2}"; } # not `ip netns exec`: it would hide the cgroups

# --- keys, certificates and kubeconfigs

new_key() { openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256 -out "$1" 2>/dev/null; }

certificate() { # FILE SUBJECT [SUBJECT_ALT_NAMES]
  local extensions="extendedKeyUsage=serverAuth,clientAuth"
  [[ -z ${3:-} ]] || extensions+=$'\n'"subjectAltName=$3"
  new_key "$1.key"
  openssl req -new -key "$1.key" -subj "$2" |
    openssl x509 -req -CA ca.crt -CAkey ca.key -CAcreateserial -days 30 -extfile <(printf '%s\n' "$extensions") \
      -out "$1.crt" 2>/dev/null
}

kubeconfig() { # CERTIFICATE FILE: with everything in it, so that the file can be copied
  cat >"$2" <<E
apiVersion: v1
kind: Config
clusters:
- name: $name
  cluster: {server: "https://$(node_ip 1):$port", certificate-authority-data: $(base64 -w 0 ca.crt)}
users:
- name: $name
  user: {client-certificate-data: $(base64 -w 0 "$1.crt"), client-key-data: $(base64 -w 0 "$1.key")}
contexts:
- name: $name
  context: {cluster: $name, user: $name}
current-context: $name
E
  chmod 600 "$2"
}

make_pki() {
  local service=kubernetes.default.svc.cluster.local node who
  mkdir "$dir/pki"
  cd "$dir/pki"
  new_key ca.key
  openssl req -x509 -new -key ca.key -subj "/CN=$name" -days 30 -out ca.crt
  certificate apiserver "/CN=kube-apiserver" \
    "IP:$(node_ip 1),IP:127.0.0.1,IP:10.96.0.1,IP:fd96::1,DNS:localhost,DNS:kubernetes,DNS:kubernetes.default,DNS:kubernetes.default.svc,DNS:$service"
  certificate admin "/O=system:masters/CN=admin"
  for who in controller-manager scheduler proxy; do
    certificate $who "/CN=system:kube-$who"
    kubeconfig $who "$dir/$who.kubeconfig"
  done
  for ((node = 1; node <= nodes; node++)); do
    certificate "node-$node" "/O=system:nodes/CN=system:node:$name-$node" "IP:$(node_ip $node),IP:$(node_ipv6 $node),DNS:$name-$node"
    kubeconfig "node-$node" "$dir/node-$node/kubeconfig"
  done
  new_key service-accounts.key
  openssl pkey -in service-accounts.key -pubout -out service-accounts.pub
  cd "$root"
  # Written last, and by a rename: other scripts take this file as the sign of a cluster.
  (cd "$dir/pki" && kubeconfig admin "$dir/.admin.kubeconfig.part")
  mv "$dir/.admin.kubeconfig.part" "$dir/admin.kubeconfig"
}

# --- machines

network_up() { # call it locked
  local node other link
  hub_up
  for ((node = 1; node <= nodes; node++)); do
    link=$name-$node
    ip netns add "$(netns $node)"
    ip -n $hub link delete "$link" 2>/dev/null || true # the kernel takes a while to remove that of a former namespace
    ip -n $hub link add "$link" type veth peer name eth0 netns "$(netns $node)"
    ip -n $hub link set "$link" master wan up
    ip -n "$(netns $node)" link set lo up
    ip -n "$(netns $node)" address add "$(node_ip $node)/16" dev eth0
    ip -n "$(netns $node)" link set eth0 up
    ip -n "$(netns $node)" route add default via 10.99.0.1
    for ((other = 1; other <= nodes; other++)); do
      ((other == node)) || ip -n "$(netns $node)" route add "10.244.$((other - 1)).0/24" via "$(node_ip $other)"
    done
    # shellcheck disable=SC2016
    in_node $node bash -c 'echo 1 >/proc/sys/net/ipv4/ip_forward'
    [[ $variant != ipv6 ]] || ipv6_up $node
  done
}

ipv6_up() { # NODE. No other cluster has this family.
  local other
  in_node "$1" sysctl -q net.ipv6.conf.all.forwarding=1 net.ipv6.conf.default.accept_dad=0
  ip -n "$(netns "$1")" address add "$(node_ipv6 "$1")/64" dev eth0 nodad
  ip -n "$(netns "$1")" route add fd96::/112 dev eth0
  for ((other = 1; other <= nodes; other++)); do
    ((other == $1)) || ip -n "$(netns "$1")" route add "fd44:$other::/64" via "$(node_ipv6 $other)"
  done
}

network_down() { # call it locked
  local node
  for ((node = 1; node <= nodes; node++)); do
    ip -n $hub link delete "$name-$node" 2>/dev/null || true
    ip netns delete "$(netns $node)" 2>/dev/null || true
  done
}

launch_on_host() { # PROGRAM COMMAND...
  # shellcheck disable=SC2016 # the inner shell expands it
  launch "$dir" "$1" sh -ec 'echo $$ >"$0/cgroup.procs"; exec "$@"' "$(cpu_cgroup "$hosts_cgroup")" "${@:2}"
}

launch_in_node() { # NODE PROGRAM COMMAND...
  launch_on_host "$2" nsenter --net="/run/netns/$(netns "$1")" "${@:3}"
}

apiserver_ready() { kubectl get --raw=/readyz >/dev/null 2>&1; }

apiserver_up() {
  local services=10.96.0.0/16 address
  address=$(node_ip 1)
  [[ $variant != ipv6 ]] || services=fd96::/112,$services address=$(node_ipv6 1)
  # Kubelets are reached by address: nothing here resolves the names of nodes, and `kubectl exec` and `logs` would hang.
  launch_in_node 1 apiserver "$programs/kube-apiserver" --etcd-servers=http://127.0.0.1:12379 \
    --service-cluster-ip-range=$services --advertise-address="$address" --secure-port=$port --allow-privileged=true \
    --tls-cert-file="$dir/pki/apiserver.crt" --tls-private-key-file="$dir/pki/apiserver.key" --client-ca-file="$dir/pki/ca.crt" \
    --service-account-key-file="$dir/pki/service-accounts.pub" \
    --service-account-signing-key-file="$dir/pki/service-accounts.key" \
    --service-account-issuer=https://kubernetes.default.svc.cluster.local --authorization-mode=Node,RBAC \
    --enable-admission-plugins=NodeRestriction --kubelet-preferred-address-types=InternalIP \
    --kubelet-certificate-authority="$dir/pki/ca.crt" --kubelet-client-certificate="$dir/pki/admin.crt" \
    --kubelet-client-key="$dir/pki/admin.key" --audit-policy-file="$here/audit-policy.yaml" \
    --audit-log-path="$dir/logs/audit.log" --audit-log-maxsize=10000 --profiling=false
  within 120 "$name: the API server (see $dir/logs/apiserver.log)" apiserver_ready
}

nodes_ready() { # SINCE: has each kubelet reported since then, and is its node ready?
  local node renewed
  for ((node = 1; node <= nodes; node++)); do
    renewed=$(kubectl get lease -n kube-node-lease "$name-$node" -o 'jsonpath={.spec.renewTime}' 2>/dev/null) || return 1
    [[ $renewed > $1 ]] || return 1
    [[ $(kubectl get node "$name-$node" -o 'jsonpath={.status.conditions[?(@.type=="Ready")].status}' 2>/dev/null) == True ]] ||
      return 1
  done
}

switch_on() {
  local node since
  since=$(date -u +%FT%T)
  locked network_up
  for ((node = 1; node <= nodes; node++)); do
    # Everything of a node ends with the first process of its pid namespace, and its mounts with its mount namespace.
    launch_in_node $node node-$node unshare --mount --pid --fork --kill-child "$here/node.sh" "$dir" $node
  done
  # Not on etcd's default ports, which a pod in its node's network may need. No fsync: no machine loses its power here.
  launch_in_node 1 etcd "$etcd/etcd" --name "$name" --data-dir "$dir/etcd" --listen-client-urls http://127.0.0.1:12379,https://127.0.0.1:12381 \
    --cert-file "$dir/pki/apiserver.crt" --key-file "$dir/pki/apiserver.key" --trusted-ca-file "$dir/pki/ca.crt" \
    --advertise-client-urls http://127.0.0.1:12379 --listen-peer-urls http://127.0.0.1:12380 \
    --initial-advertise-peer-urls http://127.0.0.1:12380 --initial-cluster "$name=http://127.0.0.1:12380" \
    --unsafe-no-fsync --log-level warn
  apiserver_up
  launch_in_node 1 controller-manager "$programs/kube-controller-manager" --kubeconfig="$dir/controller-manager.kubeconfig" \
    --service-account-private-key-file="$dir/pki/service-accounts.key" --root-ca-file="$dir/pki/ca.crt" \
    --cluster-signing-cert-file="$dir/pki/ca.crt" --cluster-signing-key-file="$dir/pki/ca.key" \
    --use-service-account-credentials --leader-elect=false --flex-volume-plugin-dir="$dir/volume-plugins"
  # It exits if a pod was replaced on another node while the API server was away. A real control plane starts it again.
  # shellcheck disable=SC2016 # the inner shell expands it
  launch_in_node 1 scheduler unshare --pid --fork --kill-child sh -c 'while :; do "$@"; sleep 1; done' sh \
    "$programs/kube-scheduler" --kubeconfig="$dir/scheduler.kubeconfig" --leader-elect=false
  kubectl apply -f "$here/coredns.yaml" -f "$here/storage.yaml" >/dev/null
  launch_on_host cloud unshare --pid --fork --kill-child "$here/cloud.sh" "$dir"
  within 120 "$name: ready nodes (see $dir/node-1/logs and $dir/logs)" nodes_ready "$since"
}

switch_off() {
  local files=("$dir"/pids/*)
  [[ ! -e ${files[0]} ]] || finish KILL 0 "${files[@]}"
  locked network_down
  rmdir_cgroups "$pods/$name"
}

# --- the commands

recall() { # reads what `up` recorded
  dir=$run/$name
  [[ -f $dir/cluster ]] || die "$name is not up (nothing in $dir): cluster.sh up $name INDEX"
  read_cluster "$dir"
}

claim() { # call it locked
  local other
  [[ ! -e $dir/cluster ]] || die "$name is up already: cluster.sh down $name"
  [[ ! -e $dir ]] || die "$dir is in the way and is not of a cluster: remove it"
  for other in "$run"/*/cluster; do
    if [[ -e $other ]] && grep -qx "index=$index" "$other"; then
      die "index $index belongs to $(basename "$(dirname "$other")"): give another one, 1 to 9"
    fi
  done
  mkdir -p "$dir/pids" "$dir/logs" "$dir/volumes"
  printf 'index=%d\nnodes=%d\nprograms=%q\netcd=%q\nimages=%q\n' "$index" "$nodes" "$programs" "$etcd" "$images" >"$dir/cluster"
  printf 'variant=%q\n' "$variant" >>"$dir/cluster"
}

# Importing is most of the time that a node needs to start. So one containerd does it for all, once for these archives.
import_images() { # FOLDER
  local archive
  rm -rf "$1" && mkdir -p "$1"/{logs,pids}
  printf 'version = 2\ndisabled_plugins = ["io.containerd.grpc.v1.cri", "io.containerd.internal.v1.opt"]\n' >"$1/config.toml"
  launch "$1" containerd unshare --pid --fork --kill-child \
    containerd --config "$1/config.toml" --root "$1/root" --state "$dir/import" --address "$dir/import.sock"
  trap 'finish KILL 0 "$imported/pids/containerd"' EXIT
  within 60 "containerd (see $1/logs)" test -S "$dir/import.sock"
  for archive in "$images"/*.tar; do
    # Unpacked when a container first needs it: most nodes need few of them.
    ctr --address "$dir/import.sock" --namespace k8s.io images import --no-unpack "$archive" >/dev/null ||
      die "containerd does not take $archive"
  done
}

give_images() {
  local imported=$images/.imported archives node store
  exec 8>"$images/.lock"
  flock 8
  archives=$(stat -L -c '%n %s %y' "$images"/*.tar)
  if [[ $(cat "$imported/archives" 2>/dev/null) != "$archives" ]]; then
    (import_images "$imported")
    printf '%s\n' "$archives" >"$imported/archives"
  fi
  for ((node = 1; node <= nodes; node++)); do
    store=$dir/node-$node/containerd
    mkdir -p "$store"
    cp -a "$imported"/root/io.containerd.metadata.v1.bolt "$store"
    # A blob never changes, so the nodes can share it.
    cp -a --link "$imported"/root/io.containerd.content.v1.content "$store" 2>/dev/null ||
      cp -a "$imported"/root/io.containerd.content.v1.content "$store"
  done
  exec 8>&-
}

up() {
  local node start=$SECONDS archives
  [[ $# -ge 1 && $# -le 3 ]] || usage
  index=$1 nodes=${2:-1} variant=${3:-}
  [[ $variant =~ ^(|nftables|ipv6)$ ]] || die "variant $variant: nftables or ipv6"
  [[ $index =~ ^[1-9]$ ]] || die "index $index: 1 to 9"
  [[ $nodes =~ ^[1-3]$ ]] || die "$nodes nodes: 1 to 3"
  "$stack/setup.sh" cluster >&2
  programs=$(programs_dir)
  etcd=$("$stack/etcd.sh" 3.6)
  images=${QUORATE_IMAGES:-$(target_dir)/images}
  for archives in pause coredns; do
    [[ -f $images/$archives.tar ]] || die "$images has no $archives.tar: make images, or set QUORATE_IMAGES to their folder"
  done
  locked claim
  for ((node = 1; node <= nodes; node++)); do
    mkdir -p "$dir/node-$node/logs"
  done
  trap 'say "$name: not up; its logs are in $dir/logs and $dir/node-*/logs, cluster.sh down $name removes it"' EXIT
  give_images
  make_pki
  switch_on
  kubectl -n kube-system rollout status deployment/coredns --timeout=120s --request-timeout=0 >/dev/null ||
    die "$name: cluster DNS does not start"
  locked write_kubeconfig "$programs/kubectl"
  trap - EXIT
  say "$name: up in $((SECONDS - start)) s with $nodes node(s)"
  printf '%s\n' "$dir/admin.kubeconfig"
}

down() {
  [[ $# -eq 0 ]] || usage
  if [[ ! -e $run/$name/cluster ]]; then
    say "$name: was not up"
  else
    recall
    switch_off
    rm -rf "${run:?}/$name"
    locked write_kubeconfig "$programs/kubectl"
  fi
  locked hub_down
  # The folder itself, if it contains nothing else and no other cluster was started in the meantime.
  [[ -e $run/.hub ]] || { rm -f "$run/.lock" && rmdir "$run" 2>/dev/null; } || true
}

stop() {
  recall
  case ${1:-} in
    '') switch_off ;;
    apiserver) finish TERM 3 "$dir/pids/apiserver" ;;
    *) usage ;;
  esac
}

# An API server answers before it has read the roles, and would refuse the agents. As behind a load balancer, the cluster
# reaches it only once it is ready.
apiserver_again() {
  local closed=(INPUT ! -i lo ! -s 10.99.0.1 -p tcp --dport "$port" -j REJECT --reject-with tcp-reset) code=0
  in_node 1 iptables -w -I "${closed[@]}"
  (apiserver_up) || code=$?
  in_node 1 iptables -w -D "${closed[@]}"
  return "$code"
}

start() {
  recall
  case ${1:-} in
    '') switch_on ;;
    apiserver) apiserver_again ;;
    *) usage ;;
  esac
}

# The rules come before those of kube-proxy, in a table where the addresses of Services were already replaced.
cut() {
  local node chain other address
  [[ $# -le 1 ]] || usage
  recall
  for ((node = 1; node <= nodes; node++)); do
    in_node $node iptables -w -N cut 2>/dev/null || die "$name is cut off already: cluster.sh mend $name"
    for other in "$run"/*/cluster; do
      [[ $other != "$dir/cluster" && ($# -eq 0 || $other == "$run/$1/cluster") ]] || continue
      for address in $(addresses_of "$(dirname "$other")"); do
        in_node $node iptables -w -A cut -s "$address" -j DROP
        in_node $node iptables -w -A cut -d "$address" -j DROP
      done
    done
    for chain in INPUT FORWARD OUTPUT; do
      in_node $node iptables -w -I $chain -j cut
    done
  done
}

addresses_of() { # FOLDER of another cluster: its nodes and its load balancers. Call it in a subshell
  read_cluster "$1"
  for ((node = 1; node <= nodes; node++)); do
    printf '%s\n' "$(node_ip $node)"
  done
  printf '10.99.%d.0/24\n' "$index"
}

mend() {
  local node chain
  [[ $# -eq 0 ]] || usage
  recall
  for ((node = 1; node <= nodes; node++)); do
    for chain in INPUT FORWARD OUTPUT; do
      in_node $node iptables -w -D $chain -j cut 2>/dev/null || true
    done
    in_node $node iptables -w -F cut 2>/dev/null || true
    in_node $node iptables -w -X cut 2>/dev/null || true
  done
}

repair() {
  [[ $# -eq 0 ]] || usage
  recall
  running "$dir/pids/etcd" || switch_on
  running "$dir/pids/apiserver" || apiserver_up
  mend
  # A kubelet registers its deleted node only when it starts.
  if (($(kubectl get nodes -o name | wc -l) < nodes)); then
    "$0" stop "$name"
    "$0" start "$name"
  fi
  local node
  for node in $(kubectl get nodes -o 'jsonpath={.items[?(@.spec.taints)].metadata.name}'); do
    kubectl patch node "$node" --type=merge -p '{"spec":{"unschedulable":null,"taints":null}}' >/dev/null
  done
}

load() {
  local node archive init ctr
  [[ $# -ge 1 ]] || usage
  recall
  for ((node = 1; node <= nodes; node++)); do
    running "$dir/pids/node-$node.init" || die "$name-$node is off: cluster.sh start $name"
    read -r init _ <"$dir/pids/node-$node.init"
    ctr=(nsenter --target "$init" --mount --pid ctr --address /run/containerd/containerd.sock --namespace k8s.io)
    for archive in "$@"; do
      "${ctr[@]}" images import "$(realpath "$archive")" >/dev/null || die "$name-$node does not take $archive"
    done
    name_images "${ctr[@]}"
  done
}

[[ $# -ge 2 ]] || usage
need_root
command=$1 name=$2
shift 2
# It becomes part of the names of interfaces, which are limited to 15 characters.
[[ $name =~ ^[a-z][a-z0-9]{0,10}$ && $name != hub ]] || die "cluster name $name: up to 11 letters and digits, and not hub"
case $command in
  up | down | stop | start | cut | mend | repair | load)
    dir=$run/$name
    "$command" "$@"
    ;;
  *) usage ;;
esac
