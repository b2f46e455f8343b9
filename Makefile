# What a person runs. Everything a target needs it brings itself; `make help` lists them.
SHELL := /bin/bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help
export PATH := $(CURDIR)/.tools/bin:$(PATH):/usr/sbin:/sbin

.PHONY: help
help: ## List the targets
	@sed -n 's/^\([a-z0-9-]*\):.*## /\1\t/p' $(firstword $(MAKEFILE_LIST)) | awk -F '\t' '{ printf "  make %-12s %s\n", $$1, $$2 }'

.PHONY: up
up: ## Build, start a three-node cluster on this machine and show VIPs answering
	@scripts/up.sh

.PHONY: test
test: ## Run all unit tests, and one real cluster for each part of the product (root: they make network namespaces)
	@scripts/test.sh short

.PHONY: test-all test-rest
test-all: ## Run those and all other end-to-end tests, on an optimised binary, with a browser and a virtual machine
	@scripts/tools.sh build
	@binary=$$(scripts/e2e-binary.sh); LITEK8S_BIN=$$binary $(MAKE) --keep-going test test-rest
test-rest:
	@scripts/test.sh rest

.PHONY: quick
quick: ## Run the unit tests of one crate: P=store, and T=name for some of them
	@[ -n "$(P)" ] || { echo "name a crate: make quick P=store" >&2; exit 2; }
	@scripts/tools.sh >/dev/null
	@cargo nextest run --locked -p litek8s-features -p $(if $(filter litek8s%,$(P)),$(P),litek8s-$(P)) --lib $(T)

.PHONY: e2e
e2e: ## Build the binary and run the end-to-end tests whose name contains T (root): T=gateways::
	@scripts/tools.sh test
	@cargo build --locked -p litek8s-features -p litek8s
	@LITEK8S_BIN=$$(scripts/target-dir.sh)/debug/litek8s \
		cargo nextest run --locked -p litek8s-features -p litek8s-compat --test e2e $(T)

.PHONY: test-upstream
test-upstream: ## Compare with kube-apiserver (only KIND=Service) and a kubelet, and run the chart under real kubelets (only SCENARIO=one_node)
	@scripts/upstream.sh $(if $(KIND),api --only '$(KIND)',$(if $(SCENARIO),chart --only '$(SCENARIO)'))

# The latest release, 0.4.0.
RELEASE := 476077c0
# Each part has a rule long-PART and a description ABOUT_PART below.
LONG_PARTS := test variants faults load doc readme readme-upgraded chart tutorial recipes ports argo-cd sim sim-mesh sim-vips nemesis upgrade soak vm install hosts windows macos
LONG_PARTS += one-line publish
LONG_PARTS += containers
LONG_PARTS += dev-docker dev-podman dev-vm
LONG_PARTS += lxc
LONG_PARTS += rebuild
LONG_PARTS += roles firewall cluster-file three-machines
LONG_RUN = python3 scripts/long_run.py "$$(scripts/target-dir.sh)/test-long" $(LONG_PARTS) --only $(PARTS)

.PHONY: test-long
test-long: ## Run the long tests that have not yet passed on this commit: only PARTS="sim soak"; AGAIN=1 repeats them
	@scripts/tools.sh >/dev/null
	@$(LONG_RUN) $(if $(AGAIN),--again)

