#!/usr/bin/env bash
# image.sh NAME:TAG OUT.tar [--user UID[:GID]] ENTRYPOINT FILE=/PATH...: writes an OCI image archive with one layer:
# static programs and the files that they expect (passwd, group, nsswitch.conf, /tmp, the roots of public certificates).
# Without a FILE, PATH is a folder that every user may write to.
# It needs no engine, daemon or registry. The same input gives the same bytes, so a digest identifies the content.
# shellcheck source=e2e/stack/lib.sh
source "$(dirname "$0")/../stack/lib.sh"

usage='usage: image.sh NAME:TAG OUT.tar [--user UID[:GID]] ENTRYPOINT FILE=/PATH...'
[[ $# -ge 4 ]] || die "$usage"
# The name has to be a full one, HOST/NAME:TAG: containerd completes a name without a host by its default one, and two
# names of one image confuse its CRI.
name=$1 out=$2
shift 2
[[ $name == *.*/*:* ]] || die "$name: give the full name with host and tag, such as quorate.test/quorate:dev"
user=
if [[ $1 == --user ]]; then
  user=$2
  shift 2
fi
entrypoint=$1
shift
[[ $entrypoint == /* && $# -gt 0 ]] || die "$usage"
case ${QUORATE_ARCHITECTURE:-$(uname -m)} in
  x86_64) architecture=amd64 ;;
  aarch64) architecture=arm64 ;;
  *) die "$(uname -m): no name for this architecture here; add it to e2e/kubernetes/image.sh" ;;
esac

umask 022
work=$(mktemp -d)
trap 'rm -rf "$work" "$out.part"' EXIT

# Order, owners and times do not depend on the machine.
archive() { # FOLDER OUT
  (cd "$1" && tar --create --format=ustar --sort=name --mtime=@0 --owner=0 --group=0 --numeric-owner -- *) >"$2"
}
digest() { sha256sum <"$1" | cut -d ' ' -f 1; }
size() { stat --format %s "$1"; }

layer=$work/layer
"$root/e2e/kubernetes/rootfs.sh" "$layer"
for file in "$@"; do
  from=${file%%=*} to=${file#*=}
  if [[ $file == =/* ]]; then
    install -d -m 1777 "$layer$to"
    continue
  fi
  [[ $file == *=/* && -f $from ]] || die "$file: expected FILE=/PATH, with a FILE that exists"
  # A dynamic program would fail with "no such file or directory" in a container without a loader.
  ! LC_ALL=C grep -qa '/lib[0-9]*/ld-' <(head -c 4096 "$from") ||
    die "$from needs shared libraries, and the image has none: build it static"
  install -D -m 755 "$from" "$layer$to"
done
archive "$layer" "$work/layer.tar"
layer_digest=$(digest "$work/layer.tar")

printf '{"architecture":"%s","os":"linux","config":{%s"Entrypoint":["%s"],"Env":["PATH=/usr/local/bin:/usr/bin:/bin"]},"rootfs":{"type":"layers","diff_ids":["sha256:%s"]},"history":[{"created_by":"e2e/kubernetes/image.sh"}]}' \
  "$architecture" "${user:+\"User\":\"$user\",}" "$entrypoint" "$layer_digest" >"$work/config.json"
printf '{"schemaVersion":2,"mediaType":"application/vnd.oci.image.manifest.v1+json","config":{"mediaType":"application/vnd.oci.image.config.v1+json","digest":"sha256:%s","size":%d},"layers":[{"mediaType":"application/vnd.oci.image.layer.v1.tar","digest":"sha256:%s","size":%d}]}' \
  "$(digest "$work/config.json")" "$(size "$work/config.json")" "$layer_digest" "$(size "$work/layer.tar")" >"$work/manifest.json"

image=$work/image
mkdir -p "$image/blobs/sha256"
printf '{"imageLayoutVersion":"1.0.0"}' >"$image/oci-layout"
printf '{"schemaVersion":2,"mediaType":"application/vnd.oci.image.index.v1+json","manifests":[{"mediaType":"application/vnd.oci.image.manifest.v1+json","digest":"sha256:%s","size":%d,"platform":{"architecture":"%s","os":"linux"},"annotations":{"io.containerd.image.name":"%s","org.opencontainers.image.ref.name":"%s"}}]}' \
  "$(digest "$work/manifest.json")" "$(size "$work/manifest.json")" "$architecture" "$name" "${name##*:}" >"$image/index.json"
for blob in layer.tar config.json manifest.json; do
  mv "$work/$blob" "$image/blobs/sha256/$(digest "$work/$blob")"
done
archive "$image" "$out.part"
mv "$out.part" "$out"
