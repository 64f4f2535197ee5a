#!/usr/bin/env bash
# images.sh [--out FOLDER] [IMAGE...]: writes the image archives that a cluster here needs (default: all of them, into
# target/images) and prints the path of each. Images: quorate etcd-3.5 etcd-3.6 etcd-3.7 pause coredns gofakes3
# kube-apiserver; and only on request released, the quorate of version 0.2, and 0.3.
# An archive whose input did not change stays as it is. QUORATE_PROFILE=dev builds quorate faster and with crash points,
# as the suites run it. `ctr images import` reads these archives, as does any tool that copies them to a registry.
# shellcheck source=e2e/stack/lib.sh
source "$(dirname "$0")/../stack/lib.sh"
here=$root/e2e/kubernetes

out=
if [[ ${1:-} == --out ]]; then
  [[ $# -ge 2 ]] || die "usage: images.sh [--out FOLDER] [IMAGE...]"
  out=$2
  shift 2
fi
[[ -n $out ]] || out=$(target_dir)/images
[[ $# -gt 0 ]] || set -- pause coredns gofakes3 kube-apiserver etcd-3.5 etcd-3.6 etcd-3.7 quorate
mkdir -p "$out"
out=$(cd "$out" && pwd)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

image() { # ARCHIVE NAME:TAG ARGUMENTS_OF_image.sh...
  local archive=$out/$1.tar note=$out/.$1.key part files=() key
  for part in "${@:3}"; do
    [[ $part != *=/* ]] || files+=("${part%%=*}")
  done
  # The key depends on the content of the files, not on their paths.
  key=$({ sha256sum "$here/image.sh" "$here/rootfs.sh" /etc/ssl/certs/ca-certificates.crt "${files[@]}" | cut -d ' ' -f 1; printf '%s\n' "$2" "${@:3}" | sed 's/^.*=//'; } | key)
  if [[ ! -f $archive || ! -f $note || $(<"$note") != "$key" ]]; then
    rm -f "$note"
    "$here/image.sh" "$2" "$archive" "${@:3}"
    printf '%s\n' "$key" >"$note"
    say "images: $2 written"
  fi
  printf '%s\n' "$archive"
}

static_quorate() { # -> the path of the program
  case ${QUORATE_PROFILE:-release} in
    release) "$stack/static.sh" ;;
    dev) static_dev ;;
    *) die "QUORATE_PROFILE is ${QUORATE_PROFILE}: release or dev" ;;
  esac
}

# Links the debug build of the suites once more: only the last step decides whether a program is static. Cargo has no
# option for that, but prints how it links.
static_dev() {
  local log=$work/cargo.log command out=$work/static
  say "images: linking a static quorate (debug)"
  touch "$root/src/cli/main.rs"
  (cd "$root" && CARGO_TERM_COLOR=never cargo build --locked "${whole[@]}" --bin quorate --verbose 2>"$log") ||
    die "images: building quorate failed: $(tail -n 20 "$log")"
  command=$(sed -n 's/^ *Running `\(.*--crate-name quorate .*\)`$/\1/p' "$log")
  [[ -n $command ]] || die "images: cargo does not say how it links quorate; see $0"
  mkdir -p "$out"
  (cd "$root" && eval "$command -C target-feature=+crt-static -C strip=debuginfo -C extra-filename= -o $out/quorate" 2>"$log") ||
    die "images: linking quorate failed: $(tail -n 20 "$log")"
  printf '%s/quorate' "$out"
}

for what in "$@"; do
  case $what in
    quorate)
      "$stack/setup.sh" build >&2
      program=$(static_quorate)
      image quorate quorate.test/quorate:dev --user 65532:65532 /quorate "$program=/quorate"
      ;;
    released)
      program=$("$stack/released.sh" 472be08)
      image released quorate.test/quorate:released --user 65532:65532 /quorate "$program=/quorate"
      ;;
    0.3)
      program=$("$stack/released.sh" fdb67fe7)
      image 0.3 quorate.test/quorate:0.3 --user 65532:65532 /quorate "$program=/quorate"
      ;;
    etcd-*)
      # The programs have the same paths as in the upstream image, so that another image needs no other path.
      folder=$("$stack/etcd.sh" --tools "${what#etcd-}")
      version=$("$folder/etcd" --version | sed -n 's/^etcd Version: *//p')
      image "$what" "quorate.test/etcd:$version" /usr/local/bin/etcd "$folder/etcd=/usr/local/bin/etcd" \
        "$folder/etcdctl=/usr/local/bin/etcdctl" "$folder/etcdutl=/usr/local/bin/etcdutl"
      ;;
    pause)
      "$stack/setup.sh" build >&2
      cc -static -Os -s -o "$work/pause" "$here/pause.c" || die "images: compiling pause.c failed"
      image pause quorate.test/pause:1 --user 65532:65532 /pause "$work/pause=/pause"
      ;;
    coredns | gofakes3)
      folder=$("$stack/build.sh" "$what")
      image "$what" "quorate.test/$what:1" "/$what" "$folder/$what=/$what"
      ;;
    kube-apiserver)
      folder=${QUORATE_KUBERNETES_BIN:-$("$stack/build.sh" kubernetes)}
      image "$what" "quorate.test/$what:1" --user 65532:65532 "/$what" "$folder/$what=/$what"
      ;;
    *) die "no image $what; there are: quorate released 0.3 etcd-3.5 etcd-3.6 etcd-3.7 pause coredns gofakes3 kube-apiserver" ;;
  esac
done
