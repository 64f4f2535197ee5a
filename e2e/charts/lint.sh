#!/usr/bin/env bash
# lint.sh: tests the charts with a real helm. Each file of good/ passes `helm lint` and renders the content of golden/
# (UPDATE_GOLDENS=1 writes it), which a real API server accepts; each file of bad/ is refused with the text after its
# `# expected:`; each value changes something; RBAC, alerts and generated files are checked. `# with: FILE` in a good
# file names values that come before it. Progress is on stderr; the last line on stdout is one JSON object. Takes root.
# shellcheck source=e2e/kubernetes/lib.sh
source "$(dirname "$0")/../kubernetes/lib.sh"
# shellcheck source=e2e/kubernetes/bare.sh
source "$here/bare.sh"
cd "$root"
need_root

samples=e2e/charts chart=charts/quorate
alerts=$chart/files/alerts.yaml
# A helm that is built from its module assumes Kubernetes 1.20, and another one the version that it was built with.
kubernetes=1.33.0

helm=$("$stack/build.sh" helm)/helm
promtool=$("$stack/build.sh" promtool)/promtool
work=$(mktemp -d)
trap 'bare_down "$work/cluster" quorate-charts; rm -rf "$work"' EXIT
# Ignores the plugins and repositories of the user who runs this.
export HELM_CONFIG_HOME=$work/config HELM_CACHE_HOME=$work/cache HELM_DATA_HOME=$work/data KUBECONFIG=/dev/null

lint=0 goldens=0 taken=0 refused=0 live=0 failed=0

# count COUNTER NAME COMMAND...: one more of COUNTER if COMMAND succeeds; else one more of failed, with its output.
count() {
  local counter=$1 name=$2 output
  shift 2
  # Inside a condition set -e does not work: a check has to return its failures, each one.
  if output=$("$@" 2>&1); then
    printf -v "$counter" %d $((${!counter} + 1))
  else
    failed=$((failed + 1))
    say "FAIL  $name"
    sed 's/^/      /' <<<"$output" >&2
  fi
}

render() { # ARGUMENTS... -> the objects of the chart quorate
  "$helm" template quorate "$chart" --namespace quorate-system --kube-version "$kubernetes" "$@"
}

# values_of FILE: the arguments for its values, in the array values.
values_of() {
  local file
  values=()
  while read -r file; do values+=(--values "$file"); done < <(sed -n 's/^# with: //p' "$1")
  values+=(--values "$1")
}

check_lint() { # CHART ARGUMENTS...
  "$helm" lint "$1" --strict --quiet --namespace quorate-system --kube-version "$kubernetes" "${@:2}"
}

check_golden() { # FILE
  local golden
  golden=$samples/golden/$(basename "$1")
  values_of "$1"
  render "${values[@]}" >"$work/rendered" || return 1
  if [[ -n ${UPDATE_GOLDENS:-} ]]; then
    mkdir -p "$samples/golden" && cp "$work/rendered" "$golden"
    return
  fi
  [[ -f $golden ]] || { echo "$golden is missing: UPDATE_GOLDENS=1 $samples/lint.sh"; return 1; }
  diff -u --label "$golden" --label "rendered from $1" "$golden" "$work/rendered"
}

