#!/usr/bin/env bash
# run.sh ARGS...: measures the gateway of the chart beside a direct connection and HAProxy (main.rs). Both proxies have a
# thousand routes, in a separate network with a real API server. Needs root and a few minutes. The last line on stdout is
# one JSON object; the exit code is 0 only if all limits are met. QUORATE_BIN names another program than a release build.
# shellcheck source=e2e/kubernetes/lib.sh
source "$(dirname "$0")/../../kubernetes/lib.sh"
# shellcheck source=e2e/kubernetes/bare.sh
source "$here/bare.sh"
need_root
"$stack/setup.sh" build network haproxy >&2
cd "$root"
say "bench-gateway: building"
build quorate-bench-gateway
quorate=${QUORATE_BIN:-$("$stack/static.sh")}

dir=$(mktemp -d) netns=quorate-bench-$$
finish_all() {
  finish TERM 10 "$dir"/pids/{gateway,haproxy}
  bare_down "$dir" $netns
  rm -rf "$dir"
}
trap finish_all EXIT
trap 'exit 130' INT TERM
ulimit -n "$(ulimit -Hn)"
bare_up "$dir" $netns
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=root -keyout "$dir/ca.key" -out "$dir/ca.crt" 2>/dev/null
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=member -keyout "$dir/tls.key" -out "$dir/tls.crt" \
  -CA "$dir/ca.crt" -CAkey "$dir/ca.key" -addext basicConstraints=CA:false -addext 'subjectAltName=DNS:*.default.svc' 2>/dev/null

cat >"$dir/haproxy.cfg" <<E
global
  maxconn 4000
defaults
  mode tcp
  timeout connect 5s
  timeout client 1h
  timeout server 1h
frontend gateway
  bind :8444
  tcp-request inspect-delay 5s
  tcp-request content accept if { req.ssl_hello_type 1 }
  use_backend %[req.ssl_sni,lower]
E
# m0 is the leader, and is reached at its client port. The others are reached at their peer port.
for ((route = 0; route < 1000; route++)); do
  address=10.96.$((route / 250 + 1)).$((route % 250 + 1)) backend=$((route == 0 ? 2379 : 2380))
  echo "$address m$route.default.svc" >>"$dir/hosts"
  printf 'backend m%s.default.svc\n  server member %s:%s\n' $route $address $backend >>"$dir/haproxy.cfg"
  cat <<E
---
apiVersion: v1
kind: Service
metadata: {name: m$route-gateway, labels: {app.kubernetes.io/managed-by: quorate, quorate.dev/kind: exposure}}
spec: {clusterIP: $address, selector: {member: m$route}, ports: [{port: $backend}]}
E
done | bare_kubectl create --validate=false -f - >/dev/null
launch "$dir" haproxy "${inside[@]}" haproxy -db -f "$dir/haproxy.cfg"
launch "$dir" gateway "${inside[@]}" env KUBECONFIG="$dir/agent.kubeconfig" "$quorate" gateway --agent-name agent.bench --agent 127.0.0.1:1
within 60 "the routes of the gateway" "${inside[@]}" curl --silent --fail --noproxy '*' http://127.0.0.1:8080/readyz

# shellcheck disable=SC2016
judged bench-gateway "${inside[@]}" unshare --mount bash -c 'mount --bind "$0/hosts" /etc/hosts && exec "$@"' "$dir" \
  "$(target_dir)/debug/quorate-bench-gateway" --folder "$dir" --etcd "$("$stack/etcd.sh" 3.6)/etcd" "$@"
