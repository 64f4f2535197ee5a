#!/usr/bin/env bash
# node.sh FOLDER NUMBER: a node of the cluster in FOLDER: containerd, kubelet and kube-proxy. cluster.sh starts it as
# the first process of a new pid namespace, in a new mount namespace and in the node's network namespace. Killing it
# ends all containers and removes every mount of kubelet and containerd: the power switch of the machine.
# shellcheck source=e2e/kubernetes/lib.sh
source "$(dirname "$0")/lib.sh"

folder=$1 number=$2
name=$(basename "$folder")
dir=$folder/node-$number
node=$name-$number
read_cluster "$folder"

# The /proc of the machine is still mounted: it shows the pid of this process on the machine.
read -r pid _ </proc/self/stat
printf '%s %s\n' "$pid" "$(started_at "$pid")" >"$folder/pids/node-$number.init"

# Pods may ask for mount propagation, which a shared tree allows; nothing outside shares it.
mount --make-rshared /
mount -t proc proc /proc
# Shims, sockets, pods' network namespaces: all that a machine loses when it is switched off.
mount -t tmpfs -o mode=755 tmpfs /run
# Some paths below /var are fixed in kubelet and in the CNI library. Writes to them must not reach the machine.
mkdir -p /run/var/new /run/var/work
mount -t overlay -o lowerdir=/var,upperdir=/run/var/new,workdir=/run/var/work overlay /var
# Kubelet sets these as if it were alone on the machine, and refuses to run where it cannot.
mkdir /run/sysctl
for key in vm/overcommit_memory vm/panic_on_oom kernel/panic kernel/panic_on_oops kernel/keys/root_maxkeys \
  kernel/keys/root_maxbytes; do
  cat "/proc/sys/$key" >"/run/sysctl/${key//\//.}"
  mount --bind "/run/sysctl/${key//\//.}" "/proc/sys/$key"
done

# Pods keep their address for traffic to pods, and use that of their node outside of the cluster.
iptables -w -t nat -A POSTROUTING -s 10.244.0.0/16 ! -d 10.244.0.0/16 -j MASQUERADE

ranges="[{\"subnet\": \"10.244.$((number - 1)).0/24\"}]" routes='{"dst": "0.0.0.0/0"}' networks=10.244.0.0/16
addresses=10.99.0.$((index * 10 + number)) mode=iptables
[[ $variant != nftables ]] || mode=nftables
if [[ $variant == ipv6 ]]; then
  ranges="[{\"subnet\": \"fd44:$number::/64\"}], $ranges" routes+=', {"dst": "::/0"}' networks=fd44::/16,$networks
  addresses=fd99::$((index * 10 + number)),$addresses
fi

mkdir -p "$dir/cni" "$dir/containerd" "$dir/kubelet"
# Point to point, not a bridge: an answer to a pod on the same node passes the node's own tables, as Services need. With
# a bridge the kernel would need br_netfilter for that.
cat >"$dir/cni/10-pods.conflist" <<E
{"cniVersion": "0.4.0", "name": "pods", "plugins": [
  {"type": "ptp", "ipMasq": false, "ipam": {"type": "host-local", "dataDir": "/run/cni",
    "ranges": [$ranges], "routes": [$routes]}},
  {"type": "portmap", "capabilities": {"portMappings": true}}]}
E
# restrict_oom_score_adj: without CAP_SYS_RESOURCE no process may lower the score, and runc would fail ("can't get final
# child's PID from pipe").
cat >"$dir/containerd.toml" <<E
version = 2
root = "$dir/containerd"
state = "/run/containerd"
[grpc]
  address = "/run/containerd/containerd.sock"
[plugins."io.containerd.internal.v1.opt"]
  path = "$dir/opt"
[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "quorate.test/pause:1"
  restrict_oom_score_adj = true
  [plugins."io.containerd.grpc.v1.cri".cni]
    bin_dir = "/usr/lib/cni"
    conf_dir = "$dir/cni"
    ip_pref = "cni"
E
# Nothing answers there; a pod that uses the DNS of its node gets an error at once.
echo "nameserver 10.99.0.1" >"$dir/resolv.conf"
# failCgroupV1: kubelet 1.35 and newer refuse cgroup v1 otherwise. Each kubelet has a cgroupRoot of its own, so that
# several can share a machine. Without cgroups for pods it would panic at the first resize.
make_cgroups "$pods/$name/$number"
cat >"$dir/kubelet.yaml" <<E
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
failCgroupV1: false
cgroupDriver: cgroupfs
cgroupRoot: /$pods/$name/$number
enforceNodeAllocatable: []
containerRuntimeEndpoint: unix:///run/containerd/containerd.sock
authentication: {anonymous: {enabled: false}, webhook: {enabled: true}, x509: {clientCAFile: "$folder/pki/ca.crt"}}
authorization: {mode: Webhook}
tlsCertFile: "$folder/pki/node-$number.crt"
tlsPrivateKeyFile: "$folder/pki/node-$number.key"
clusterDNS: [10.96.0.10]
clusterDomain: cluster.local
resolvConf: "$dir/resolv.conf"
podLogsDir: "$dir/pods"
volumePluginDir: "$dir/volume-plugins"
evictionHard: {memory.available: 100Mi}
imageGCHighThresholdPercent: 100
failSwapOn: false
E

keep_running() { # PROGRAM COMMAND...: what systemd does on another machine
  local program=$1
  shift
  while :; do
    printf '=== %s %s\n' "$(date -u +%FT%TZ)" "$1"
    "$@" || printf '=== ended with %d\n' $?
    sleep 1
  done >>"$dir/logs/$program.log" 2>&1 </dev/null &
}

ctr() { command ctr --address /run/containerd/containerd.sock --namespace k8s.io "$@"; }
runtime_ready() { ctr version >/dev/null 2>&1; }
apiserver_ready() { "$programs/kubectl" --kubeconfig "$dir/kubeconfig" --request-timeout=2s get --raw=/readyz >/dev/null 2>&1; }

keep_running containerd containerd --config "$dir/containerd.toml"
within 60 "$node: containerd" runtime_ready
name_images ctr

# A kubelet without an API server retries at growing intervals.
until apiserver_ready; do sleep 0.5; done
zones=(a b c)
keep_running kubelet "$programs/kubelet" --config="$dir/kubelet.yaml" --kubeconfig="$dir/kubeconfig" --root-dir="$dir/kubelet" \
  --cert-dir="$dir/kubelet/pki" --hostname-override="$node" --node-ip="$addresses" \
  --node-labels="topology.kubernetes.io/region=$name,topology.kubernetes.io/zone=$name-${zones[number - 1]}"
# The limit of tracked connections belongs to the machine and cannot be set from a namespace.
keep_running kube-proxy "$programs/kube-proxy" --kubeconfig="$folder/proxy.kubeconfig" --hostname-override="$node" \
  --cluster-cidr=$networks --proxy-mode=$mode --conntrack-max-per-core=0 --conntrack-min=0
wait
