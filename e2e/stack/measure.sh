#!/usr/bin/env bash
# measure.sh [WHAT...]: takes the figures that have a limit in e2e/limits.yaml, one measurement at a time, and fails if a
# limit is missed or a figure is missing. Without WHAT it takes all of them, which needs hours of an idle machine. The
# figures on Kubernetes are those of test-all.sh.
# shellcheck source=e2e/stack/lib.sh
source "$(dirname "$0")/lib.sh"
cd "$root"

all=(demo operations day2 bench-plan bench-agent bench-gateway bench-stall bench-backup)
[[ $# -gt 0 ]] || set -- "${all[@]}"
for what in "$@"; do
  [[ " ${all[*]} " == *" $what "* ]] || die "no measurement $what; there are: ${all[*]}"
done

demo() { judged demo "$stack/demo.sh" --once -o json; }
for what in "$@"; do
  if [[ $what == demo ]]; then step demo; else step make --no-print-directory "$what" ARGS=; fi
done
end_of_steps
