#!/usr/bin/env bash
# measure.sh [WHAT...]: takes the figures that have a limit in e2e/limits.yaml, one measurement at a time, and fails if a
# limit is missed or a figure is missing. A missed target is only printed. Without WHAT it takes all of them, which needs
# hours of an idle machine. The cases on Kubernetes check their figures themselves.
# shellcheck source=e2e/stack/lib.sh
source "$(dirname "$0")/lib.sh"
cd "$root"

mapfile -t all < <("$stack/commands.sh" | sed -n 's/^measure::\(.*\)::load$/\1/p')
[[ $# -gt 0 ]] || set -- "${all[@]}"
for what in "$@"; do
  [[ " ${all[*]} " == *" $what "* ]] || die "no measurement $what; there are: ${all[*]}"
done

for what in "$@"; do
  # A job in the background ignores SIGINT. The measurement has to notice it, or its interruption would count as a failure.
  step env --default-signal=INT,QUIT "$stack/commands.sh" "measure::$what::load"
done
end_of_steps
