#!/usr/bin/env bash
# released.sh [COMMIT]: builds the program of a release, by default the last one, into the cache, once, and prints its
# path. It is static, so that it also runs in a pod.
# shellcheck source=e2e/stack/lib.sh
source "$(dirname "$0")/lib.sh"

commit=${1:-fdb67fe7}

compile() { # FOLDER
  local target crate profile=()
  git -C "$root" cat-file -e "$commit^{commit}" 2>/dev/null || die "this checkout lacks commit $commit: git fetch --unshallow"
  say "building quorate of commit $commit, minutes the first time"
  mkdir "$1/source"
  git -C "$root" archive "$commit" | tar -x -C "$1/source"
  cp "$root/rust-toolchain.toml" "$1/source" # the compiler of that time may not be installed
  sed -i '/^\[profile\./,$d' "$1/source/Cargo.toml"
  sed -n '/^\[profile\./,$p' "$root/Cargo.toml" >>"$1/source/Cargo.toml"
  # A profile of their own: cargo would otherwise take today's build of a crate with the same name for a current one.
  while read -r crate; do
    profile+=(--config "profile.dev.package.$crate.debug=false")
  done < <(awk -F '"' '/^name = / && !seen[FILENAME]++ { print $2 }' "$1"/source/src/*/Cargo.toml)
  # Only the last step decides whether a program is static, and cargo has no option for it in a whole workspace.
  cat >"$1/source/rustc" <<'END'
#!/bin/sh
[ "${CARGO_BIN_NAME:-}" != quorate ] || set -- "$@" -C target-feature=+crt-static -C strip=debuginfo
exec "$@"
END
  chmod +x "$1/source/rustc"
  # The profile, the target folder and the features of the tests, so that the dependencies that both share are compiled once.
  target=$(target_dir)
  (cd "$1/source" && CARGO_TARGET_DIR=$target QUORATE_GIT_HASH=$commit RUSTC_WORKSPACE_WRAPPER=$1/source/rustc \
    cargo build "${profile[@]}" --locked --workspace --all-features --bin quorate >&2)
  cp "$target/debug/quorate" "$1/quorate"
  rm -rf "$1/source" "$target/debug/quorate"
}

"$stack/setup.sh" build >&2
keep "quorate-$commit-static" compile
printf '%s\n' "$(cache_dir)/quorate-$commit-static/quorate"
