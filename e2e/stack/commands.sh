#!/usr/bin/env bash
# commands.sh [CASE]: runs a case that is a whole command, and keeps its result. Without CASE it prints their names.
# shellcheck source=e2e/stack/lib.sh
source "$(dirname "$0")/lib.sh"
cd "$root"

all=(unit-tests charts simulator histories gardener::current mutants dist
  gardener::{previous,clouds,autoscaling,contract,druid,adoption,way-back}::load
  measure::{demo,operations,day2,bench-plan,bench-agent,bench-gateway,bench-peers,bench-stall,bench-backup}::load)
if [[ $# -eq 0 ]]; then
  printf '%s\n' "${all[@]}"
  exit
fi
[[ " ${all[*]} " == *" $1 "* ]] || die "no case $1; there are: ${all[*]}"

run() { # CASE
  local name=${1%::load}
  local part=${name#*::}
  case $name in
    unit-tests) "$stack/test.sh" unit ;;
    charts) e2e/charts/lint.sh ;;
    simulator) "$stack/sim.sh" --histories 20000 ;;
    histories) "$stack/histories.sh" 10000 ;;
    mutants) "$stack/proof.sh" mutants ;;
    dist) "$stack/dist.sh" && "$stack/test-dist.sh" ;;
    gardener::*) "$stack/gardener.sh" "$part" ;;
    measure::demo) judged demo "$stack/demo.sh" --once -o json ;;
    measure::operations | measure::day2) "$stack/test.sh" "$part" ;;
    measure::bench-agent | measure::bench-gateway) "e2e/tools/${part/-/_}/run.sh" ;;
    measure::*) "$stack/$part.sh" ;;
  esac
}

# An interrupted command has no result. The shell waits until it has cleaned up.
trap 'exit 130' HUP INT TERM
state=$(present_code) start=$SECONDS code=0
run "$1" || code=$?
[[ -z $state ]] || verdict keep-exit <(printf %s "$state") "$1" "$code" $((SECONDS - start))
exit "$code"
