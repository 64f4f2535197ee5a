#!/usr/bin/env bash
# leftovers.sh: prints what clusters have left on this machine, one item a line, and fails if there is any. Everything
# of a running cluster counts.
# shellcheck source=e2e/kubernetes/lib.sh
source "$(dirname "$0")/lib.sh"

need_root

processes() {
  local folder pid
  for folder in /proc/[0-9]*; do
    pid=${folder#/proc/}
    # Programs of nodes have the variable, containers are in our cgroups.
    if { tr '\0' '\n' <"$folder/environ" | grep -q '^QUORATE_KUBERNETES='; } 2>/dev/null ||
      grep -q quorate-kubernetes "$folder/cgroup" 2>/dev/null; then
      [[ $pid == "$BASHPID" || $pid == "$$" ]] || printf 'process %s: %s\n' "$pid" "$(tr '\0' ' ' 2>/dev/null <"$folder/cmdline" | cut -c 1-120)"
    fi
  done
}

found=$(
  set +e # most of these find nothing
  processes
  ip netns list 2>/dev/null | sed -n 's/^\(quorate-[^ ]*\).*/network namespace \1/p'
  ip -oneline link show dev quorate0 2>/dev/null | sed 's/^/interface /'
  for tables in iptables-save iptables-legacy-save; do
    ! have $tables || $tables 2>/dev/null | sed -n 's/^-.*10\.\(99\|244\)\.[0-9].*/iptables &/p'
  done
  awk -v run="$run" 'index($5, run) == 1 { print "mount " $5 }' /proc/self/mountinfo
  for folder in /sys/fs/cgroup/quorate-kubernetes* /sys/fs/cgroup/*/quorate-kubernetes*; do
    [[ ! -d $folder ]] || echo "cgroup $folder"
  done
  for folder in "$run" "$run"-{beds,[0-9]*}; do
    [[ ! -e $folder ]] || echo "files $folder"
  done
)
[[ -n $found ]] || exit 0
printf '%s\n' "$found"
exit 1
