#!/usr/bin/env bash
# lint.sh [CHECK...]: every check that needs no test run (default: all), one ok or FAIL line each on stdout; the output
# of a failed check is on stderr. The last line is one JSON object.
# shellcheck source=e2e/stack/lib.sh
source "$(dirname "$0")/lib.sh"
cd "$root"

rust_files() { find src demo e2e -name '*.rs' -not -path '*/target/*'; }

check_fmt() { cargo fmt --all --check; }

check_lock_file() { cargo metadata --quiet --locked --format-version 1 >/dev/null; }

check_clippy() { cargo clippy --quiet --workspace --all-targets --all-features -- -D warnings; }

# Advisories are left out: they need a database from the network, and an old commit must not start to fail by itself.
check_deny() { cargo deny --log-level warn --all-features check bans licenses sources; }

# ring may be in the lock file for other targets, but must not be compiled: rustls panics when it finds two providers.
check_one_crypto() {
  local tree
  grep -q '^name = "ring"$' Cargo.lock || return 0
  tree=$(cargo tree --quiet --workspace --all-features --invert ring --edges normal) || return 1
  [[ -z $tree ]] || { echo "$tree"; return 1; }
}

# The compiler forbids it as well, in each crate that inherits the lints: this checks that each one does.
check_no_unsafe() {
  local file found=0
  for file in src/*/Cargo.toml demo/Cargo.toml e2e/*/Cargo.toml; do
    grep -A 1 '^\[lints\]' "$file" | grep -q '^workspace = true' || { echo "$file: no [lints] workspace = true"; found=1; }
  done
  ! rust_files | xargs grep -nE '\bunsafe +(fn|impl|trait|extern)\b|\bunsafe *\{|#!?\[unsafe\(|(allow|warn|expect)\(unsafe_code' || found=1
  return "$found"
}

# The decisions stay free of IO, clocks and randomness: no crate that brings them, at any depth.
check_pure_core() {
  without quorate-core 'tokio|kube|k8s-openapi|tonic|reqwest|rand|object_store|etcd-client|chrono|jiff|getrandom|mio|hyper'
}

# without PACKAGE CRATES: fails if a package, built alone, depends on a crate of this pattern at any depth.
without() {
  local names
  names=$(cargo tree --quiet -p "$1" --all-features --edges normal,dev --prefix none | cut -d ' ' -f 1 | sort -u) || return 1
  ! grep -xE "$2" <<<"$names" | sed "s/^/$1 depends on /"
}
check_layers() {
  local found=0
  # quorate-api has `kube` for the derive macro of the CRDs, without its client.
  without quorate-agent 'kube-client|kube-runtime|quorate-kubernetes' || found=1
  without quorate-cases quorate-agent || found=1
  without quorate-kubernetes-cases quorate-agent || found=1
  without quorate quorate-sim || found=1
  return "$found"
}

