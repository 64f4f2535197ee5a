#!/usr/bin/env bash
# demo.sh ARGS...: builds quorate and the demo, and runs `quorate demo ARGS...` with a real etcd, of the minor that --etcd names.
# QUORATE_BIN names an existing quorate, with quorate-demo beside it.
# Only the demo's own output is on stdout, so that a program can read `make demo ARGS="--once -o json"`.
# shellcheck source=e2e/stack/lib.sh
source "$(dirname "$0")/lib.sh"

minor=3.6
before=
for argument in "$@"; do
  [[ $before != --etcd ]] || minor=$argument
  [[ $argument != --etcd=* ]] || minor=${argument#--etcd=}
  before=$argument
done

"$stack/setup.sh" build >&2
etcd=$("$stack/etcd.sh" "$minor")
cd "$root"
if [[ -z ${QUORATE_BIN:-} ]]; then
  say "demo: building quorate"
  build quorate quorate-demo
  QUORATE_BIN=$(target_dir)/debug/quorate
fi
# Flushes the output of the build to the disk first: it would cause fsyncs of a second and more in the demo.
sync
QUORATE_ETCD_DIR=$etcd exec "$QUORATE_BIN" demo "$@"
