#!/usr/bin/env bash
# edit-time.sh rule|agent|kubernetes [COMMAND...]: measures the time from an edit to the verdict. It moves every line of
# one source file, as a real edit does, runs COMMAND (default: the usual one after such an edit) and restores the file.
# Run the command once before, so that everything else is built. RUNS sets the number of edits (default 3). The last
# line on stdout is one JSON object with the time of each run and their median.
# shellcheck source=e2e/stack/lib.sh
source "$(dirname "$0")/lib.sh"
cd "$root"

edit=${1:-}
case $edit in
  rule) file=src/core/restart/token.rs usual=(make check) ;;
  agent) file=src/agent/registry.rs usual=(make test ARGS=membership::replace::a_wiped_follower) ;;
  kubernetes) file=src/kubernetes/runtime.rs usual=(make test-all ARGS=kubernetes::losses::a_pod_is_deleted) ;;
  *) die "usage: edit-time.sh rule|agent|kubernetes [COMMAND...]" ;;
esac
shift
[[ $# -gt 0 ]] || set -- "${usual[@]}"

original=$(mktemp)
cp "$file" "$original"
trap 'cat "$original" >"$file"; rm -f "$original"' EXIT
times=()
for ((run = 1; run <= ${RUNS:-3}; run++)); do
  sed -i "1i // Edit $run of e2e/stack/edit-time.sh." "$file"
  start=$SECONDS
  "$@" >&2 || die "$* failed, so its time says nothing"
  times+=($((SECONDS - start)))
done
median=$(printf '%s\n' "${times[@]}" | sort -n | sed -n "$(((${#times[@]} + 1) / 2))p")
printf '{"edit":"%s","seconds":[%s],"median":%d}\n' "$edit" "$(IFS=, && echo "${times[*]}")" "$median"
