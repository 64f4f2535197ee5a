# shellcheck shell=bash
# bare.sh: sourced after lib.sh. A real API server without nodes, with its etcd in memory, in a separate network.

# bare_down FOLDER NETNS: stops both.
bare_down() {
  # The API server first: it does not exit without its etcd.
  finish TERM 10 "$1/pids/apiserver"
  finish TERM 10 "$1/pids/etcd"
  ip netns delete "$2" 2>/dev/null || true
}

# bare_up FOLDER NETNS FLAGS...: starts both. FOLDER/agent.kubeconfig and FOLDER/bench.kubeconfig are for two users
# with all permissions. FLAGS are for the API server. Sets the array `inside`, which starts a command in that network.
bare_up() {
  local dir=$1 netns=$2 user etcd
  # For the functions below, which are called later.
  bare=$1
  shift 2
  programs=$(programs_dir)
  etcd=$("$stack/etcd.sh" 3.6)
  mkdir -p "$dir/pids" "$dir/logs"
  ip netns add "$netns"
  ip -n "$netns" link set lo up
  # Every address of the cluster, of its Services and of other sites is local to this network.
  ip -n "$netns" route add local 10.96.0.0/12 dev lo
  inside=(nsenter "--net=/run/netns/$netns")
  openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256 -out "$dir/accounts.key" 2>/dev/null
  openssl pkey -in "$dir/accounts.key" -pubout -out "$dir/accounts.pub"
  printf '%s,%s,%s,system:masters\n' agent quorate-agent 1 bench quorate-bench 2 >"$dir/tokens.csv"
  for user in agent bench; do
    cat >"$dir/$user.kubeconfig" <<E
apiVersion: v1
kind: Config
clusters: [{name: bench, cluster: {server: "https://10.97.1.1:$port", certificate-authority: $dir/apiserver/apiserver.crt}}]
users: [{name: $user, user: {token: $user}}]
contexts: [{name: bench, context: {cluster: bench, user: $user}}]
current-context: bench
E
  done
  launch "$dir" etcd "${inside[@]}" "$etcd/etcd" --name bench --data-dir "$dir/etcd" --listen-client-urls http://127.0.0.1:12379 \
    --advertise-client-urls http://127.0.0.1:12379 --listen-peer-urls http://127.0.0.1:12380 \
    --initial-advertise-peer-urls http://127.0.0.1:12380 --initial-cluster bench=http://127.0.0.1:12380 --unsafe-no-fsync \
    --log-level warn
  launch "$dir" apiserver "${inside[@]}" "$programs/kube-apiserver" --etcd-servers=http://127.0.0.1:12379 \
    --service-cluster-ip-range=10.96.0.0/16 --advertise-address=10.97.1.1 --secure-port="$port" --cert-dir="$dir/apiserver" \
    --service-account-key-file="$dir/accounts.pub" --service-account-signing-key-file="$dir/accounts.key" \
    --service-account-issuer=https://kubernetes.default.svc --token-auth-file="$dir/tokens.csv" \
    --disable-admission-plugins=ServiceAccount --profiling=false "$@"
  within 120 "the API server (see $dir/logs/apiserver.log)" bare_ready
}

bare_kubectl() { "${inside[@]}" "$programs/kubectl" --kubeconfig "$bare/bench.kubeconfig" --request-timeout=10s "$@"; }

bare_ready() {
  running "$bare/pids/apiserver" || die "the API server has ended, see $bare/logs/apiserver.log"
  bare_kubectl get --raw=/readyz >/dev/null 2>&1
}
