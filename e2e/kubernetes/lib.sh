# shellcheck shell=bash
# What the scripts of this folder share. Sourced, never run.
# On the machine itself a cluster has only its files, its network namespaces and one interface (quorate0):
#   quorate-hub       network namespace with the bridge that represents the network between the clusters
#   quorate-NAME-N    network namespace of node N of cluster NAME; eth0 is on that bridge
#   quorate0          10.99.0.1/16: the link from this machine to the nodes
# Addresses: nodes 10.99.0.<10*INDEX+N>, load balancers 10.99.<INDEX>.1 and up. Pods (10.244.0.0/16) and Services
# (10.96.0.0/16) have the same addresses in every cluster, so that nothing can depend on a flat network unnoticed.

# shellcheck source=e2e/stack/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/../stack/lib.sh"

# shellcheck disable=SC2034 # used by the scripts that source this
here=$root/e2e/kubernetes port=6443
hub=quorate-hub
# kubectl and the CNI plugins look for ip, iptables and runc, which a user's PATH often leaves out.
export PATH=$PATH:/usr/local/sbin:/usr/sbin:/sbin

need_root() { [[ $(id -u) -eq 0 ]] || die "$(basename "$0"): network namespaces need root"; }

# The folder for everything that the clusters write.
run_dir() {
  local dir=${QUORATE_KUBERNETES_DIR:-${TMPDIR:-/tmp}/quorate-kubernetes}
  [[ $dir == /* ]] || die "QUORATE_KUBERNETES_DIR is $dir: an absolute path is needed"
  # A node has a /var and a /run of its own, so it would not see its files there.
  case $(realpath -m "$dir") in
    /var/* | /run/*) die "$dir is below /var or /run, which the nodes do not share: set QUORATE_KUBERNETES_DIR to another folder" ;;
  esac
  realpath -m "$dir"
}
# bed.sh sets the variable.
run=$(run_dir)${QUORATE_BED:+-$QUORATE_BED}

# The folder with kube-apiserver, the other programs of Kubernetes and kubectl: QUORATE_KUBERNETES_BIN, or a build of
# the pinned modules, which takes a quarter of an hour once.
programs_dir() {
  local program
  if [[ -z ${QUORATE_KUBERNETES_BIN:-} ]]; then
    "$stack/build.sh" kubernetes
    return
  fi
  for program in kube-apiserver kube-controller-manager kube-scheduler kubelet kube-proxy kubectl; do
    [[ -x $QUORATE_KUBERNETES_BIN/$program ]] || die "QUORATE_KUBERNETES_BIN is $QUORATE_KUBERNETES_BIN, which has no $program"
  done
  realpath "$QUORATE_KUBERNETES_BIN"
}

# name_images CTR...: gives the images of a node their other names. They are those of the README and of the chart's
# defaults, and one for the next patch of a minor of etcd, of which there is only one image here.
name_images() {
  local image others version
  version=$(sed -n 's/^appVersion: "\?\([^"]*\)"\?$/\1/p' "$root/charts/quorate/Chart.yaml")
  for image in $("$@" images list --quiet); do
    case $image in
      quorate.test/etcd:*[0-9]) others=("$image-again" "gcr.io/etcd-development/etcd:v${image#*:}") ;;
      quorate.test/quorate:dev | */quorate/quorate:"$version") others=("quorate.test/quorate:$version") ;;
      *) continue ;;
    esac
    "$@" images tag --force "$image" "${others[@]}" >/dev/null || die "containerd does not name $image again"
  done
}

# What `cluster.sh up` recorded about a cluster.
read_cluster() { # FOLDER
  # shellcheck disable=SC2034
  index=0 nodes=0 programs='' etcd='' images='' variant=''
  # shellcheck source=/dev/null
  source "$1/cluster"
}

# locked COMMAND...: runs COMMAND under the lock of all cluster scripts. A process that it leaves would keep the lock.
locked() {
  mkdir -p "$run"
  (
    # The last cluster that goes down removes the folder, perhaps just now.
    { exec 9>"$run/.lock"; } 2>/dev/null || { mkdir -p "$run" && exec 9>"$run/.lock"; }
    flock -w 60 9 || die "$run/.lock: another run holds it for more than a minute"
    "$@"
  )
}

