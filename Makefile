# `make` prints what there is. Each target installs what it needs (e2e/stack/setup.sh).
.DEFAULT_GOAL := help
.PHONY: help check test test-all test-load verdict measure lint setup demo try operations day2 compat scenarios reports bad-input hostile test-snapshot \
  test-backup test-core sim histories mutants exhaustive chaos bench-plan bench-agent bench-gateway bench-peers bench-stall bench-backup fuzz fmt gen check-gen etcd \
  images kubernetes-up kubernetes-down e2e-kubernetes e2e-kubernetes-backup e2e-gardener test-rbac lint-charts dist test-dist clean

# Arguments of the program behind a target, the number of simulated histories, the minors of etcd to build.
ARGS ?=
N ?= 20000
MINORS ?= 3.5 3.6 3.7
# How many minutes `make chaos` goes on.
MIN ?= 20
# How long `make fuzz` goes on.
SECONDS ?= 600
# After how many minutes `make test-all` and `make test-load` stop; empty = when nothing is left.
MINUTES ?=
# The clusters of kubernetes-up, and how many nodes each has.
CLUSTERS ?= east west north
NODES ?= 1

help:
	@awk -F ':.*## ' '/^##@ / { printf "\n%s\n", substr($$0, 5) } /^[a-z0-9-]+:.*## / { printf "  make %-22s %s\n", $$1, $$2 }' \
	  $(firstword $(MAKEFILE_LIST))

##@ For daily work (docs/internals/testing.md)

check: ## Unit tests of the decisions and of every crate with uncommitted changes
	@e2e/stack/check.sh $(ARGS)

test: ## All unit tests and the quick cases, with a real etcd. Any one case: make test ARGS=membership::replace::a_wiped_follower
	@e2e/stack/test.sh gate $(ARGS)

test-all: ## Every case without a result for the present code; hours, in any pieces: make test-all MINUTES=30. More: ARGS=--help
	@e2e/stack/test-all.sh $(if $(MINUTES),--minutes '$(MINUTES)') $(ARGS)

test-load: ## The same for the tier for load, which is due before a release
	@e2e/stack/test-all.sh --load $(if $(MINUTES),--minutes '$(MINUTES)') $(ARGS)

verdict: ## What is proven for the present code, and what is missing, failed, unreliable or old. Every name: ARGS=--verbose
	@e2e/stack/verdict.sh $(ARGS)

measure: ## The figures with a limit, apart from those on Kubernetes, on an idle machine. One measurement: make measure ARGS=day2
	@e2e/stack/measure.sh $(ARGS)

lint: ## Format, clippy, licences, banned crates, purity of core, generated files
	@e2e/stack/lint.sh $(ARGS)

##@ Building and trying

setup: ## Install what building, testing and linting need (apt for system packages, a cache for the tools)
	@e2e/stack/setup.sh >/dev/null

demo: ## Three sites with a real etcd on this machine: make demo ARGS="--once -o json"
	@e2e/stack/demo.sh $(ARGS)

try: ## Three Kubernetes clusters on this machine, with quorate and one etcd; make kubernetes-down removes them
	@e2e/stack/try.sh

fmt: ## Format every Rust file
	@cargo fmt --all

gen: ## Write every generated file (CRDs, values schema, reference pages)
	@e2e/stack/gen.sh

check-gen: ## Fail if a generated file is not current
	@e2e/stack/gen.sh --check

etcd: ## Build etcd into the cache: make etcd MINORS="3.5 3.6 3.7"
	@e2e/stack/build.sh $(MINORS)

images: ## Image archives of quorate, etcd and what a cluster needs, into target/images: make images ARGS="quorate pause"
	@e2e/kubernetes/images.sh $(ARGS)

dist: ## Release packages, in target/dist: programs, a Debian package, images, charts
	@e2e/stack/dist.sh $(ARGS)

kubernetes-up: ## Real Kubernetes clusters on this machine: make kubernetes-up CLUSTERS="east west north" NODES=1
	@CLUSTERS="$(CLUSTERS)" NODES="$(NODES)" e2e/kubernetes/up.sh

kubernetes-down: ## Stop them, and fail if anything is left behind
	@e2e/kubernetes/down.sh

