#!/bin/sh
# request.sh SITE FOLDER: creates the keys of the three roots of a site in a new folder, and a signing request for each.
set -eu
[ $# -eq 2 ] || { echo "usage: request.sh SITE FOLDER" >&2; exit 2; }
umask 077
mkdir "$2"
for root in agent peer client; do
  openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256 -out "$2/$root-ca.key"
  openssl req -new -key "$2/$root-ca.key" -subj "/CN=quorate $root root of $1" -out "$2/$root-ca.csr"
done
