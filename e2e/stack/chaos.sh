#!/usr/bin/env bash
# chaos.sh ARGS...: five sites with a real etcd under faults; see `quorate-chaos --help`. The last line is JSON.
# shellcheck source=e2e/stack/lib.sh
source "$(dirname "$0")/lib.sh"

[[ $(id -u) -eq 0 ]] || die "chaos: network namespaces need root"
"$stack/setup.sh" build network >/dev/null
cd "$root"
say "chaos: building"
build quorate quorate-chaos
target=$(target_dir)
linear=$("$stack/build.sh" linear)
# In a separate mount namespace, so that the disks of the sites vanish with it.
QUORATE_BIN=$target/debug/quorate QUORATE_LINEAR=$linear/linear \
  exec unshare --mount "$target/debug/quorate-chaos" --folder "$target/chaos" "$@"