clean: ## Remove what cargo built here (the cache outside the tree stays)
	@cargo clean

##@ Parts of make test-all and make measure, and longer searches; the last line of each is JSON

operations: ## Every operation on every minor of etcd, with a writer: make operations ARGS=swap
	@e2e/stack/test.sh operations $(ARGS)

day2: ## Planned work on a running etcd, with a writer and a lease holder
	@e2e/stack/test.sh day2 $(ARGS)

compat: ## The released program at one site and today's at the others
	@e2e/stack/test.sh compat $(ARGS)

scenarios: ## The failures of the scenario list on every minor: make scenarios ARGS=s41
	@e2e/stack/test.sh scenarios $(ARGS)

reports: ## Problems that users of etcd have reported, on every minor
	@e2e/stack/test.sh reports $(ARGS)

bad-input: ## Trust and bad input against running binaries
	@e2e/stack/test.sh bad-input $(ARGS)

hostile: ## An attacker with the certificate of one site, another tenant, and users with limited rights
	@e2e/stack/test.sh hostile $(ARGS)

test-snapshot: ## Backups on every minor and with every kind of store
	@e2e/stack/test.sh snapshot $(ARGS)

test-backup: ## The same, and the backups that federations make by themselves
	@e2e/stack/test.sh backup $(ARGS)

test-core: check ## The same as make check

sim: ## N simulated histories with faults: make sim N=20000 ARGS="--seed 42 --trace"
	@e2e/stack/sim.sh --histories $(N) $(ARGS)

histories: ## N histories of accidents in a model of Kubernetes: make histories N=10000; one again: N=1 SEED=42
	@e2e/stack/histories.sh $(N) $(SEED)

mutants: ## Which mistakes in the decisions no test would notice; everything anew: ARGS=--all
	@e2e/stack/proof.sh mutants $(ARGS)

exhaustive: ## Every small cluster with every desired state: each step keeps the rules, each plan ends
	@e2e/stack/proof.sh exhaustive

chaos: ## Five sites with a real etcd under faults: make chaos MIN=20 SEED=42
	@e2e/stack/chaos.sh --minutes $(MIN) $(if $(SEED),--seed $(SEED)) $(ARGS)

bench-plan: ## How long the planner takes for a decision
	@e2e/stack/bench-plan.sh $(ARGS)

bench-agent: ## One agent with 1,000 idle federations, a quarter of an hour; short: ARGS="--federations 50 --settle 30 --measure 60"
	@e2e/tools/bench_agent/run.sh $(ARGS)

bench-gateway: ## The gateway beside a direct connection and HAProxy, a few minutes; short: ARGS="--puts 1000 --snapshots 1"
	@e2e/tools/bench_gateway/run.sh $(ARGS)

bench-peers: ## Raft through the supervisors beside members that dial directly, five minutes
	@e2e/stack/bench-peers.sh $(ARGS)

bench-stall: ## A large etcd with quorate beside the same one without, half an hour; short: ARGS="--mib 100 --leases 2000 --seconds 90"
	@e2e/stack/bench-stall.sh $(ARGS)

bench-backup: ## Restore, compaction, full snapshot beside those of etcd-backup-restore, half an hour; short: ARGS="-mib 100 -runs 1"
	@e2e/stack/bench-backup.sh $(ARGS)

fuzz: ## Any bytes for every parser of what comes from outside: make fuzz SECONDS=600
	@e2e/stack/fuzz.sh $(SECONDS)

test-dist: ## Install and run the packages of make dist outside the checkout
	@e2e/stack/test-dist.sh $(ARGS)

e2e-kubernetes: ## Agents as pods in three real clusters: make e2e-kubernetes ARGS=losses
	@e2e/stack/kubernetes.sh $(ARGS)

e2e-kubernetes-backup: ## Backup and restore in three real clusters
	@e2e/stack/kubernetes.sh kubernetes::backups::

e2e-gardener: ## gardenlet's own code, of two minors of Gardener, against quorate in a real cluster
	@e2e/stack/gardener.sh $(ARGS)

test-rbac: e2e-kubernetes ## The same as make e2e-kubernetes, in which each case checks the permissions of the agents

lint-charts: ## The charts under real helm: lint, schema, goldens, permissions, alerts
	@e2e/charts/lint.sh
