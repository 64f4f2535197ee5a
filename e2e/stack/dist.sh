#!/usr/bin/env bash
# dist.sh [FOLDER]: writes everything for an installation into one folder (default: target/dist): static programs, a
# Debian package, image archives, both charts, checksums, and CONTENTS.md, which describes each file. It builds for this
# machine, and for the other one of x86-64 and arm64 if target and compiler exist. The last line is one JSON object.
# shellcheck source=e2e/stack/lib.sh
source "$(dirname "$0")/lib.sh"

out=${1:-$(target_dir)/dist}
have dpkg-deb || die "dist: dpkg-deb is missing (on Debian: dpkg)"
"$stack/setup.sh" build >&2
helm=$("$stack/build.sh" helm)/helm
cd "$root"
version=$(sed -n '/^\[workspace.package\]/,/^$/s/^version = "\(.*\)"/\1/p' Cargo.toml)
commit=$(git rev-parse HEAD 2>/dev/null || echo unknown)
git diff --quiet HEAD 2>/dev/null || commit+=", with changes"
# Times in packages are that of the last commit.
SOURCE_DATE_EPOCH=$(git log -1 --format=%ct 2>/dev/null || echo 0)
export SOURCE_DATE_EPOCH
# Without it: another value compiles all C libraries again, and everything that uses them.
static() { env -u SOURCE_DATE_EPOCH "$stack/static.sh" "$@"; }
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
umask 022
mkdir -p "$work/dist"

contents=()
add() { contents+=("| \`$1\` | $2 |"); } # FILE WHAT

architectures() {
  local other
  uname -m
  for other in x86_64 aarch64; do
    [[ $other == "$(uname -m)" ]] && continue
    if rustup target list --installed 2>/dev/null | grep -qx "$other-unknown-linux-gnu" && have "$other-linux-gnu-gcc"; then
      echo "$other"
    else
      say "dist: nothing for $other: it takes \`rustup target add $other-unknown-linux-gnu\` and $other-linux-gnu-gcc"
    fi
  done
}

debian() { # PROGRAM NAME_OF_THE_ARCHITECTURE DEMO
  local tree=$work/debian-$2 file=quorate_${version}_$2.deb
  install -D -m 755 "$1" "$tree/usr/bin/quorate"
  install -m 755 "$3" "$tree/usr/bin/quorate-demo"
  ln -s quorate "$tree/usr/bin/kubectl-quorate"
  install -D -m 644 packaging/quorate-agent.service "$tree/lib/systemd/system/quorate-agent.service"
  install -D -m 644 LICENSE "$tree/usr/share/doc/quorate/copyright"
  install -d -m 755 "$tree/etc/quorate/federations"
  install -D -m 755 packaging/postinst packaging/prerm -t "$tree/DEBIAN"
  cat >"$tree/DEBIAN/control" <<E
Package: quorate
Version: $version
Architecture: $2
Maintainer: quorate <https://github.com/quorate/quorate>
Section: admin
Priority: optional
Installed-Size: $(du -sk "$tree" | cut -f 1)
Homepage: https://github.com/quorate/quorate
Description: one etcd across machines, Kubernetes clusters and zones
 An agent for each machine or cluster. Together they add and remove members of
 an etcd without ever risking its quorum, and keep verified backups of it.
E
  find "$tree" -exec touch --no-dereference --date "@$SOURCE_DATE_EPOCH" {} +
  dpkg-deb --root-owner-group -Zxz --build "$tree" "$work/dist/$file" >&2
  add "$file" "Debian package for $2: the program, also as \`kubectl quorate\`, the demo, and the unit \`quorate-agent\`"
}

names=()
while read -r architecture; do
  program=$(static "$architecture")
  case $architecture in x86_64) name=amd64 ;; aarch64) name=arm64 ;; esac
  names+=("$name")
  install -m 755 "$program" "$work/dist/quorate-linux-$name"
  add "quorate-linux-$name" "the program for Linux on $name, static: agent, members and command line"
  demo=$(static "$architecture" quorate-demo)
  install -m 755 "$demo" "$work/dist/quorate-demo-linux-$name"
  add "quorate-demo-linux-$name" "what \`quorate demo\` runs; keep it beside the program"
  debian "$program" "$name" "$demo"
  QUORATE_ARCHITECTURE=$architecture e2e/kubernetes/image.sh "ghcr.io/quorate/quorate:$version" "$work/dist/quorate-image-$name.tar" \
    --user 65532:65532 /quorate "$program=/quorate"
  add "quorate-image-$name.tar" "OCI archive of the image \`ghcr.io/quorate/quorate:$version\`, for \`ctr images import\` or \`skopeo copy\`"
done < <(architectures)

for chart in quorate-crds quorate; do
  "$helm" package "charts/$chart" --destination "$work/dist" >&2
  chart=$(cd "$work/dist" && echo "$chart"-[0-9]*.tgz)
  add "$chart" "chart for \`helm upgrade --install\`; its README is inside"
done
PATH=$(dirname "$helm"):$PATH charts/gardener/package.sh >"$work/dist/gardener-extension.yaml"
add gardener-extension.yaml "the registration of quorate as an extension of Gardener, with both charts"

{
  printf '# quorate %s\n\nMade from commit %s.\n\n| file | |\n| --- | --- |\n' "$version" "$commit"
  printf '%s\n' "${contents[@]}"
  # shellcheck disable=SC2016 # Markdown
  printf '| `SHA256SUMS` | checksums: `sha256sum --check SHA256SUMS` |\n'
} >"$work/dist/CONTENTS.md"
(cd "$work/dist" && sha256sum -- * >"$work/sums" && mv "$work/sums" SHA256SUMS)
rm -rf "$out"
mkdir -p "$(dirname "$out")"
mv "$work/dist" "$out"
files=$(find "$out" -type f | wc -l) list=${names[*]}
printf '{"folder":"%s","version":"%s","architectures":["%s"],"files":%d}\n' "$out" "$version" "${list// /\",\"}" "$files"
