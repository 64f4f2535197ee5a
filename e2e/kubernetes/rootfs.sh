#!/bin/sh
# rootfs.sh FOLDER: the files that static programs expect in an image: passwd, group, nsswitch.conf, /tmp and the roots
# of public certificates. The Dockerfile and image.sh both call it, so that users run what the tests run.
set -eu
folder=$1
roots=/etc/ssl/certs/ca-certificates.crt
[ -f "$roots" ] || {
  echo "error: $roots is missing: install ca-certificates" >&2
  exit 1
}
umask 022
mkdir -p "$folder/etc/ssl/certs" "$folder/tmp"
chmod 1777 "$folder/tmp"
printf 'root:x:0:0::/:/sbin/nologin\nnonroot:x:65532:65532::/:/sbin/nologin\n' >"$folder/etc/passwd"
printf 'root:x:0:\nnonroot:x:65532:\n' >"$folder/etc/group"
# Without it a static program asks DNS first and never sees what Kubernetes writes into /etc/hosts.
printf 'hosts: files dns\n' >"$folder/etc/nsswitch.conf"
# Without them no client for HTTPS can be created, not even one that then uses HTTP.
cp "$roots" "$folder$roots"
chmod 644 "$folder$roots"
