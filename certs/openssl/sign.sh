#!/bin/sh
# sign.sh CERTIFICATE KEY FOLDER: signs the three requests in a folder with your authority, for ten years.
set -eu
[ $# -eq 3 ] || { echo "usage: sign.sh CERTIFICATE KEY FOLDER" >&2; exit 2; }
for root in agent peer client; do
  openssl x509 -req -in "$3/$root-ca.csr" -CA "$1" -CAkey "$2" -set_serial "0x$(openssl rand -hex 16)" -days 3650 \
    -extfile "$(dirname "$0")/root.cnf" -out "$3/$root-ca.crt"
done
