#!/usr/bin/env bash
# list.sh: prints the name of every case: those on machines, each on one minor of etcd, those on Kubernetes, and those
# of commands.sh. The names come from the test programs, so the list is kept for as long as their sources stay the same.
# shellcheck source=e2e/stack/lib.sh
source "$(dirname "$0")/lib.sh"
cd "$root"

write_list() { # FOLDER
  local tools
  tools=$("$stack/setup.sh" build nextest)
  say "list: building the test programs"
  PATH=$tools:$PATH QUORATE_MINORS='' QUORATE_SUITE=all QUORATE_KUBERNETES_CASES=load \
    cargo nextest list "${whole[@]}" --test cases --test kubernetes --message-format oneline | cut -d ' ' -f 2 >"$1/names"
}

name=list-$(find e2e/cases e2e/kubernetes e2e/harness/case.rs -name '*.rs' -print0 | LC_ALL=C sort -z | xargs -0 cat | key)
keep "$name" write_list
cat "$(cache_dir)/$name/names"
"$stack/commands.sh"
