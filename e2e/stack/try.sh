#!/usr/bin/env bash
# try.sh: three Kubernetes clusters on this machine, with quorate and the etcd of the README. It prints the line that
# lets a shell use them. `make kubernetes-down` removes everything.
# shellcheck source=e2e/kubernetes/lib.sh
source "$(dirname "$0")/../kubernetes/lib.sh"

need_root
# A debug build is ready sooner.
[[ -e $run/kubeconfig ]] || QUORATE_PROFILE=dev CLUSTERS="east west north" "$here/up.sh" >/dev/null
build quorate
folder=$(target_dir)/try
mkdir -p "$folder"
ln -sf "$(programs_dir)/kubectl" "$("$stack/build.sh" helm)/helm" "$folder"
ln -sf "$(target_dir)/debug/quorate" "$folder/kubectl-quorate"
cp "$run/kubeconfig" "$folder/kubeconfig"
cd "$root"
sed -n '/^apiVersion: quorate/,/^  clusters:/p' README.md >"$folder/main.yaml"
export KUBECONFIG=$folder/kubeconfig PATH=$folder:$PATH

contexts=(--context east --context west --context north)
{
  kubectl quorate mesh install "${contexts[@]}" --image quorate.test/quorate
  kubectl quorate apply -f "$folder/main.yaml" --create-namespace --yes "${contexts[@]}"
  kubectl quorate status --context east
} >&2
say "The clusters east, west and north run the etcd of main.yaml until \`make kubernetes-down\`. To use them, type:"
# shellcheck disable=SC2016 # for the shell of the reader
printf 'cd %q && export KUBECONFIG=$PWD/kubeconfig PATH=$PWD:$PATH\n' "$folder"