# The definitions of other projects are not installed, so their objects are left out; nothing is stored.
check_taken() { # FILE
  awk '
    function flush() { if (object !~ /\napiVersion: (monitoring\.coreos\.com|cert-manager\.io|gateway\.networking\.k8s\.io)\//) printf "%s", object; object = "" }
    /^---/ { flush() }
    { object = object $0 "\n" }
    END { flush() }' "$samples/golden/$(basename "$1")" >"$work/objects"
  bare_kubectl apply --dry-run=server -f "$work/objects"
}

# Every value with its default, as `path<TAB>JSON`: helm itself reads them.
defaults() {
  mkdir -p "$work/values/templates"
  printf 'apiVersion: v2\nname: values\nversion: 0.0.0\n' >"$work/values/Chart.yaml"
  cp $chart/values.yaml "$work/values/values.yaml"
  cat >"$work/values/templates/all.yaml" <<'E'
{{- define "all" }}{{ range $name, $value := .values }}
{{- $path := printf "%s%s" $.above (replace "." "\\." $name) }}
{{- if and $value (kindIs "map" $value) }}{{ include "all" (dict "values" $value "above" (printf "%s." $path)) }}
{{- else }}{{ printf "# %s\t%s\n" $path (toJson $value) }}{{ end }}{{ end }}{{ end }}
{{- include "all" (dict "values" .Values "above" "") }}
E
  "$helm" template values "$work/values" | sed -n 's/^# \([^\t]*\t.*\)/\1/p'
}

# check_live PATH JSON: one of the good files has another value there, and renders other objects with this one; or the
# schema refuses the file with this value.
check_live() {
  local file
  for file in "$samples"/good/*.yaml; do
    values_of "$file"
    if ! render "${values[@]}" --set-json "$1=$2" >"$work/rendered" 2>"$work/said"; then
      ! grep -q 'specifications of the schema' "$work/said" || ! grep -q "/${1//.//}'" "$work/said" || return 0
      continue
    fi
    cmp -s "$samples/golden/$(basename "$file")" "$work/rendered" || return 0
  done
  echo "no file of $samples/good has a $1 that changes anything"
  return 1
}

check_refused() { # FILE
  local output text expected=0
  if output=$(render --values "$1" 2>&1 >/dev/null); then
    echo "helm takes it"
    return 1
  fi
  while read -r text; do
    expected=1
    [[ $output == *"$text"* ]] || { printf 'not said: %s\nbut: %s\n' "$text" "$output"; return 1; }
  done < <(sed -n 's/^# expected: //p' "$1")
  [[ $expected -eq 1 ]] || { echo "$1 has no line \`# expected: TEXT\`"; return 1; }
}

# Objects are separated by lines of three hyphens, and the templates write kind, metadata and rules in this order.
roles() { # stdin -> all Roles and ClusterRoles
  awk '
    function flush() { if (object ~ /\nkind: (Cluster)?Role\n/) printf "%s", object; object = "" }
    /^---/ { flush() }
    { object = object $0 "\n" }
    END { flush() }'
}

federation_rules() { # stdin -> the rules for federations, of each namespace that has them
  roles | awk '
    /^---/ { ours = inside = 0 }
    /^  name: .*-federations$/ { ours = 1 }
    /^rules:/ { inside = ours; if (inside) print; next }
    inside'
}

# The rules are the same for every scope, also with all options that add to them.
check_rules_equal() {
  local more scope
  for more in '' members.networkPolicy=true,openshift=true; do
    for scope in scope=Cluster scope=Namespace 'scope=Namespaces,namespaces={etcd}'; do
      render --values "$samples/good/minimal.yaml" --set "$scope${more:+,$more}" | federation_rules >"$work/${scope%%,*}" || return 1
    done
    grep -q statefulsets "$work/scope=Cluster" || { echo "no rules found"; return 1; }
    diff -u "$work/scope=Cluster" "$work/scope=Namespace" || return 1
    diff -u "$work/scope=Cluster" "$work/scope=Namespaces" || return 1
  done
}

# A narrow scope creates nothing outside of the release's namespace.
check_narrow_scope() {
  render --values "$samples/good/minimal.yaml" --set scope=Namespace >"$work/narrow" || return 1
  ! grep -nE '^kind: (Cluster|ValidatingAdmission)' "$work/narrow" || return 1
  ! grep -nE '^ +namespace: ' "$work/narrow" | grep -vE ' "?quorate-system"?$'
}

check_no_wildcards() {
  local file
  for file in "$samples"/good/*.yaml; do
    values_of "$file"
    render "${values[@]}" | roles >"$work/roles" || return 1
    [[ -s $work/roles || $file == */no-rbac.yaml ]] || { echo "$file renders no roles"; return 1; }
    ! grep -nE '\*|\b(escalate|bind|impersonate)\b' "$work/roles" || return 1
  done
}

