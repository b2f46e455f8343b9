# What a person runs. Everything a target needs it brings itself; `make help` lists them.
SHELL := /bin/bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help
export PATH := $(CURDIR)/.tools/bin:$(PATH):/usr/sbin:/sbin

.PHONY: help
help: ## List the targets
	@sed -n 's/^\([a-z-]*\):.*## /\1\t/p' $(firstword $(MAKEFILE_LIST)) | awk -F '\t' '{ printf "  make %-12s %s\n", $$1, $$2 }'

.PHONY: up
up: ## Build, start a three-node cluster on this machine and show VIPs answering
	@scripts/up.sh

.PHONY: test
test: ## Run every test (root: the tests make network namespaces)
	@scripts/tools.sh test
	@scripts/test.sh

.PHONY: test-vm
test-vm: ## Test with the kernel's WireGuard in a virtual machine: the devices, then whole clusters
	@scripts/tools.sh vm
	@scripts/vm.sh
	@scripts/vm.sh --clusters

.PHONY: soak
soak: ## Let everything happen to virtual IPs for a long time: STEPS=3600 (a day and more of it), SEED=7 repeats a run
	@scripts/tools.sh test
	@LITEK8S_SOAK_STEPS=$(or $(STEPS),3600) LITEK8S_SOAK_SEED=$(or $(SEED),random) \
		scripts/test.sh --profile soak --no-capture -E 'test(churn_leaves_every_node)'

.PHONY: sim
sim: ## Simulate clusters with faults: SEEDS=1000 new ones, or SEED=7 with all its facts
	@scripts/sim.sh $(if $(SEED),--seed $(SEED),$(or $(SEEDS),1000))

.PHONY: nemesis
nemesis: ## Let everything happen to SERVERS=5 real API servers for MINUTES=10, while clients write
	@scripts/tools.sh test
	@scripts/nemesis.sh $(or $(MINUTES),10) $(or $(SERVERS),5)

.PHONY: sim-mesh
sim-mesh: ## Simulate the mesh with SIM_SEEDS seeds (5000), or the one of SIM_SEED
	@SIM_SEEDS=$${SIM_SEEDS:-5000} cargo test --release -q -p litek8s-plan --test simulation -- every_seed

.PHONY: verify
verify: tools ## Read-only gate: format, lints, crate arrows, manifests, licences, words, links
	@scripts/verify.sh

.PHONY: fix
fix: ## Rewrite what verify would refuse and a tool can mend
	@scripts/fix.sh

.PHONY: bench
bench: ## Measure against the targets, results in bench/results/
	@scripts/tools.sh bench
	@cargo build --release -p litek8s -p litek8s-bench
	@built=$$(scripts/target-dir.sh)/release; "$$built/litek8s-bench" --binary "$$built/litek8s" $(BENCH_ARGS)

.PHONY: tools
tools: ## Bring pinned kubectl, Helm and the Debian tools into place
	@scripts/tools.sh

.PHONY: clean
clean: ## Stop every dev cluster left, remove .tools and the build
	@scripts/clean.sh
