#!/usr/bin/env bash
# build.sh [--print-dir] NAME...: builds the named programs into the cache, once, from the pinned Go modules beside this
# script, and prints the folder of each. With --print-dir it prints and builds nothing. Names are 3.5, 3.6 and 3.7
# (etcd, etcdctl and etcdutl of that minor), 3.6.17 and 3.7.4 (etcd, for upgrades), kubernetes, coredns, helm, promtool,
# gofakes3 (an S3 server), bbolt, etcdbrctl, bench-backup, linear, gitops, cilium and gardener (current and previous).
# A folder's name contains a hash of the input: a new pin or Go gets its own.
# shellcheck source=e2e/stack/lib.sh
source "$(dirname "$0")/lib.sh"

module_of() { # NAME -> the folder with its go.mod
  local folder=$1
  [[ -d $stack/$folder ]] || folder=etcd-$1
  [[ -f $stack/$folder/go.mod ]] || die "no $1 here; there are: $(cd "$stack" && echo */ | tr -d /)"
  printf '%s' "$folder"
}

folder_of() { # MODULE -> the name of its folder in the cache
  have go || die "building $1 needs Go 1.27 or newer on PATH; or, if it is etcd, point QUORATE_ETCD_DIR at a folder with it"
  printf '%s-%s' "$1" "$( (cd "$stack/$1" && cat ./*.mod ./*.sum ./*.go && go version) | key)"
}

version_of() { # MODULE PACKAGE -> v1.36.3
  (cd "$stack/$1" && go list -mod=readonly -m -f '{{.Version}}' "$2")
}

build() { # MODULE FOLDER
  local module=$1 out=$2 number=0 program package more flags='-s -w' start=$SECONDS programs=()
  case $module in
    etcd-*.*.*) programs=("etcd go.etcd.io/etcd/server/v3") ;;
    etcd-*)
      for program in etcd:server etcdctl:etcdctl etcdutl:etcdutl; do
        programs+=("${program%:*} go.etcd.io/etcd/${program#*:}/v3")
      done
      ;;
    kubernetes)
      local version info=k8s.io/component-base/version
      version=$(version_of "$module" k8s.io/kubernetes)
      # Without these the API server reports v0.0.0, which clients and charts treat as an old version.
      flags+=" -X $info.gitVersion=$version -X $info.gitTreeState=clean -X $info.gitCommit=module"
      flags+=" -X $info.gitMajor=1 -X $info.gitMinor=$(cut -d. -f2 <<<"$version") -X $info.buildDate=2026-01-01T00:00:00Z"
      for program in kube-apiserver kube-controller-manager kube-scheduler kubelet kube-proxy kubectl; do
        programs+=("$program k8s.io/kubernetes/cmd/$program")
      done
      ;;
    coredns) programs=("coredns github.com/coredns/coredns") ;;
    helm) programs=("helm helm.sh/helm/v3/cmd/helm") ;;
    gofakes3) programs=("gofakes3 github.com/johannesboyne/gofakes3/cmd/gofakes3") ;;
    gardener) programs=("current ." "previous . -modfile=previous.mod -tags=previous") ;;
    gitops) programs=("gitops .") ;;
    cilium) programs=("load-balancer github.com/cilium/cilium/pkg/loadbalancer/repl") ;;
    linear) programs=("linear .") ;;
    bench-backup) programs=("bench-backup .") ;;
    etcdbrctl) programs=("etcdbrctl github.com/gardener/etcd-backup-restore") ;;
    bbolt) programs=("bbolt go.etcd.io/bbolt/cmd/bbolt") ;;
    promtool) programs=("promtool github.com/prometheus/prometheus/cmd/promtool") ;;
    *) die "nobody knows which programs of $module are wanted" ;;
  esac
  for program in "${programs[@]}"; do
    number=$((number + 1))
    read -r program package more <<<"$program"
    say "$module: building $program ($number/${#programs[@]}), minutes the first time"
    # shellcheck disable=SC2086 # several flags, or none
    (cd "$stack/$module" && CGO_ENABLED=0 go build -mod=readonly -trimpath -buildvcs=false -ldflags "$flags" $more \
      -o "$out/$program" "$package") || die "$module: building $program failed"
  done
  say "$module: built in $(minutes $((SECONDS - start)))"
}

print_only=false
if [[ ${1:-} == --print-dir ]]; then
  print_only=true
  shift
fi
[[ $# -gt 0 ]] || die "usage: build.sh [--print-dir] NAME..."
for name in "$@"; do
  module=$(module_of "$name")
  folder=$(folder_of "$module")
  $print_only || keep "$folder" build "$module"
  printf '%s/%s\n' "$(cache_dir)" "$folder"
done