# --- processes, each identified by its pid and its start time: a pid alone may be reused

started_at() { # PID -> ticks since boot, or nothing if there is no such process or only its remains
  local stat fields
  { stat=$(<"/proc/$1/stat"); } 2>/dev/null || return 0
  read -ra fields <<<"${stat##*) }" # the name before it may hold spaces
  [[ ${fields[0]} == Z ]] || printf '%s' "${fields[19]}"
}

running() { # FILE: does the process run that this file names?
  local pid start
  [[ -f $1 ]] && read -r pid start <"$1" && [[ -n $start && $(started_at "$pid") == "$start" ]]
}

# launch FOLDER PROGRAM COMMAND...: starts COMMAND in its own session and records its pid in FOLDER/pids/PROGRAM.
# COMMAND must keep its pid (nsenter, setsid and unshare without --fork do).
launch() {
  local folder=$1 program=$2 pid
  shift 2
  ! running "$folder/pids/$program" || die "$program of $(basename "$folder") runs already"
  printf '=== %s %s\n' "$(date -u +%FT%TZ)" "$1" >>"$folder/logs/$program.log"
  (
    # The caller may wait for the end of a pipe that this process inherited, and must not wait for this process.
    for fd in /proc/"$BASHPID"/fd/*; do
      fd=${fd##*/}
      [[ $fd -le 2 || $fd -eq 255 ]] || eval "exec $fd>&-"
    done
    # The variable marks the process for leftovers.sh.
    QUORATE_KUBERNETES=$folder exec setsid "$@" </dev/null >>"$folder/logs/$program.log" 2>&1
  ) &
  pid=$!
  printf '%s %s\n' "$pid" "$(started_at "$pid")" >"$folder/pids/$program"
}

