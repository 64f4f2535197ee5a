#!/usr/bin/env bash
# cloud.sh FOLDER: replaces a provider's controllers in the cluster in FOLDER. A Service of type LoadBalancer gets an
# address that one ready node answers for (kube-proxy does the rest), and a claim of the StorageClass `standard` a
# folder on the node selected for its pod. cluster.sh starts it as the first process of a pid namespace.
# shellcheck source=e2e/kubernetes/lib.sh
source "$(dirname "$0")/lib.sh"

folder=$1
name=$(basename "$folder")
read_cluster "$folder"
kubectl() { "$programs/kubectl" --kubeconfig "$folder/admin.kubeconfig" "$@"; }
prefix=10.99.$index

# One line for each relevant object: fields separated by spaces, "-" for a missing one.
# shellcheck disable=SC2016
template='{{range .items}}{{$m := .metadata}}{{$spec := .spec}}{{if eq .kind "Service"}}service {{$m.namespace}} {{$m.name}} {{or $spec.type "-"}} {{or $spec.loadBalancerClass "-"}} {{or $spec.loadBalancerIP "-"}} {{or $spec.externalTrafficPolicy "-"}} {{with .status.loadBalancer.ingress}}{{range .}}{{.ip}} {{end}}{{else}}-{{end}}
{{else if eq .kind "Node"}}node {{$m.name}} {{range .status.conditions}}{{if eq .type "Ready"}}{{.status}}{{end}}{{end}}
{{else if eq .kind "PersistentVolumeClaim"}}{{if and (eq (or $spec.storageClassName "-") "standard") (eq .status.phase "Pending")}}{{with $m.annotations}}{{with index . "volume.kubernetes.io/selected-node"}}claim {{$m.namespace}} {{$m.name}} {{$m.uid}} {{.}} {{$spec.resources.requests.storage}} {{index $spec.accessModes 0}} {{or $spec.volumeMode "Filesystem"}}
{{end}}{{end}}{{end}}{{else if eq .kind "PersistentVolume"}}{{if eq (or $spec.storageClassName "-") "standard"}}volume {{$m.name}} {{.status.phase}} {{or $spec.persistentVolumeReclaimPolicy "-"}}
{{end}}{{end}}{{end}}'

holder_of() { # ADDRESS -> the number of the node that has it now
  local node
  for ((node = 1; node <= nodes; node++)); do
    if ip -n "quorate-$name-$node" -oneline address show dev eth0 | grep -q " $1/32 "; then
      echo $node
      return
    fi
  done
}

# Nodes with a ready pod of the Service: with externalTrafficPolicy Local the others drop its traffic.
nodes_of_service() { # NAMESPACE NAME
  kubectl --request-timeout=5s get endpointslices -n "$1" -l "kubernetes.io/service-name=$2" \
    -o 'jsonpath={range .items[*].endpoints[?(@.conditions.ready==true)]}{.nodeName}{"\n"}{end}'
}

place() { # ADDRESS NODE: moves the address to the node; other machines drop their neighbour entry
  local node
  for ((node = 1; node <= nodes; node++)); do
    ((node == $2)) || ip -n "quorate-$name-$node" address delete "$1/32" dev eth0 2>/dev/null || true
  done
  ip -n "quorate-$name-$2" address add "$1/32" dev eth0
  ip neighbour flush to "$1"
  for node in /run/netns/quorate-*; do
    ip -n "${node##*/}" neighbour flush to "$1" 2>/dev/null || true
  done
  printf '%s: on node %s\n' "$1" "$2"
}

set_ingress() { # NAMESPACE NAME JSON
  kubectl --request-timeout=5s patch service "$2" -n "$1" --subresource=status --type=merge \
    -p "{\"status\":{\"loadBalancer\":{\"ingress\":$3}}}" >/dev/null
}