ABOUT_test := Everything in make test-all
ABOUT_variants := The modules named long, except the next two parts
ABOUT_faults := Applications under seeded faults; LITEK8S_FAULTS_MINUTES shortens it
ABOUT_load := An hour of full load, which must move no VIP or pod
ABOUT_doc := All examples in doc comments
ABOUT_readme := The README's commands
ABOUT_readme-upgraded := The README's examples, on a cluster that was upgraded from the latest release
ABOUT_chart := All scenarios of the chart, on upstream Kubernetes
ABOUT_tutorial := The tutorial, through pauses, silences and slow lines
ABOUT_rebuild := The tutorial's VM loses its disk twice, and is rebuilt from a NAS at home and from an S3 server
ABOUT_recipes := The commands and manifests of docs/recipes
ABOUT_ports := A port scan from the internet, the LAN and a pod, compared with doctor's list
ABOUT_argo-cd := Argo CD syncs the tutorial's objects from Git
ABOUT_sim := Raft replicas with faults, in virtual time; SEED repeats a run
ABOUT_sim-mesh := Meshes with faults, in virtual time; SIM_SEED repeats a run
ABOUT_sim-vips := VIPs with faults, in virtual time; SIM_SEED repeats a run
ABOUT_nemesis := Five real servers under faults, for a million writes; LITEK8S_NEMESIS_SEED repeats a run
ABOUT_upgrade := A rolling upgrade from the latest release, while clients write
ABOUT_soak := Faults of VIPs and of a home's network; SEED repeats a run
ABOUT_vm := The kernel's WireGuard, cgroup v2 and NFS, in an emulator
ABOUT_install := Installation by hand and upgrades, on two emulated machines
ABOUT_hosts := Installation, traffic, a power cut and removal, on each kind of emulated host
ABOUT_windows := The Windows command under wine, against a cluster
ABOUT_macos := Both macOS binaries compile and link
ABOUT_one-line := The one-line install, cloud-init and Ansible, on two emulated machines
ABOUT_publish := The release workflow's steps against a local registry, and both install scripts
ABOUT_containers := Nodes in containers, with Docker and with Podman
ABOUT_dev-docker := Dev clusters without root, in Docker
ABOUT_dev-podman := Dev clusters without root, in Podman
ABOUT_dev-vm := Dev clusters without root, in Docker on cgroup v2, in an emulator
ABOUT_lxc := A server with pods in an unprivileged LXC container, on this kernel and in an emulator
ABOUT_roles := Changes of a machine's role under a running pod
ABOUT_firewall := The command that doctor prints for a host's firewall
ABOUT_cluster-file := All scenarios of litek8s cluster: adoption, roles, upgrades, rebuilds, unusual machines and bad input
ABOUT_three-machines := One cluster file installs, upgrades and rebuilds three emulated machines

.PHONY: long-list
long-list: ## List the parts of test-long, and what each tests
	@printf '  %-15s %s\n' $(foreach part,$(LONG_PARTS),$(part) "$(or $(ABOUT_$(part)),$(error ABOUT_$(part) is missing))")

.PHONY: long-report
long-report: ## Show the result of each part of test-long on this commit
	@$(LONG_RUN) --report

# As JSON, for the nightly workflow's matrix.
.PHONY: long-parts
long-parts:
	@python3 -c 'import json, sys; print(json.dumps(sys.argv[1:]))' $(LONG_PARTS)

.PHONY: $(LONG_PARTS:%=long-%)
long-test: test-all
long-sim long-sim-mesh long-sim-vips long-upgrade: long-%: %
long-vm long-install long-hosts: long-%: test-%
# These take an hour or more, so each is a part of its own.
FILTER_faults := test(/^failures::seeded::/)
FILTER_load := test(/^failover::long::neither_load/)
FILTER_variants := not ($(FILTER_faults) | $(FILTER_load))
long-variants long-faults long-load: long-%:
	@scripts/tools.sh long
	@scripts/test.sh --profile long -E '$(FILTER_$*)'
long-lxc:
	@$(MAKE) test-lxc
	@$(MAKE) test-lxc VM=1
long-doc:
	@cargo test --quiet --locked --workspace --doc
long-readme:
	@scripts/tools.sh test
	@python3 compat/test_readme.py
long-readme-upgraded:
	@scripts/tools.sh test
	@scripts/tools.sh tutorial
	@[ -n "$${LITEK8S_BIN:-}" ] || cargo build --quiet --locked -p litek8s-features -p litek8s
	@release=$$(scripts/release-binary.sh $(RELEASE)); \
		python3 compat/test_readme_upgraded.py "$${LITEK8S_BIN:-$$(scripts/target-dir.sh)/debug/litek8s}" "$$release"
long-chart:
	@scripts/upstream.sh chart --long
long-tutorial:
	@$(MAKE) test-tutorial LONG=1
long-cluster-file:
	@$(MAKE) test-cluster-file LONG=1
long-rebuild:
	@scripts/tools.sh rebuild
	@[ -n "$${LITEK8S_BIN:-}" ] || cargo build --quiet --locked -p litek8s-features -p litek8s
	@python3 compat/test_rebuild.py "$${LITEK8S_BIN:-$$(scripts/target-dir.sh)/debug/litek8s}"
