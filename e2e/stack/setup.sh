#!/usr/bin/env bash
# setup.sh [build] [network] [nextest] [deny] [cluster] [postgres] [haproxy] [mutants] [registry] [rsync] [shellcheck]: ensures that this machine has what building, testing
# or linting needs (default: all of it but cluster and postgres, which are for the cases on Kubernetes, haproxy, mutants, registry, rsync and shellcheck), and prints the folder of
# each cargo tool, for PATH. Existing programs are left alone; to check them takes a moment. System packages come from
# apt where there is apt; the cargo tools are built into the cache, not into ~/.cargo.
# shellcheck source=e2e/stack/lib.sh
source "$(dirname "$0")/lib.sh"

# The same list as in docs/internals/README.md: a compiler for aws-lc and zstd, protoc for our protocols and etcd's.
# libprotobuf-dev holds google/protobuf/*.proto, which etcd's protocols import.
packages=(gcc libc6-dev protobuf-compiler libprotobuf-dev)
# Tests create networks with faults, clocks that jump, and programs that are killed at each step.
network_packages=(iproute2 iptables util-linux faketime strace curl openssl python3 zstd age)
# The nodes of e2e/kubernetes: a container runtime, and what kubelet and kube-proxy call.
cluster_packages=(containerd runc containernetworking-plugins iproute2 iptables nftables conntrack socat ethtool kmod util-linux openssl)
# What the commands of the manual call there; `script` of bsdutils gives them a terminal.
cluster_packages+=(curl jq bsdutils)

nextest_version=0.9.151
nextest_oldest=0.9.143
deny_version=0.22.3
mutants_version=27.1.0

