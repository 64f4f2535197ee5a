# shellcheck shell=bash
# What the scripts of this folder share. Sourced, never run. It changes nothing outside the cache.

set -euo pipefail
shopt -s inherit_errexit 2>/dev/null || true # without it, set -e has no effect inside $(...); absent in bash 3.2

stack=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
# shellcheck disable=SC2034 # used by the scripts that source this
root=$(cd "$stack/../.." && pwd)

# The scripts change their folder.
[[ -z ${QUORATE_BIN:-} || $QUORATE_BIN == /* ]] || QUORATE_BIN=$PWD/$QUORATE_BIN

# Progress and errors go to stderr: stdout belongs to results, which other programs read.
say() { printf '%s\n' "$*" >&2; }
die() {
  say "error: $*"
  exit 1
}
have() { command -v "$1" >/dev/null 2>&1; }

# at_least A B: is version A the same as B, or newer?
at_least() { [[ $(printf '%s\n%s\n' "$2" "$1" | sort -V | head -n 1) == "$2" ]]; }

# The cache is outside the tree: `git clean`, a second checkout and another branch keep what took minutes to build.
cache_dir() { printf '%s' "${QUORATE_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/quorate}"; }

# The first 16 hex digits of the SHA-256 of stdin.
key() {
  if have sha256sum; then sha256sum; else shasum -a 256; fi | cut -c 1-16
}

# Packages with compiled parts work only with the minor of Python that installed them.
python_tag() { python3 -c 'import sys; print(sys.implementation.cache_tag)'; }

minutes() { printf '%d min %02d s' $(($1 / 60)) $(($1 % 60)); }

# keep NAME COMMAND...: creates the folder NAME of the cache, once. COMMAND fills a new folder, given as its last
# argument, which is then renamed, so the cache never shows an incomplete one. A second caller waits for the first one.
keep() {
  local name=$1 cache
  shift
  cache=$(cache_dir)
  [[ ! -d $cache/$name ]] || return 0
  mkdir -p "$cache"
  (
    if have flock; then
      exec 9>"$cache/.$name.lock"
      if ! flock -n 9; then
        say "$name: another run is making it, waiting"
        flock 9
      fi
      [[ ! -d $cache/$name ]] || exit 0
      rm -rf "$cache/.$name.part".* # left by a run that was killed: we hold the lock, so it is unused
    fi
    part=$(mktemp -d "$cache/.$name.part.XXXXXX")
    trap 'rm -rf "$part"' EXIT
    "$@" "$part"
    chmod 755 "$part"
    mv "$part" "$cache/$name"
  )
}

# The number of parallel cases with a real etcd. They wait for timers: two at a time leave 80% of two cores idle.
cases_at_once() { printf %d $((3 * $(getconf _NPROCESSORS_ONLN))); }

# The folder that cargo builds into, by default or by a variable or a config file.
target_dir() {
  (cd "$root" && cargo metadata --no-deps --format-version 1) | sed 's/.*"target_directory":"\([^"]*\)".*/\1/'
}

# nextest writes its reports into the checkout, wherever cargo builds.
# shellcheck disable=SC2034 # used by the scripts that source this
reports=$root/target/nextest

# Every debug build selects the whole workspace: a part alone would get other features, and be compiled again.
whole=(--workspace --all-features)

# build PROGRAM... [-- OPTION...]: builds these programs, and further targets that the options of cargo name.
build() {
  local targets=()
  while [[ $# -gt 0 && $1 != -- ]]; do
    targets+=(--bin "$1")
    shift
  done
  (cd "$root" && cargo build "${whole[@]}" "${targets[@]}" "${@:2}" >&2)
}

# SIGINT ends it also in a job in the background, which ignores that signal: nextest stops its cases there too.
verdict() { (cd "$root" && env --default-signal=INT "$(target_dir)/debug/quorate-verdict" "$@"); }

# The state of the checkout, for which results are kept; call it before the cases are built. It is empty if the results
# would not be those of the checkout.
present_code() {
  local variable
  for variable in QUORATE_{BIN,DIST,ETCD_DIR,KUBERNETES_BIN}; do
    [[ -z ${!variable:-} ]] || { say "no result is kept, because $variable is set" && return; }
  done
  [[ -e $root/.git ]] || { say "no result is kept, because this is no checkout of git" && return; }
  build quorate-verdict -- --quiet
  verdict code
}

# run_and_keep STATE ARGUMENT...: `cargo nextest run`, which keeps each result for that state of present_code. A signal
# to the process group ends the keeping at once, so that an interrupted case does not count as a failed one.
run_and_keep() {
  local state=$1
  shift
  if [[ -z $state ]]; then
    cargo nextest run "$@" >&2
    return
  fi
  NEXTEST_EXPERIMENTAL_LIBTEST_JSON=1 cargo nextest run --message-format libtest-json-plus "$@" |
    verdict keep <(printf %s "$state")
}

# judged SECTION COMMAND...: runs a command whose last line is JSON, and holds it to that section of e2e/limits.yaml.
judged() {
  build quorate-verdict && "${@:2}" | verdict figures "$1"
}

# unmatched LIST ARGUMENT...: prints the names before the first option that match no test in a list of nextest.
unmatched() {
  local tests name
  tests=$(cut -d ' ' -f 2 <<<"$1")
  for name in "${@:2}"; do
    [[ $name != -* ]] || break
    [[ $tests == *"$name"* ]] || echo "$name"
  done
}

# step COMMAND...: runs one of several commands. Its failure does not hide the others: end_of_steps reports it.
steps=0 failed_steps=()
step() {
  local start=$SECONDS
  trap 'exit 130' INT
  say "=== $*"
  steps=$((steps + 1))
  "$@" </dev/null || failed_steps+=("$*")
  say "=== $*: $((SECONDS - start)) s"
}
end_of_steps() {
  # Otherwise the last line would speak of the last step only.
  [[ $steps -eq 1 ]] || printf '{"steps":%d,"failed_steps":%d,"seconds":%d}\n' "$steps" "${#failed_steps[@]}" "$SECONDS"
  [[ ${#failed_steps[@]} -eq 0 ]] || die "failed: $(printf '%s; ' "${failed_steps[@]}")"
}