long-recipes:
	@scripts/tools.sh recipes
	@[ -n "$${LITEK8S_BIN:-}" ] || cargo build --quiet --locked -p litek8s-features -p litek8s
	@python3 compat/test_recipes.py "$${LITEK8S_BIN:-$$(scripts/target-dir.sh)/debug/litek8s}"
long-ports:
	@scripts/tools.sh tutorial
	@scripts/tools.sh recipes
	@[ -n "$${LITEK8S_BIN:-}" ] || cargo build --quiet --locked -p litek8s-features -p litek8s
	@python3 compat/test_open_ports.py "$${LITEK8S_BIN:-$$(scripts/target-dir.sh)/debug/litek8s}"
long-argo-cd:
	@scripts/tools.sh tutorial
	@scripts/tools.sh long
	@[ -n "$${LITEK8S_BIN:-}" ] || cargo build --quiet --locked -p litek8s-features -p litek8s
	@python3 compat/test_argo_cd.py "$${LITEK8S_BIN:-$$(scripts/target-dir.sh)/debug/litek8s}"
long-windows:
	@scripts/tools.sh laptop
	@[ -n "$${LITEK8S_BIN:-}" ] || cargo build --quiet --locked -p litek8s-features -p litek8s
	@windows=$$(scripts/laptop-binary.sh x86_64-pc-windows-gnu dev); \
		python3 compat/test_windows.py "$${LITEK8S_BIN:-$$(scripts/target-dir.sh)/debug/litek8s}" "$$windows"
	@python3 compat/test_native.py "$${LITEK8S_BIN:-$$(scripts/target-dir.sh)/debug/litek8s}"
long-macos:
	@scripts/tools.sh build
	@for arch in aarch64 x86_64; do scripts/laptop-binary.sh $$arch-apple-darwin dev; done
long-one-line:
	@scripts/tools.sh one-line
	@[ -n "$${LITEK8S_BIN:-}" ] || cargo build --quiet --locked -p litek8s-features -p litek8s
	@PYTHONPATH=compat python3 compat/install/one_line.py "$${LITEK8S_BIN:-$$(scripts/target-dir.sh)/debug/litek8s}"
long-three-machines:
	@scripts/tools.sh three-machines
	@[ -n "$${LITEK8S_BIN:-}" ] || cargo build --release --locked -p litek8s
	@PYTHONPATH=compat python3 compat/install/three_machines.py "$${LITEK8S_BIN:-$$(scripts/target-dir.sh)/release/litek8s}"
long-roles:
	@scripts/tools.sh machines
	@[ -n "$${LITEK8S_BIN:-}" ] || cargo build --quiet --locked -p litek8s-features -p litek8s
	@PYTHONPATH=compat python3 compat/install/role_changes.py "$${LITEK8S_BIN:-$$(scripts/target-dir.sh)/debug/litek8s}"
long-firewall:
	@scripts/tools.sh machines
	@[ -n "$${LITEK8S_BIN:-}" ] || cargo build --quiet --locked -p litek8s-features -p litek8s
	@PYTHONPATH=compat python3 compat/install/firewall_fix.py "$${LITEK8S_BIN:-$$(scripts/target-dir.sh)/debug/litek8s}"
long-publish:
	@scripts/tools.sh publish
	@EVERY_PREFIX=1 python3 scripts/test_install_script.py
	@python3 scripts/test_publish.py
long-containers:
	@scripts/tools.sh engines
	@[ -n "$${LITEK8S_BIN:-}" ] || cargo build --quiet --locked -p litek8s-features -p litek8s
	@python3 compat/test_containers.py "$${LITEK8S_BIN:-$$(scripts/target-dir.sh)/debug/litek8s}"
long-dev-docker long-dev-podman: long-dev-%:
	@scripts/tools.sh engines
	@[ -n "$${LITEK8S_BIN:-}" ] || cargo build --quiet --locked -p litek8s-features -p litek8s
	@python3 compat/test_dev_engines.py $* "$${LITEK8S_BIN:-$$(scripts/target-dir.sh)/debug/litek8s}"