# MODULE OTHER for each top-level module of a crate, and each name that it takes from the root of that crate.
imports() {
  local file path up
  while read -r file; do
    path=${file#"$1"/} && path=${path%.rs} && path=${path%/mod}
    up=$(sed -E 's|[^/]+/?|super::|g' <<<"$path")
    tokens "(?<!::)\b(?:crate::|$up)\K(?:\w+|\{[^;]*)" "$file" | sed -E 's/^[^:]*://; s/::(\{[^}]*\}|\w+)//g' | grep -oE '\w+' |
      sed "s/^/${path%%/*} /" || true
  done < <(find "$1" -name '*.rs' -not -name lib.rs)
}
check_imports() {
  local crate found=0
  for crate in src/agent src/kubernetes src/gardener; do
    imports "$crate" | tsort >/dev/null || { echo "$crate: these modules import each other"; found=1; }
  done
  return "$found"
}

# The result of a case does not depend on the files of other subjects (e2e/verdict/results/code.rs), so it must not use them.
check_subjects() {
  local folder subjects subject found=0
  for folder in e2e/cases e2e/kubernetes/cases; do
    subjects=$(sed -nE 's/^mod (\w+);/\1/p' "$folder"/{main,mod}.rs 2>/dev/null | grep -vx support || true)
    for subject in $subjects; do
      ! git grep --untracked -nE "(crate::cases|super::super)::(\{.*)?\b$subject\b" -- "$folder" "$(dirname "$folder")/kubernetes/*.rs" || found=1
      if [[ $folder == e2e/cases ]]; then
        ! git grep --untracked -nE "crate::(\{.*)?\b$subject\b" -- "$folder" ":!$folder/$subject" || found=1
      else
        ! git grep --untracked -nE "super::(\{.*)?\b$subject\b" -- ":(glob)$folder/*.rs" || found=1
      fi
    done
  done
  [[ $found == 0 ]] || echo "move what several subjects need to e2e/cases/support, or beside e2e/kubernetes/main.rs"
  return "$found"
}

# Programs and tests use the same features of each crate: otherwise everything that depends on it is built twice. The
# crate with the end-to-end tests enables the features that are missing.
features() { # EDGES -> each crate with its features
  cargo tree --quiet --workspace --all-features --target all --prefix none --format '{p} [{f}]' --edges "$1" | sed 's/ (\*)$//' | sort -u
}
only() { # LIST OTHER -> the crates with a line that the other list lacks
  comm -23 <(printf '%s\n' "$1") <(printf '%s\n' "$2") | cut -d ' ' -f 1,2 | sort -u
}
check_one_build() {
  local programs tests twice
  programs=$(features normal,build) && tests=$(features normal,build,dev) || return 1
  # A line that only one list has is no proof: of a crate that build scripts use too, cargo may show either copy.
  twice=$(comm -12 <(only "$programs" "$tests") <(only "$tests" "$programs"))
  [[ -z $twice ]] || { echo "with other features in tests: $twice"; return 1; }
}

check_generated() { "$stack/gen.sh" --check; }

check_file_size() {
  local long
  long=$(rust_files | xargs wc -l | awk '$2 != "total" && $1 > 800 { print $2 ": " $1 " lines, more than 800: split it" }')
  [[ -z $long ]] || { echo "$long"; return 1; }
}

check_scripts() {
  local scripts=() file
  for file in .ci/run e2e/stack/*.sh e2e/tools/*/*.sh; do
    bash -n "$file" || return 1
    scripts+=("$file")
  done
  "$stack/setup.sh" shellcheck || return 1
  shellcheck --external-sources --source-path="$root" "${scripts[@]}"
}

# Users build the image with the Dockerfile, the tests pack theirs without an engine: both must contain the same files.
# The packing step of the Dockerfile runs here, with another file in the place of the program.
check_image_files() {
  local work program packing blob code=0
  work=$(mktemp -d)
  program=target/$(uname -m)-unknown-linux-gnu/release/quorate
  packing=$(sed -n 's/^RUN \(.* \/out\b.*\)$/\1/p' Dockerfile)
  install -D Makefile "$work/$program" && ln -s "$root/e2e" "$work/e2e" &&
    (cd "$work" && bash -ec "${packing//\/out/$work/out}") &&
    e2e/kubernetes/image.sh quorate.test/quorate:lint "$work/image.tar" /quorate Makefile=/quorate &&
    mkdir "$work/image" "$work/layer" && tar -C "$work/image" -xf "$work/image.tar" || code=1
  # The layer is the one blob that is an archive.
  for blob in "$work"/image/blobs/sha256/*; do ! tar -C "$work/layer" -xf "$blob" 2>/dev/null || break; done
  [[ -f $work/layer/quorate ]] && diff -r "$work/out" "$work/layer" || code=1
  rm -rf "$work"
  return "$code"
}

# Pages, comments and charts: each .md file that they name exists, from the root or beside the file. Links also name a heading that exists.
check_links() {
  local file target path anchor found=0
  while IFS=: read -r file target; do
    target=${target/RUNBOOKS/docs/runbooks}
    [[ -e $target || -e $(dirname "$file")/$target || -e docs/$target || -e docs/reference/$target ]] || { echo "$file: there is no $target"; found=1; }
  done < <(git grep -IoE '(https?://[^ )"]*|[A-Za-z0-9_.][A-Za-z0-9_./-]*\.md\b)' -- . ':!*.snap' ':!e2e/charts/golden' ':!e2e/stack/*dist.sh' ':!.github' | grep -v ':https\?://' | sort -u)
  while IFS=$'\t' read -r file target; do
    path=${target%%#*} anchor=${target#"$path"}
    path=${path:+$(dirname "$file")/$path}
    path=${path:-$file}
    if [[ ! -e $path ]]; then
      echo "$file: the link $target leads nowhere"
      found=1
    elif [[ -n $anchor ]] && ! headings "$path" | grep -qxF -e "${anchor#\#}"; then
      echo "$file: $target: there is no such heading"
      found=1
    fi
  done < <(links)
  return "$found"
}

# Released programs and charts name these pages in messages, alerts and values.
check_released_pages() {
  local page found=0
  while read -r page; do
    [[ -f $page ]] || { echo "a release leads to $page, which has to stay"; found=1; }
  done <e2e/released/pages.txt
  return "$found"
}

# What a page for users must not have: the number or the commit of an earlier version of quorate, and the path of a test.
not_for_users() { # FILE...
  local version
  version=$(sed -n '/^\[workspace.package\]/,/^$/s/^version = "\(.*\)"/\1/p' Cargo.toml)
  grep -HnoP "(?<![\w.])(?!\Q$version\E\b)0\.\d+(\.\d+)?(?![.,]?\d| ?(m?s|[KMG]iB|cores|times)\b| ?%)|\b(6e158b4|472be08|fdb67fe7?)\b|\be2e/[\w./-]*|\bsrc/[\w./-]*tests[\w./-]*" "$@"
}
check_user_pages() {
  local pages sample
  mapfile -t pages < <(git ls-files README.md 'charts/*/README.md' certs/README.md 'docs/*.md' ':!docs/reference' ':!docs/internals')
  sample=$(not_for_users <(echo 'before 0.2, 0.1.0 or 472be08 (e2e/a.rs), but not 10.0.0.1, 0.5 s or v0.37.1') | cut -d : -f 3 | xargs)
  [[ $sample == '0.2 0.1.0 472be08 e2e/a.rs' ]] || { echo "the search is broken: it finds '$sample'"; return 1; }
  not_for_users "${pages[@]}" || return 0
  echo "earlier versions belong in docs/reference/versions.md, and tests in docs/reference/tested.md"
  return 1
}

check_workflows() {
  local actionlint
  "$stack/setup.sh" shellcheck && actionlint=$("$stack/third-party.sh" actionlint) && "$actionlint" .github/workflows/*.yaml
}

# FILE<tab>TARGET of each link between pages, outside of code blocks.
links() {
  git ls-files '*.md' | while read -r file; do
    awk '/^```/ { code = !code } !code' "$file" | grep -oE '\]\([^) ]+\)' | sed -E 's/^\]\(//; s/\)$//' | grep -vE '^(https?|mailto):' |
      sed "s|^|$file\t|" || true
  done
}

# The anchors of a page, as GitHub makes them.
headings() {
  awk '/^```/ { code = !code } !code && /^#+ /' "$1" | sed -E 's/^#+ +//; s/`//g' | tr '[:upper:]' '[:lower:]' |
    sed -E 's/[^[:alnum:] _-]//g; s/ /-/g'
}

# tokens PATTERN FILE...: FILE:MATCH for each match outside of comments, strings and characters.
tokens() {
  grep -HPzo '(?s)(?://[^\n]*|r(#+)".*?"\1|\br"[^"]*"|"(?:\\.|[^"\\])*+"|\x27(?:\\.|[^\\])\x27)(*SKIP)(*F)|'"$1" "${@:2}" | tr '\n\0' ' \n'
}

# FILE: IDENTIFIER for each identifier or name of these files with a word of words.txt, or that is a bare AGAIN.
retired_identifiers() {
  local words except
  words=$(sed -nE 's/^~?([^#\t]+)\t.*/\1/p' e2e/stack/words.txt | tr ' ' _ | paste -sd'|')
  except=$(sed -n 's/^#~ //p' e2e/stack/words.txt)
  { tokens '\w{3,}' "$@"; printf '%s\n' "$@" | sed -E 's|.*/(.*)\.rs|&:\1|'; } | LC_ALL=C sort -u | grep -vE ":($except)$" |
    sed -E 'h; s/.*://; s/([a-z0-9])([A-Z])/\1_\2/g; s/.*/_\L&_/; G; s/\n/ /' |
    grep -E "^\w*_($words)_|:(\w+_)?AGAIN(_\w+)?$" | sed -E 's/^\w+ //; s/:/: /'
}

# What users read, and every identifier, has the terms of docs/concepts/glossary.md. e2e/stack/words.txt lists the words that they replace.
check_words() {
  local words except sources sample found=0
  words=$(sed -nE 's/^([^#~\t]+)\t.*/\1/p' e2e/stack/words.txt | paste -sd'|')
  except=$(sed -nE 's/^#= //p' e2e/stack/words.txt | paste -sd'|')
  { git grep -niwE "$words" -- '*.md' Makefile charts/quorate/values.yaml 'charts/**/NOTES.txt' charts/quorate/files 'src/cli/**/*.snap'
    git grep -nE "\"[^\"]*\\b($words)\\b[^\"]*\"|/// [^\"]*\\b($words)\\b" -- demo src/cli src/core/reason.rs src/core/reason src/core/condition.rs
  } | grep -vE "$except" | sed -E 's/^([^:]+:[0-9]+):[[:space:]]*/\1: /' | cut -c 1-160 && found=1
  mapfile -t sources < <(rust_files)
  ! retired_identifiers "${sources[@]}" || found=1
  sample=$(retired_identifiers <(echo 'fn as_wished(lookup: BackupVault) { "told"; AGAIN } // heard') | cut -d ' ' -f 2 | xargs)
  [[ $sample == 'AGAIN BackupVault as_wished' ]] || { echo "the search for identifiers is broken: it finds '$sample'"; found=1; }
  [[ $found == 0 ]] || echo "use the terms of docs/concepts/glossary.md instead; e2e/stack/words.txt names them"
  return "$found"
}

all=(fmt lock_file file_size links released_pages user_pages words no_unsafe scripts workflows image_files pure_core layers imports subjects one_crypto one_build deny clippy generated)
[[ $# -gt 0 ]] || set -- "${all[@]}"
for check in "$@"; do
  declare -F "check_$check" >/dev/null || die "no check $check; there are: ${all[*]}"
done

"$stack/setup.sh" build
if [[ " $* " == *" deny "* ]]; then
  tools=$("$stack/setup.sh" deny)
  export PATH="$tools:$PATH"
fi

failed=()
for check in "$@"; do
  start=$SECONDS
  # Inside a condition set -e does not work: a check has to return its failures, each one.
  if output=$("check_$check" 2>&1); then
    printf 'ok    %-14s %3d s\n' "$check" $((SECONDS - start))
  else
    printf 'FAIL  %-14s %3d s\n' "$check" $((SECONDS - start))
    printf '%s\n' "$output" | sed 's/^/      /' >&2
    failed+=("$check")
  fi
done

if [[ ${#failed[@]} -eq 0 ]]; then
  printf '{"lint":"ok","checks":%d,"failed":[]}\n' $#
else
  names=$(printf '"%s",' "${failed[@]}")
  printf '{"lint":"failed","checks":%d,"failed":[%s]}\n' $# "${names%,}"
  exit 1
fi
