#!/usr/bin/env bash
# test-dist.sh [FOLDER]: installs the files of `make dist` outside the checkout, and tests them: the program of the
# Debian package runs the demo in an empty environment, with an etcd in a folder; the packed charts and the image
# archive serve an etcd in three real clusters. The last line on stdout is one JSON object.
# shellcheck source=e2e/stack/lib.sh
source "$(dirname "$0")/lib.sh"

dist=${1:-$(target_dir)/dist}
[[ -f $dist/SHA256SUMS ]] || die "$dist has no SHA256SUMS: make dist"
dist=$(cd "$dist" && pwd)
(cd "$dist" && sha256sum --check --strict --quiet SHA256SUMS) || die "$dist is not what \`make dist\` wrote"
case $(uname -m) in x86_64) name=amd64 ;; aarch64) name=arm64 ;; *) die "nothing is made for $(uname -m)" ;; esac
"$stack/setup.sh" network registry >/dev/null
etcd=$("$stack/etcd.sh" 3.6)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
passed=0 failed=0
try() { # NAME COMMAND...
  say "=== $1"
  if "${@:2}" >&2; then passed=$((passed + 1)); else
    failed=$((failed + 1))
    say "FAIL  $1"
  fi
}

unit() {
  [[ $(readlink "$work/root/usr/bin/kubectl-quorate") == quorate ]] || return 1
  # The page for machines shows the same unit; only the path of the program differs.
  diff <(grep -v '^Documentation\|^Condition' "$work/root/lib/systemd/system/quorate-agent.service") \
    <(sed -n '/quorate-agent.service <</,/> END/s/^> \{0,1\}//p' "$root/docs/start/machines.md" | sed '/^END$/d; s|/usr/local/bin/|/usr/bin/|')
}

demo() {
  mkdir -p "$work/opt" "$work/home"
  cp "$etcd/etcd" "$work/opt/"
  (cd "$work/home" && env -i HOME="$work/home" PATH=/usr/bin:/bin QUORATE_ETCD_DIR="$work/opt" "$work/root/usr/bin/quorate" demo --once -o json) |
    tee "$work/demo" && tail -n 1 "$work/demo" | grep -q '^{'
}

# The commands of the README that follow `make dist`, in a network of their own with a registry, and over an empty /usr/local/bin.
first_commands() {
  local commands
  commands=$(sed -n '/^make dist$/,/^skopeo /{/^make dist$/!p}' "$root/README.md")
  mkdir -p "$work/checkout/target" "$work/.config/containers" && ln -s "$dist" "$work/checkout/target/dist"
  printf 'version: 0.1\nstorage: {inmemory: {}}\nhttp: {addr: "127.0.0.1:5000"}\nlog: {level: error}\n' >"$work/registry.yaml"
  printf '[[registry]]\nlocation = "127.0.0.1:5000"\ninsecure = true\n' >"$work/.config/containers/registries.conf"
  (cd "$work/checkout" && HOME=$work unshare --net --mount bash -eu) <<END
ip link set lo up
mount -t tmpfs none /usr/local/bin
docker-registry serve "$work/registry.yaml" &
trap "kill \$!" EXIT
curl --silent --fail --noproxy '*' --retry 20 --retry-delay 1 --retry-connrefused http://127.0.0.1:5000/v2/
${commands//registry.example.com/127.0.0.1:5000}
/usr/local/bin/kubectl-quorate version
cmp <(skopeo inspect --config --raw oci-archive:target/dist/quorate-image-$name.tar) \\
  <(skopeo inspect --config --raw "docker://127.0.0.1:5000/quorate:$(sed -n '1s/^# quorate //p' "$dist/CONTENTS.md")")
END
}

trial() {
  local code=0
  "$stack/try.sh" >"$work/try" && bash -ec "$(<"$work/try"); kubectl quorate status --context north" | grep '3 of 3 voters alive' || code=1
  "$root/e2e/kubernetes/down.sh" && return "$code"
}

dpkg-deb --extract "$dist/quorate_"*"_$name.deb" "$work/root"
try "the unit of the package is that of the docs" unit
try "the program runs alone" env -i "$dist/quorate-linux-$name" version
try "the program of the package runs the demo" demo
try "the README installs the program, and copies the image to a registry" first_commands
try "make try gives three voters" trial
try "the commands of the README give three voters, and one moves to a fourth cluster" \
  env QUORATE_DIST="$dist" QUORATE_BIN="$work/root/usr/bin/quorate" "$stack/kubernetes.sh" install::two_commands
try "charts and image serve an etcd in three clusters" \
  env QUORATE_DIST="$dist" "$stack/kubernetes.sh" bootstrap::the_same_file_in_three_clusters
printf '{"tests":%d,"passed":%d,"failed":%d}\n' $((passed + failed)) "$passed" "$failed"
[[ $failed -eq 0 ]]