balance() { # the lines in $state
  local kind namespace service type class wanted policy address _ node ready=() taken=' ' held=() candidates number
  while read -r kind node number; do
    [[ $kind != node || $number != True ]] || ready+=("${node##*-}")
  done <<<"$state"
  while read -r kind namespace service type class wanted policy address _; do
    [[ $kind != service || $address == - ]] || taken+="$address "
  done <<<"$state"

  while read -r kind namespace service type class wanted policy address _; do
    [[ $kind == service ]] || continue
    if [[ $type != LoadBalancer || $class != - ]]; then
      # Another controller may have set its own address here; ours is removed.
      [[ $address != "$prefix".* ]] || set_ingress "$namespace" "$service" null || true
      continue
    fi
    if [[ $address != "$prefix".* ]]; then
      address=
      if [[ $wanted == "$prefix".* ]]; then
        [[ $taken == *" $wanted "* ]] || address=$wanted
      else
        for ((number = 1; number < 255; number++)); do
          if [[ $taken != *" $prefix.$number "* ]]; then
            address=$prefix.$number
            break
          fi
        done
      fi
      if [[ -z $address ]]; then
        printf '%s/%s: no address is free\n' "$namespace" "$service"
        continue
      fi
      set_ingress "$namespace" "$service" "[{\"ip\":\"$address\"}]" || continue
      taken+="$address "
      printf '%s/%s: %s\n' "$namespace" "$service" "$address"
    fi
    candidates=" ${ready[*]} "
    if [[ $policy == Local ]]; then
      candidates=' '
      for node in $(nodes_of_service "$namespace" "$service"); do
        [[ " ${ready[*]} " != *" ${node##*-} "* ]] || candidates+="${node##*-} "
      done
    fi
    held+=("$address")
    number=$(holder_of "$address")
    # It moves only when it has to; without a candidate it stays where it is.
    if [[ -z $number || ($candidates != *" $number "* && $candidates == *[0-9]*) ]]; then
      number=${candidates#"${candidates%%[0-9]*}"}
      number=${number%% *}
      place "$address" "${number:-1}"
    fi
  done <<<"$state"

  for ((node = 1; node <= nodes; node++)); do
    while read -r address; do
      if [[ " ${held[*]} " != *" $address "* ]]; then
        ip -n "quorate-$name-$node" address delete "$address/32" dev eth0
        printf '%s: given back\n' "$address"
      fi
    done < <(ip -n "quorate-$name-$node" -oneline address show dev eth0 | sed -n "s,.* inet \($prefix\.[0-9]*\)/32 .*,\1,p")
  done
}

provision() { # the lines in $state
  local kind namespace claim uid node size mode form volume phase policy
  while read -r kind namespace claim uid node size mode form; do
    [[ $kind == claim ]] || continue
    volume=pvc-$uid
    [[ $state != *$'\n'"volume $volume "* ]] || continue # the controller manager has yet to bind it
    mkdir -p "$folder/volumes/$volume"
    # Of kind `local`, not `hostPath`: kubelet gives it to the pod's fsGroup, as it does for a disk.
    kubectl --request-timeout=5s create -f - >/dev/null <<E || continue
apiVersion: v1
kind: PersistentVolume
metadata:
  name: $volume
  annotations: {pv.kubernetes.io/provisioned-by: quorate.test/folder}
spec:
  capacity: {storage: "$size"}
  accessModes: [$mode]
  volumeMode: $form
  persistentVolumeReclaimPolicy: Delete
  storageClassName: standard
  claimRef: {apiVersion: v1, kind: PersistentVolumeClaim, namespace: $namespace, name: $claim, uid: $uid}
  local: {path: "$folder/volumes/$volume"}
  nodeAffinity:
    required:
      nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [$node]}]}]
E
    printf '%s/%s: %s on %s\n' "$namespace" "$claim" "$volume" "$node"
  done <<<"$state"

  while read -r kind volume phase policy; do
    [[ $kind == volume && $policy == Delete && ($phase == Released || $phase == Failed) ]] || continue
    rm -rf "$folder/volumes/${volume:?}"
    kubectl --request-timeout=5s delete persistentvolume "$volume" --wait=false >/dev/null || continue
    printf '%s: removed\n' "$volume"
  done <<<"$state"
}

# The pipe gets a line whenever one of these changes. Polling alone would cost a busy machine more than the clusters do.
pipe=$folder/pids/.changes
rm -f "$pipe"
mkfifo "$pipe"
exec 3<>"$pipe"
rm -f "$pipe"
for what in 'services --field-selector=spec.type=LoadBalancer' nodes persistentvolumeclaims persistentvolumes; do
  while :; do
    # shellcheck disable=SC2086 # words on purpose
    kubectl get $what --all-namespaces --watch -o name >&3 || true
    sleep 1
  done &
done

timeout=5
while :; do
  if read -r -t $timeout -u 3; then
    while read -r -t 0.1 -u 3; do :; done
  fi
  timeout=5
  state=$(kubectl --request-timeout=5s get services,nodes,persistentvolumeclaims,persistentvolumes --all-namespaces \
    -o "go-template=$template") || continue
  state=$'\n'$state
  provision || printf 'volumes: failed, trying again\n'
  balance || printf 'load balancers: failed, trying again\n'
  # Endpoints are not watched, and a request that has failed is repeated only after the timeout.
  grep -qE '^claim | LoadBalancer .*( Local | -$)' <<<"$state" || timeout=30
done
