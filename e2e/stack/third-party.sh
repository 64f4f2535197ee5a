#!/usr/bin/env bash
# third-party.sh NAME: fetches what tests and checks need of another project, once, and prints its path.
# traefik and actionlint are the programs, from conda-forge; gateway-api and cert-manager are the folders with their definitions.
# shellcheck source=e2e/stack/lib.sh
source "$(dirname "$0")/lib.sh"

fetch() { # NAME=VERSION FOLDER
  have micromamba || die "${1%=*} comes from conda-forge: install micromamba"
  micromamba create --quiet --yes --prefix "$2/env" --override-channels --channel conda-forge "$1" >&2
}

program() { # NAME VERSION
  keep "$1-$2" fetch "$1=$2"
  printf '%s\n' "$(cache_dir)/$1-$2/env/bin/$1"
}

module() { # MODULE@VERSION FOLDER
  local top
  top=$(cd / && go mod download -json "$1" | jq --exit-status --raw-output .Dir) || die "cannot download $1"
  printf '%s/%s\n' "$top" "$2"
}

case ${1:-} in
  traefik) program traefik 3.7.1 ;;
  actionlint) command -v actionlint || program actionlint 1.7.12 ;;
  gateway-api) module sigs.k8s.io/gateway-api@v1.5.1 config/crd/standard ;;
  cert-manager) module github.com/cert-manager/cert-manager@v1.21.3 deploy/crds ;;
  *) die "usage: third-party.sh traefik|actionlint|gateway-api|cert-manager" ;;
esac