long-dev-vm:
	@scripts/tools.sh engines
	@scripts/tools.sh vm
	@[ -n "$${LITEK8S_BIN:-}" ] || cargo build --quiet --locked --release -p litek8s
	@python3 compat/test_dev_engines.py vm "$${LITEK8S_BIN:-$$(scripts/target-dir.sh)/release/litek8s}"
long-nemesis:
	@$(MAKE) nemesis WRITES=$(or $(WRITES),1000000)
long-soak:
	@$(MAKE) soak STEPS=$(or $(STEPS),600)

.PHONY: test-tutorial
test-tutorial: ## Run docs/tutorial.md and the README's objects on a VM and a home; LONG=1 adds pauses and bad lines
	@scripts/tools.sh tutorial
	@[ -n "$${LITEK8S_BIN:-}" ] || cargo build --quiet --locked -p litek8s-features -p litek8s
	@python3 compat/test_tutorial.py "$${LITEK8S_BIN:-$$(scripts/target-dir.sh)/debug/litek8s}" $(if $(LONG),--long)

.PHONY: test-cluster-file
test-cluster-file: ## Run `litek8s cluster` on machines in namespaces; LONG=1 adds upgrades, rebuilds and more bad input
	@scripts/tools.sh $(if $(LONG),cluster-file,machines)
	@[ -n "$${LITEK8S_BIN:-}" ] || cargo build --quiet --locked -p litek8s-features -p litek8s
	@python3 compat/test_cluster_file.py "$${LITEK8S_BIN:-$$(scripts/target-dir.sh)/debug/litek8s}" $(if $(LONG),--long) $(SCENARIO)

.PHONY: build
build: ## Compile the binary and every test
	@scripts/tools.sh build
	@scripts/build.sh

.PHONY: test-vm
test-vm: ## Test with WireGuard, cgroup v2 and NFS in a virtual machine: the devices, containers, then whole clusters
	@scripts/tools.sh vm
	@scripts/vm.sh
	@scripts/vm.sh --containers
	@scripts/vm.sh --clusters
	@scripts/upstream.sh vm

.PHONY: test-install
test-install: ## Install, upgrade, reboot and uninstall two virtual machines with systemd, as docs/install/by-hand.md says
	@scripts/tools.sh install
	@[ -n "$${LITEK8S_BIN:-}" ] || cargo build --release --locked -p litek8s
	@PYTHONPATH=compat python3 compat/install/two_machines.py "$${LITEK8S_BIN:-$$(scripts/target-dir.sh)/release/litek8s}"

.PHONY: test-lxc
test-lxc: ## Install a server and run pods in an unprivileged LXC container; VM=1 puts it on an emulated host with cgroup v2
	@scripts/tools.sh lxc
	@[ -n "$${LITEK8S_BIN:-}" ] || cargo build --release --locked -p litek8s
	@PYTHONPATH=compat python3 compat/lean_hosts/test_lxc.py "$${LITEK8S_BIN:-$$(scripts/target-dir.sh)/release/litek8s}" $(if $(VM),--vm)

.PHONY: test-hosts
test-hosts: ## Install, serve, lose power and uninstall on each host of compat/install/host_kinds.py (only HOST=arm64)
	@scripts/tools.sh hosts
	@PYTHONPATH=compat python3 compat/install/each_host.py $(HOST)

.PHONY: install
install: ## Build the optimised litek8s command for this machine, and put it into /usr/local/bin, or ~/.local/bin without root
	@scripts/tools.sh build
	@scripts/install-command.sh

.PHONY: dist
dist: tools ## Build for each system that the toolchain has, and write archives, Debian packages, images and chart into dist/
	@scripts/dist.sh

.PHONY: node-image
node-image: ## Build, and write the image that is a node into dist/litek8s-node.tar, for `docker load` or `podman load`
	@scripts/tools.sh build
	@[ -n "$${LITEK8S_BIN:-}" ] || cargo build --release --locked -p litek8s
	@mkdir -p dist
	@python3 scripts/node_image.py "$${LITEK8S_BIN:-$$(scripts/target-dir.sh)/release/litek8s}" dist/litek8s-node.tar

.PHONY: sign
sign: ## Sign the sums in dist/ with the SSH key in the file SIGNING_KEY; RELEASE_URL goes into the install scripts
	@scripts/sign.sh

