#!/usr/bin/env bash
# up.sh: starts real Kubernetes clusters on this machine and prints a kubeconfig with a context for each. CLUSTERS names
# them (default: "east west north"), NODES is the number of nodes of each (1 to 3, default 1); `north:3` sets it for
# one. QUORATE_IMAGES names a folder of image archives (default: target/images, which images.sh fills first).
# shellcheck source=e2e/kubernetes/lib.sh
source "$(dirname "$0")/lib.sh"

need_root
read -ra clusters <<<"${CLUSTERS:-east west north}"
start=$SECONDS
# Once here, and not in each cluster at the same time.
"$stack/setup.sh" cluster >&2
programs_dir >/dev/null
"$stack/etcd.sh" 3.6 >/dev/null
if [[ -z ${QUORATE_IMAGES:-} ]]; then
  QUORATE_IMAGES=$(target_dir)/images
  "$here/images.sh" --out "$QUORATE_IMAGES" >/dev/null
fi
export QUORATE_IMAGES

pids=() failed=() number=0
for cluster in "${clusters[@]}"; do
  number=$((number + 1)) nodes=${NODES:-1}
  [[ $cluster != *:* ]] || nodes=${cluster#*:}
  "$here/cluster.sh" up "${cluster%:*}" $number "$nodes" >/dev/null &
  pids+=($!)
done
for ((number = 0; number < ${#pids[@]}; number++)); do
  wait "${pids[number]}" || failed+=("${clusters[number]}")
done
[[ ${#failed[@]} -eq 0 ]] || die "not up: ${failed[*]}. make kubernetes-down removes everything"
say "kubernetes: ${clusters[*]} up in $((SECONDS - start)) s; kubectl --kubeconfig $run/kubeconfig --context ${clusters[0]%:*} get pods -A"
printf '%s\n' "$run/kubeconfig"
