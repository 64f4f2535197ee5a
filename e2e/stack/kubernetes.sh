#!/usr/bin/env bash
# kubernetes.sh ARGS...: the cases in three real Kubernetes clusters, which it starts and stops; the last line on stdout
# is one JSON object. ARGS go to the runner, to run a part: kubernetes.sh birth. QUORATE_KEEP=1 leaves the clusters,
# QUORATE_SHORT=1 runs the few cases that CI has time for.
# shellcheck source=e2e/stack/lib.sh
source "$(dirname "$0")/lib.sh"

[[ $(id -u) -eq 0 ]] || die "kubernetes: network namespaces need root"
"$stack/setup.sh" build cluster >/dev/null
cd "$root"
say "kubernetes: building"
build quorate quorate-verdict -- --test kubernetes
program=$(cargo build -q "${whole[@]}" --test kubernetes --message-format=json |
  sed -n 's/.*"executable":"\([^"]*\/kubernetes-[0-9a-f]*\)".*/\1/p' | tail -n 1)
[[ -x $program ]] || die "kubernetes: the test program was not built"
QUORATE_PROFILE=${QUORATE_PROFILE:-dev}
export QUORATE_PROFILE
versions=
for minor in 3.5 3.6 3.7; do
  folder=$("$stack/etcd.sh" --tools "$minor")
  versions+=${versions:+,}$minor=$("$folder/etcd" --version | sed -n 's/^etcd Version: *//p')
done
helm=$("$stack/build.sh" helm)
kubernetes=$("$stack/build.sh" kubernetes)
if [[ -n ${QUORATE_DIST:-} ]]; then
  export QUORATE_IMAGES=$QUORATE_DIST.images
  "$root/e2e/kubernetes/images.sh" >/dev/null
  rm -rf "$QUORATE_IMAGES" && mkdir "$QUORATE_IMAGES"
  ln -s "$(target_dir)"/images/*.tar "$QUORATE_IMAGES"
  rm "$QUORATE_IMAGES/quorate.tar"
  ln -s "$QUORATE_DIST/quorate-image-$(dpkg --print-architecture).tar" "$QUORATE_IMAGES/quorate.tar"
fi
QUORATE_KUBECONFIG=$(CLUSTERS="east west:2 north:3" "$root/e2e/kubernetes/up.sh")
[[ -n ${QUORATE_KEEP:-} ]] || trap '"$root/e2e/kubernetes/down.sh" >&2' EXIT
export QUORATE_BIN=$(target_dir)/debug/quorate
export QUORATE_KUBECONFIG QUORATE_HELM=$helm/helm QUORATE_KUBECTL=$kubernetes/kubectl QUORATE_ETCD_VERSIONS=$versions
# The program measures the gaps of its own requests. With the weight of any other session it would wait for a processor
# behind the pods (lib.sh), and count that too.
weigh() { [[ ! -w /proc/self/autogroup ]] || echo "$1" >/proc/self/autogroup || true; }
weigh -20
code=0
# The clusters are shared: one case after the other.
"$program" --test-threads 1 "$@" || code=$?
weigh 0
exit "$code"