compiles_c() { cc -xc -o /dev/null - <<<'#include <stdlib.h>
int main(void) { return 0; }' 2>/dev/null; }

compiles_proto() {
  local work ok=false
  work=$(mktemp -d)
  printf 'syntax = "proto3";\nimport "google/protobuf/descriptor.proto";\nmessage M {}\n' >"$work/m.proto"
  ! "${PROTOC:-protoc}" -I "$work" -o "$work/m.bin" "$work/m.proto" 2>/dev/null || ok=true
  rm -rf "$work"
  $ok
}

missing_for_build() { # what is missing, one a line
  compiles_c || echo "a C compiler with the C library's headers (cc)"
  compiles_proto || echo "the protobuf compiler with google/protobuf/*.proto (protoc)"
}

missing_for_network() {
  local program
  for program in ip iptables nsenter unshare faketime strace curl openssl python3 zstd age; do
    have "$program" || echo "$program"
  done
}

missing_for_cluster() {
  local program
  for program in containerd ctr runc ip iptables nft conntrack socat ethtool modprobe nsenter unshare flock openssl curl jq script; do
    have "$program" || echo "$program"
  done
  for program in ptp host-local portmap loopback; do
    [[ -x /usr/lib/cni/$program ]] || echo "/usr/lib/cni/$program"
  done
}

missing_for_postgres() { compgen -G '/usr/lib/postgresql/*/bin/initdb' >/dev/null || echo "PostgreSQL (initdb)"; }

missing_for_haproxy() { have haproxy || echo haproxy; }

missing_for_registry() {
  local program
  for program in docker-registry skopeo sudo; do
    have "$program" || echo "$program"
  done
}

missing_for_rsync() { have rsync || echo rsync; }

missing_for_shellcheck() { have shellcheck || echo shellcheck; }

install() { # WHAT_IS_MISSING PACKAGES...: WHAT_IS_MISSING is a function that names it
  local missing apt
  missing=$("$1")
  [[ -n $missing ]] || return 0
  if ! have apt-get; then
    die "missing: ${missing//$'\n'/; }. Install it with this machine's package manager (on Debian: ${*:2})"
  fi
  apt="apt-get install --yes --no-install-recommends ${*:2}"
  if [[ $(id -u) -ne 0 ]]; then
    die "missing: ${missing//$'\n'/; }. Run: sudo apt-get update && sudo $apt"
  fi
  say "setup: installing ${*:2}"
  export DEBIAN_FRONTEND=noninteractive
  # shellcheck disable=SC2086 # words on purpose
  { apt-get update && $apt; } </dev/null >&2 || die "apt-get could not install ${*:2}"
  missing=$("$1")
  [[ -z $missing ]] || die "still missing after apt-get: ${missing//$'\n'/; }"
}

build_needs() {
  have cargo || die "Rust is missing: install rustup (rust-toolchain.toml then picks the version)"
  install missing_for_build "${packages[@]}"
}

service_runs() { have systemctl && systemctl --quiet is-active "$1" 2>/dev/null; }

# Only the programs are needed. Debian starts the service of a package that it installs, so a service that was not
# running before is stopped again; one that was running stays.
install_without_service() { # SERVICE WHAT_IS_MISSING PACKAGES...
  local ran=false
  ! service_runs "$1" || ran=true
  install "${@:2}"
  if ! $ran && service_runs "$1"; then
    systemctl --quiet disable --now "$1" >&2 || say "setup: the service $1 was started and could not be stopped"
  fi
}

install_tool() { # NAME VERSION FLAGS... FOLDER
  local name=$1 version=$2 out=${*: -1} flags=("${@:3:$#-3}") start=$SECONDS
  say "$name $version: building, some minutes the first time"
  # Quick to build matters more here than quick to run: both tools spend their time waiting for others.
  (cd "$root" && CARGO_TARGET_DIR=$out/target CARGO_PROFILE_RELEASE_OPT_LEVEL=1 CARGO_PROFILE_RELEASE_LTO=off \
    CARGO_PROFILE_RELEASE_CODEGEN_UNITS=16 CARGO_PROFILE_RELEASE_DEBUG=false \
    cargo install --quiet --locked --no-track --root "$out" --version "$version" "${flags[@]}" "$name" </dev/null >&2) ||
    die "cargo install $name $version failed"
  rm -rf "$out/target"
  say "$name $version: built in $(minutes $((SECONDS - start)))"
}

tool() { # NAME VERSION FLAGS...: builds it into the cache and prints its folder
  local folder
  folder=$1-$2-$( (rustc --version --verbose && echo "$@") | key)
  keep "$folder" install_tool "$@"
  printf '%s/%s/bin\n' "$(cache_dir)" "$folder"
}

version_on_path() { # NAME -> 0.9.151, or nothing
  ! have "$1" || "$1" --version 2>/dev/null | sed -n '1s/^[^0-9]*\([0-9.]*\).*/\1/p'
}

nextest() {
  local version
  version=$(version_on_path cargo-nextest)
  if [[ -n $version ]] && at_least "$version" "$nextest_oldest"; then
    dirname "$(command -v cargo-nextest)"
  else
    tool cargo-nextest "$nextest_version" --no-default-features --features default-no-update
  fi
}

deny() {
  if [[ $(version_on_path cargo-deny) == "${deny_version%.*}".* ]]; then
    dirname "$(command -v cargo-deny)"
  else
    tool cargo-deny "$deny_version"
  fi
}

mutants() {
  if have cargo-mutants; then dirname "$(command -v cargo-mutants)"; else tool cargo-mutants "$mutants_version"; fi
}

[[ $# -gt 0 ]] || set -- build network nextest deny
for part in "$@"; do
  case $part in
    build) build_needs ;;
    network) install missing_for_network "${network_packages[@]}" ;;
    cluster) install_without_service containerd missing_for_cluster "${cluster_packages[@]}" ;;
    haproxy) install_without_service haproxy missing_for_haproxy haproxy ;;
    postgres) install missing_for_postgres postgresql ;;
    registry) install_without_service docker-registry missing_for_registry docker-registry skopeo sudo ;;
    rsync) install missing_for_rsync rsync ;;
    shellcheck) install missing_for_shellcheck shellcheck ;;
    nextest) nextest ;;
    deny) deny ;;
    mutants) mutants ;;
    *) die "usage: setup.sh [build] [network] [nextest] [deny] [cluster] [postgres] [haproxy] [mutants] [registry] [rsync] [shellcheck]" ;;
  esac
done
