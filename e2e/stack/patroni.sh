#!/usr/bin/env bash
# patroni.sh FOLDER: runs Patroni with FOLDER/patroni.yaml, and with FOLDER/hosts as /etc/hosts. PostgreSQL ends with it.
# patroni.sh --install: only installs it into the cache; Patroni comes from PyPI, PostgreSQL from Debian.
# shellcheck source=e2e/stack/lib.sh
source "$(dirname "$0")/lib.sh"

version=4.1.6

packages() { # FOLDER
  python3 -m pip install --quiet --disable-pip-version-check --target "$1" "patroni[etcd3,psycopg3]==$version" >&2
}

"$stack/setup.sh" postgres
name=patroni-$version-$(python_tag)
keep "$name" packages
[[ $1 != --install ]] || exit 0

programs=(/usr/lib/postgresql/*/bin)
PYTHONPATH=$(cache_dir)/$name PATH=${programs[-1]}:$PATH
export PYTHONPATH PATH
# PostgreSQL refuses to run as root, so root has another number in its user namespace.
# shellcheck disable=SC2016 # the inner shell expands them
exec unshare --pid --fork --kill-child --mount-proc --ipc sh -c '
  mount --bind "$0/hosts" /etc/hosts && mount -t tmpfs memory /dev/shm &&
    unshare --map-user=65534 --map-group=65534 python3 -m patroni "$0/patroni.yaml"' "$1"
