#!/usr/bin/env bash
# third-party.sh NAME: fetches what cases on Kubernetes need of another project, once, and prints its path.
# traefik is the program, from conda-forge; gateway-api and cert-manager are the folders with their definitions.
# shellcheck source=e2e/stack/lib.sh
source "$(dirname "$0")/lib.sh"

traefik=3.7.1

fetch_traefik() { # FOLDER
  have micromamba || die "Traefik comes from conda-forge: install micromamba"
  micromamba create --quiet --yes --prefix "$1/env" --override-channels --channel conda-forge "traefik=$traefik" >&2
}

module() { # MODULE@VERSION FOLDER
  local top
  top=$(cd / && go mod download -json "$1" | jq --exit-status --raw-output .Dir) || die "cannot download $1"
  printf '%s/%s\n' "$top" "$2"
}

case ${1:-} in
  traefik)
    keep "traefik-$traefik" fetch_traefik
    printf '%s\n' "$(cache_dir)/traefik-$traefik/env/bin/traefik"
    ;;
  gateway-api) module sigs.k8s.io/gateway-api@v1.5.1 config/crd/standard ;;
  cert-manager) module github.com/cert-manager/cert-manager@v1.21.3 deploy/crds ;;
  *) die "usage: third-party.sh traefik|gateway-api|cert-manager" ;;
esac