.PHONY: docs
docs: ## Build the documentation site, with a sidebar and search, into target/site
	@scripts/tools.sh docs
	@python3 scripts/docs_site.py

.PHONY: pictures
pictures: ## Regenerate the README's recording and the screenshot of the web UI in docs/images (root)
	@scripts/tools.sh test
	@[ -n "$${LITEK8S_BIN:-}" ] || cargo build --quiet --locked -p litek8s-features -p litek8s
	@python3 compat/pictures.py "$${LITEK8S_BIN:-$$(scripts/target-dir.sh)/debug/litek8s}" docs/images

.PHONY: fuzz
fuzz: ## Fuzz the parsers for ten minutes a target: TARGET=images, FUZZ_SECONDS=60
	@scripts/tools.sh build
	@fuzz/run.sh $(TARGET)

.PHONY: soak
soak: ## Let everything happen to virtual IPs for a long time: STEPS=3600 (a day and more of it), SEED=7 repeats a run
	@LITEK8S_SOAK_STEPS=$(or $(STEPS),3600) LITEK8S_SOAK_SEED=$(or $(SEED),random) \
		scripts/test.sh --profile soak --no-capture --ignore-default-filter -E 'test(churn_leaves_every_node) | test(outages_leave_one_holder)'

.PHONY: sim
sim: ## Simulate clusters with faults: SEEDS=1000 new ones, or SEED=7 with all its facts
	@scripts/sim.sh $(if $(SEED),--seed $(SEED),$(or $(SEEDS),1000))

.PHONY: nemesis
nemesis: ## Let everything happen to SERVERS=5 real API servers for MINUTES=10, then until WRITES=0 are acknowledged
	@scripts/tools.sh test
	@scripts/nemesis.sh $(or $(MINUTES),10) $(or $(SERVERS),5) $(or $(WRITES),0)

.PHONY: upgrade
upgrade: ## Upgrade three servers and their agents from the latest release, or the commit FROM, while clients write
	@scripts/tools.sh test
	@scripts/upgrade.sh $(or $(FROM),$(RELEASE))

# With `-p litek8s`, the dependencies have the features of the release binary, and are not compiled again.
.PHONY: sim-mesh
sim-mesh: ## Simulate the mesh with SIM_SEEDS seeds (5000), or the one of SIM_SEED
	@SIM_SEEDS=$${SIM_SEEDS:-5000} cargo test --release -q --locked -p litek8s -p litek8s-integration --test simulation -- every_seed

.PHONY: sim-vips
sim-vips: ## Simulate the VIP controller and the agents with SIM_SEEDS seeds (5000), or the one of SIM_SEED
	@SIM_SEEDS=$${SIM_SEEDS:-5000} cargo test -q --locked -p litek8s-features -p litek8s-node-agent --lib -- --nocapture tests::seeds::

.PHONY: check
check: tools ## The checks that need no compiler: format, crate arrows, licences, words, links, chart, Python
	@scripts/verify.sh --no-compile

.PHONY: verify
verify: tools ## Those checks, then generated manifests and clippy; changes nothing
	@scripts/verify.sh

.PHONY: gate
gate: ## Run verify and test, with a cache of the compiled dependencies
	@.ci/run

.PHONY: advisories
advisories: tools ## Check the dependencies against RustSec's advisories, which it downloads
	@cargo deny --locked check advisories

.PHONY: fix
fix: ## Rewrite what verify would refuse and a tool can mend
	@scripts/fix.sh

.PHONY: bench
bench: ## Measure, and rewrite docs/reference/results.md: BENCH_ARGS="--part vip" selects a part
	@scripts/tools.sh bench
	@scripts/tools.sh machines
	@scripts/tools.sh engines
	@cargo build --profile dist --locked -p litek8s -p litek8s-bench
	@scripts/bench.sh "$$(scripts/target-dir.sh)/dist" $(BENCH_ARGS)
	@python3 bench/results_page.py

.PHONY: tools
tools: ## Bring pinned kubectl, Helm and the Debian tools into place
	@scripts/tools.sh

.PHONY: clean
clean: ## Stop every dev cluster left, remove .tools and the build
	@scripts/clean.sh