# finish SIGNAL SECONDS FILE...: sends SIGNAL to the processes that these files name, and SIGKILL to those that still
# run SECONDS later; returns when all have ended.
finish() {
  local signal=$1 patience=$2 file pid left tries
  shift 2
  for file in "$@"; do
    ! running "$file" || { read -r pid _ <"$file" && kill -s "$signal" "$pid" 2>/dev/null; } || true
  done
  for ((tries = 0; ; tries++)); do
    left=()
    for file in "$@"; do
      if running "$file"; then left+=("$file"); else rm -f "$file"; fi
    done
    [[ ${#left[@]} -gt 0 ]] || return 0
    if ((tries == patience * 20)); then
      for file in "${left[@]}"; do
        { read -r pid _ <"$file" && kill -s KILL "$pid" 2>/dev/null; } || true
      done
    fi
    ((tries < patience * 20 + 400)) || die "pids in ${left[*]} do not end, 20 s after SIGKILL"
    sleep 0.05
  done
}

# within SECONDS WHAT COMMAND...: repeats COMMAND until it succeeds.
within() {
  local seconds=$1 what=$2 end=$((SECONDS + $1))
  shift 2
  until "$@"; do
    ((SECONDS < end)) || die "$what: not within $seconds s"
    sleep 0.25
  done
}

# --- the network between the clusters

hub_up() { # call it locked
  if ip netns list | grep -q "^$hub\b"; then
    [[ -e $run/.hub ]] && return 0
    die "the network namespace $hub belongs to clusters of another folder: take them down with its QUORATE_KUBERNETES_DIR"
  fi
  if [[ -n $(ip route show root 10.99.0.0/16) ]]; then
    die "this machine has a route into 10.99.0.0/16, which the clusters use: remove it, see ip route show root 10.99.0.0/16"
  fi
  # `ip netns` mounts this folder and never unmounts it.
  [[ -e /run/netns ]] || : >"$run/.netns"
  : >"$run/.hub"
  ip netns add $hub
  ip -n $hub link add wan type bridge
  ip -n $hub link set wan up
  ip link add quorate0 type veth peer name machine netns $hub
  ip -n $hub link set machine master wan up
  ip address add 10.99.0.1/16 dev quorate0
  ip link set quorate0 up
  # Pods and hosts get equal shares of busy processors. With less, an etcd would wait behind the dozens of programs of
  # three clusters, or API servers and kubelets would answer nothing for minutes.
  weigh_cgroup "$pods" 100
  weigh_cgroup "$hosts_cgroup" 100
}

# All containers are below this cgroup.
pods=quorate-kubernetes${QUORATE_BED:+-$QUORATE_BED}
# The control planes and the programs of the nodes are in this one.
hosts_cgroup=$pods-hosts

# A cgroup in every hierarchy, with all controllers.
make_cgroups() { # FOLDER
  local mount at part file
  for mount in /sys/fs/cgroup /sys/fs/cgroup/*; do
    [[ -f $mount/cgroup.procs && $(stat -c %m "$mount") == "$mount" ]] || continue
    at=$mount
    for part in ${1//\// }; do
      [[ $mount != /sys/fs/cgroup ]] || sed 's/[^ ][^ ]*/+&/g' "$at/cgroup.controllers" >"$at/cgroup.subtree_control"
      mkdir -p "$at/$part"
      for file in cpuset.cpus cpuset.mems; do # cgroup v1 starts without any
        [[ -f $at/cgroup.controllers || ! -f $at/$file ]] || cat "$at/$file" >"$at/$part/$file"
      done
      at=$at/$part
    done
  done
}

# cpu_cgroup NAME: its folder in the hierarchy that shares the processors.
cpu_cgroup() {
  if [[ -d /sys/fs/cgroup/cpu ]]; then echo "/sys/fs/cgroup/cpu/$1"; else echo "/sys/fs/cgroup/$1"; fi
}

# weigh_cgroup NAME PERCENT: creates it with so much of the greatest weight. Its processes keep that in new sessions too.
weigh_cgroup() {
  local folder
  folder=$(cpu_cgroup "$1")
  mkdir -p "$folder"
  if [[ -d /sys/fs/cgroup/cpu ]]; then
    echo $((262144 * $2 / 100)) >"$folder/cpu.shares"
  else
    echo +cpu >/sys/fs/cgroup/cgroup.subtree_control
    echo $((100 * $2)) >"$folder/cpu.weight"
  fi
}

hub_down() { # call it locked; only the last cluster removes the network
  local cluster
  for cluster in "$run"/*/cluster; do
    [[ ! -e $cluster ]] || return 0
  done
  [[ -e $run/.hub ]] || return 0
  ip link delete quorate0 2>/dev/null || true
  ip netns delete $hub 2>/dev/null || true
  if [[ -e $run/.netns && -z $(ls -A /run/netns 2>/dev/null) ]]; then
    umount /run/netns 2>/dev/null || true
    rmdir /run/netns 2>/dev/null || true
  fi
  rmdir_cgroups "$pods"
  rmdir_cgroups "$hosts_cgroup"
  rm -f "$run/.hub" "$run/.netns" "$run/kubeconfig"
}

# The cgroups below a folder of every hierarchy: one with cgroup v2, one per controller with v1. The kernel releases the
# last process with a delay, so call this after the processes have ended; it retries for a while.
rmdir_cgroups() { # FOLDER
  local mount tries
  for mount in /sys/fs/cgroup /sys/fs/cgroup/*; do
    for ((tries = 0; tries < 40; tries++)); do
      [[ -d $mount/$1 ]] || break
      find "$mount/$1" -depth -type d -exec rmdir {} + 2>/dev/null || sleep 0.1
    done
  done
}

# One file with a context for each cluster that is up.
write_kubeconfig() { # call it locked
  local file files=
  for file in "$run"/*/admin.kubeconfig; do
    [[ ! -e $file ]] || files+=${files:+:}$file
  done
  [[ -n $files ]] || { rm -f "$run/kubeconfig"; return 0; }
  KUBECONFIG=$files "$1" config view --flatten >"$run/.kubeconfig.part"
  chmod 600 "$run/.kubeconfig.part"
  mv "$run/.kubeconfig.part" "$run/kubeconfig"
}
