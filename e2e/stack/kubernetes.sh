#!/usr/bin/env bash
# kubernetes.sh [--gate] [NAME...] [OPTION...]: the cases on Kubernetes. The last line on stdout is one JSON object, and the exit
# code is 0 only if its figures keep the limits of e2e/limits.yaml.
#
# NAME selects the cases whose names contain it, and the options are those with which nextest selects tests.
# --gate selects a few quick cases. Those of the tier for load run only if a name ends in `::load`. Clusters
# that are up already are used and stay; others are started, and stopped at the end unless QUORATE_KEEP is set.
# shellcheck source=e2e/kubernetes/lib.sh
source "$(dirname "$0")/../kubernetes/lib.sh"
# shellcheck source=e2e/kubernetes/bare.sh
source "$here/bare.sh"

need_root
PATH=$("$stack/setup.sh" build cluster nextest):$PATH
cd "$root"
target=$(target_dir)
state=$(present_code)
export QUORATE_KUBERNETES_CASES=usual
partial=${1:+--partial}
if [[ ${1:-} == --gate ]]; then
  QUORATE_KUBERNETES_CASES=gate
  shift
fi
[[ "$* " != *"::load "* ]] || QUORATE_KUBERNETES_CASES=load
say "kubernetes: building"
build quorate quorate-verdict -- --test kubernetes
versions=
for minor in 3.5 3.6 3.7; do
  folder=$("$stack/etcd.sh" --tools "$minor")
  versions+=${versions:+,}$minor=$("$folder/etcd" --version | sed -n 's/^etcd Version: *//p')
done
QUORATE_HELM=$("$stack/build.sh" helm)/helm QUORATE_KUBECTL=$(programs_dir)/kubectl
export QUORATE_HELM QUORATE_KUBECTL QUORATE_BIN=${QUORATE_BIN:-$target/debug/quorate} QUORATE_KUBECONFIG=$run/kubeconfig
export QUORATE_ETCD_VERSIONS=$versions QUORATE_PROFILE=${QUORATE_PROFILE:-dev}
tests=("${whole[@]}" --test kubernetes --profile kubernetes --cargo-quiet)
names=$(cargo nextest list "${tests[@]}" --message-format oneline "$@")
missing=$(unmatched "$names" "$@")
[[ -n $names && -z $missing ]] || die "kubernetes: no case matches: ${missing:-$*}"
! grep -q '::patroni_' <<<"$names" || "$stack/patroni.sh" --install
! grep -q '::past::' <<<"$names" || "$stack/setup.sh" network >/dev/null
! grep -q '::gitops::' <<<"$names" || "$stack/build.sh" gitops >/dev/null
! grep -qE '::cilium::|::two_commands_' <<<"$names" || "$stack/build.sh" cilium >/dev/null
! grep -q '_traefik' <<<"$names" || "$stack/third-party.sh" traefik >/dev/null

# The cases measure the gaps of their own requests. With the weight of any other session they would wait for a processor
# behind the pods (e2e/kubernetes/lib.sh), and count that too.
cases_cgroup=quorate-cases

started=
export QUORATE_BARE=$run-bare
remove_bare() { bare_down "$QUORATE_BARE" quorate-bare && rm -rf "$QUORATE_BARE"; }
remove_bare # the remains of a killed run
# shellcheck disable=SC2317 # the trap calls it
finish_all() {
  remove_bare
  [[ -z $started || -n ${QUORATE_KEEP:-} ]] || "$here/down.sh" >&2
  rmdir_cgroups "$cases_cgroup"
}
trap finish_all EXIT
trap 'exit 130' HUP INT TERM

# A bed needs a processor and 4 GiB. With more beds the API servers answer so late that agents lose their Leases.
most=$(awk -v processors="$(getconf _NPROCESSORS_ONLN)" \
  '/^MemTotal/ { beds = int($2 / 4 / 2 ^ 20); print beds < processors ? beds : processors }' /proc/meminfo)
beds=$(grep -cE '::(shared|healthy|fresh)$' <<<"$names" || true)
most=${QUORATE_JOBS:-$most}
beds=$((beds < most ? beds : most))
((beds > 0)) || beds=1

releases=()
! grep -q '::of_the_last_release' <<<"$names" || releases+=(released)
! grep -q '_of_0_3_' <<<"$names" || releases+=(0.3)
clusters() {
  local bed project images=$target/images
  [[ ${#releases[@]} -eq 0 ]] || "$here/images.sh" "${releases[@]}" >/dev/null
  "$here/images.sh" >/dev/null
  if [[ -n ${QUORATE_DIST:-} ]]; then
    rm -rf "$QUORATE_DIST.images" && mkdir "$QUORATE_DIST.images"
    ln -s "$images"/*.tar "$QUORATE_DIST.images"
    images=$QUORATE_DIST.images
    ln -sf "$QUORATE_DIST/quorate-image-$(dpkg --print-architecture).tar" "$images/quorate.tar"
  fi
  QUORATE_BUILD=$(find charts -type f -print0 | sort -z | xargs -0 cat "$images/quorate.tar" | key)
  export QUORATE_BUILD QUORATE_IMAGES=$images
  [[ -e $run/kubeconfig ]] || started=1
  if ((beds > 1)); then
    for project in gateway-api cert-manager; do
      "$stack/third-party.sh" $project >/dev/null
    done
  fi
  for ((bed = 0; bed < beds; bed++)); do
    "$here/bed.sh" $bed "$here/ready.sh" "${releases[@]}"
  done
}
! grep -qE '::(shared|alone|healthy|fresh|load)$' <<<"$names" || clusters

if grep -q '::bare$' <<<"$names"; then
  bare_up "$QUORATE_BARE" quorate-bare
  "${inside[@]}" "$QUORATE_HELM" --kubeconfig "$QUORATE_BARE/bench.kubeconfig" install quorate-crds charts/quorate-crds >/dev/null
  bare_kubectl wait --for=condition=Established crd --all >/dev/null
fi

weigh_cgroup "$cases_cgroup" 34
report=$reports/kubernetes/junit.xml
rm -f "$report"
code=0
(
  echo "$BASHPID" >"$(cpu_cgroup "$cases_cgroup")/cgroup.procs" &&
    run_and_keep "$state" "${tests[@]}" --test-threads "$beds" "$@"
) || code=1
verdict tests kubernetes "$report" ${partial:+"$partial"} || code=1
exit "$code"
