#!/usr/bin/env bash
# run.sh ARGS...: measures one agent with a thousand idle federations. Creates a network with a real API server and no
# nodes, in which the members and two more sites are simulated (main.rs). Needs root and a quarter of an hour.
# A short run: run.sh --federations 50 --settle 30 --measure 60. A Gardener seed: run.sh --shoots 250 --at-once 250.
# The last line on stdout is one JSON object; the exit
# code is 0 only if all limits are met. QUORATE_BENCH_PROFILE=debug measures a debug build, for work on the benchmark
# itself; QUORATE_BENCH_KEEP=1 keeps the logs.
# shellcheck source=e2e/kubernetes/lib.sh
source "$(dirname "$0")/../../kubernetes/lib.sh"
# shellcheck source=e2e/kubernetes/bare.sh
source "$here/bare.sh"
need_root
"$stack/setup.sh" build network >&2
cd "$root"
profile=${QUORATE_BENCH_PROFILE:-release}
say "bench-agent: building"
build quorate quorate-bench-agent
target=$(target_dir)
quorate=$target/debug/quorate
[[ $profile == debug ]] || quorate=${QUORATE_BIN:-$("$stack/static.sh")}

# In memory, like the state of an agent's pod. Only one run at a time.
dir=/dev/shm/quorate-bench netns=quorate-bench
exec 9>/dev/shm/.quorate-bench.lock
flock -n 9 || die "bench-agent: another one runs"
finish_all() {
  finish TERM 10 "$dir/pids/bucket"
  bare_down "$dir" $netns
  if [[ -n ${QUORATE_BENCH_KEEP:-} ]]; then say "bench-agent: the logs are in $dir"; else rm -rf "$dir"; fi
}
QUORATE_BENCH_KEEP='' finish_all # removes the remains of a killed run
trap finish_all EXIT
trap 'exit 130' INT TERM
bare_up "$dir" $netns --audit-policy-file="$root/e2e/tools/bench_agent/audit-policy.yaml" --audit-log-path="$dir/logs/audit.log" \
  --audit-log-maxsize=10000
"$target/debug/quorate" crds | bare_kubectl apply --server-side -f - >/dev/null
bare_kubectl wait --for=condition=Established crd --all >/dev/null
say "bench-agent: the API server is up"
[[ $* != *--shoots* ]] ||
  launch "$dir" bucket "${inside[@]}" "$("$stack/build.sh" gofakes3)/gofakes3" -quiet -backend memory -initialbucket backups -host 127.0.0.1:9000

: >"$dir/hosts"
code=0
# shellcheck disable=SC2016
judged bench-agent "${inside[@]}" unshare --mount bash -c 'ulimit -n "$(ulimit -Hn)"; mount --bind "$0/hosts" /etc/hosts && exec "$@"' "$dir" \
  env KUBECONFIG="$dir/bench.kubeconfig" "$target/debug/quorate-bench-agent" --folder "$dir" --audit "$dir/logs/audit.log" \
  --quorate "$quorate" --kubeconfig "$dir/agent.kubeconfig" "$@" || code=$?
exit "$code"
