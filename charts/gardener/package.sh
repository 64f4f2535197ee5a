#!/usr/bin/env bash
# package.sh: prints extension.yaml with both charts as one archive, since gardenlet installs a single chart. Needs helm.
set -euo pipefail

charts=$(dirname "$0")/..
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cp -r "$charts/quorate" "$work"
for file in "$charts"/quorate-crds/templates/*.yaml; do
  cp "$file" "$work/quorate/templates/crd-$(basename "$file")"
done
helm package "$work/quorate" --destination "$work" >&2
cat "$charts/gardener/extension.yaml"
printf '  rawChart: %s\n' "$(base64 -w0 "$work"/quorate-*.tgz)"
