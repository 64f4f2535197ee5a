#!/usr/bin/env bash
# bench-backup.sh ARGS...: compares restore, compaction and full snapshots with those of etcd-backup-restore;
# QUORATE_EBR may name another etcdbrctl than the one that is built here. Everything except quorate's spool files is in
# memory, about 12 GiB. The last line on stdout is one JSON object, and exit code 0 means that the limits hold.
# ARGS: -mib 1024 -revisions 200000 -runs 5.
# shellcheck source=e2e/stack/lib.sh
source "$(dirname "$0")/lib.sh"

"$stack/setup.sh" build network >/dev/null
cd "$root"
say "bench-backup: building"
quorate=${QUORATE_BIN:-$("$stack/static.sh")}
program=$("$stack/build.sh" bench-backup)/bench-backup
peer=${QUORATE_EBR:-$("$stack/build.sh" etcdbrctl)/etcdbrctl}
folder=$(mktemp -d /dev/shm/quorate-backup.XXXXXX)
trap 'rm -rf "$folder"' EXIT
judged bench-backup "$program" -folder "$folder" -quorate "$quorate" -etcdbrctl "$peer" "$@"