# auto: with the API of Prometheus' operator, and not without.
check_auto() {
  local group=monitoring.coreos.com/v1 kind
  render --values "$samples/good/minimal.yaml" >"$work/without" || return 1
  render --values "$samples/good/minimal.yaml" --api-versions $group/ServiceMonitor --api-versions $group/PrometheusRule \
    >"$work/with" || return 1
  for kind in ServiceMonitor PrometheusRule; do
    grep -q "^kind: $kind\$" "$work/with" || { echo "no $kind with its API"; return 1; }
    ! grep "^kind: $kind\$" "$work/without" || { echo "a $kind without its API"; return 1; }
  done
}

# GitOps renders without a cluster, and applies without helm.
check_plain() { ! grep -nE '\blookup\b|helm\.sh/hook' -r charts/*/templates; }

check_alerts() {
  local metric page alert
  while read -r metric; do
    grep -q "^| \`$metric\` |" docs/reference/metrics.md || { echo "no metric $metric in docs/reference/metrics.md"; return 1; }
  done < <(grep -hv '^ *#' "$alerts" "$chart/files/etcdbr.yaml" | grep -oE '\bquorate_[a-z_]+' | sed -E 's/_(bucket|count|sum)$//' | sort -u)
  while read -r page; do
    [[ -f docs/runbooks/$page ]] || { echo "no docs/runbooks/$page"; return 1; }
  done < <(sed -n 's|.*runbook_url: RUNBOOKS/||p' "$alerts")
  while read -r alert; do
    grep -q "name: $alert fires" "$samples/alerts.yaml" || { echo "no test makes $alert fire"; return 1; }
  done < <(sed -n 's/.*- alert: //p' "$alerts")
  [[ $(grep -c '  - alert: ' "$alerts") -eq $(grep -c 'runbook_url: RUNBOOKS/' "$alerts") ]] ||
    { echo "an alert has no runbook_url"; return 1; }
}

check_definition() { cmp docs/reference/federatedetcd.crd.yaml charts/quorate-crds/templates/federatedetcd.yaml; }

# The image's tag is appVersion, unless a value overrides it.
check_versions() {
  local file version
  version=$(sed -n '/^\[workspace.package\]/,/^$/s/^version = "\(.*\)"/\1/p' Cargo.toml)
  for file in charts/*/Chart.yaml; do
    grep -qx "appVersion: \"$version\"" "$file" || { echo "$file: appVersion is not $version, as in Cargo.toml"; return 1; }
  done
}

count lint "helm lint charts/quorate-crds" check_lint charts/quorate-crds
for file in "$samples"/good/*.yaml; do
  values_of "$file"
  count lint "helm lint $chart with $file" check_lint "$chart" "${values[@]}"
  count goldens "golden of $file" check_golden "$file"
done
for file in "$samples"/bad/*.yaml; do
  count refused "$file is refused" check_refused "$file"
done
count lint "the same rules with every scope" check_rules_equal
count lint "a narrow scope" check_narrow_scope
count lint "no wildcards in RBAC" check_no_wildcards
count lint "monitoring with auto" check_auto
count lint "no look-ups, no hooks" check_plain
count lint "alerts have metrics, runbooks and tests" check_alerts
count lint "the definition is the generated one" check_definition
count lint "versions" check_versions
count lint "promtool check rules" "$promtool" check rules "$alerts" "$chart/files/etcdbr.yaml"
count lint "promtool test rules" "$promtool" test rules "$samples/alerts.yaml"

say "an API server looks at what is rendered"
bare_up "$work/cluster" quorate-charts
for name in quorate-system etcd tenants; do bare_kubectl create namespace "$name" >/dev/null; done
bare_kubectl apply --server-side -f charts/quorate-crds/templates >/dev/null
for file in "$samples"/good/*.yaml; do
  count taken "an API server takes what $file renders" check_taken "$file"
done
while IFS=$'\t' read -r value default; do
  count live "the value $value" check_live "$value" "$default"
done < <(defaults)

printf '{"lint":%d,"goldens":%d,"taken":%d,"refused":%d,"live":%d,"failed":%d}\n' \
  "$lint" "$goldens" "$taken" "$refused" "$live" "$failed"
[[ $failed -eq 0 ]]
