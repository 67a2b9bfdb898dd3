# The one door to Conclave's build. `make` alone lists what there is.
# CARGO_TARGET_DIR is respected; every target that compiles the server runs `setup` first, which is quick once it is done.

TARGET_DIR := $(or $(CARGO_TARGET_DIR),target)
CONCLAVE   := $(TARGET_DIR)/release/conclave
TRY        := $(TARGET_DIR)/try
OPTIMISED  := $(TARGET_DIR)/optimised
VENV       := $(TARGET_DIR)/venv
# Servers that are built to be broken stay apart from those that people use.
UNFIT      := $(TARGET_DIR)/unfit
# The crates of `make quick`, and a part of the names of its tests.
P ?=
T ?=
# Seconds for each fuzz target, and which: all if none is named.
FUZZ_SECONDS ?= 30
FUZZ_TARGETS ?=
# How long chaos may go on, from which seed, and with how many nodes (3 and 5 in turns if that is not said).
HOURS ?= 0.33
SEED  ?= 1
NODES ?=
# How many simulated clusters, and the first one's seed (SEED).
SEEDS ?= 1000
# The earlier release that is upgraded: any commit of this history. CONCLAVE_FROM names its program, if you have that.
FROM ?= 107a14b3
# What `make cross` checks.
PLATFORMS ?= macos arm64
# The client needs no setup, so the ccache of .cargo/config.toml may be missing.
PLAIN_CC = $(if $(shell command -v ccache),,CC="$(CC)" CXX="$(CXX)")

.PHONY: help setup build-tools try client build optimised package image dist dist-client release-client cross demo quick verify test test-all fix bench fuzz chaos chaos-mutants chaos-crashes soak sim upgrade record audit

help: ## list the targets
	@sed -n 's/^\([a-z-]*\):[^#]*## /\1\t/p' $(MAKEFILE_LIST) | awk -F '\t' '{ printf "  make %-13s %s\n", $$1, $$2 }'

setup: ## install what the build and `make test` need, if it is missing
	@deploy/setup "$(VENV)" test

build-tools:
	@deploy/setup "$(VENV)" build

try: build-tools ## the shortest way to a program, not optimised and only to try it: target/try/conclave
	cargo build --locked --profile try --no-default-features -p conclave-node --bin conclave

client: ## the command line and the agent without the server, not optimised: target/client/conclave
	$(PLAIN_CC) cargo build --locked --profile client -p conclave-cli --bin conclave-client
	@install "$(TARGET_DIR)/client/conclave-client" "$(TARGET_DIR)/client/conclave"

build: build-tools ## build the program: target/release/conclave
	cargo build --locked --release -p conclave-node --bin conclave

optimised: build-tools ## build it as packages have it, a fifth faster, by two builds: target/optimised/conclave
	@deploy/optimised "$(OPTIMISED)"

package: optimised ## a Debian package and a plain archive: target/package
	@deploy/package "$(OPTIMISED)/conclave" "$(TARGET_DIR)/package"

image: $(if $(PROGRAM),,build) ## a container image, without an engine: target/conclave-image.tar; PROGRAM names another build
	@deploy/setup "$(VENV)" image
	@deploy/image/build "$(or $(PROGRAM),$(CONCLAVE))" "$(TARGET_DIR)/conclave-image.tar"

release-client:
	$(PLAIN_CC) cargo build --locked --release -p conclave-cli --bin conclave-client

# PROGRAM and CLIENT name programs that are built already.
dist: $(if $(PROGRAM),,optimised) $(if $(CLIENT),,release-client) ## archives, package, image and chart, with checksums and components: target/dist
	@deploy/setup "$(VENV)" image
	@rm -rf "$(TARGET_DIR)/dist"
	@deploy/dist "$(TARGET_DIR)/dist" "$(or $(CLIENT),$(CONCLAVE)-client)" "$(or $(PROGRAM),$(OPTIMISED)/conclave)"

dist-client: $(if $(CLIENT),,release-client) ## the same for the client alone, as on macOS
	@rm -rf "$(TARGET_DIR)/dist"
	@deploy/dist "$(TARGET_DIR)/dist" "$(or $(CLIENT),$(CONCLAVE)-client)"

cross: build-tools ## compile the client for macOS, and run the server for arm64 under qemu; PLATFORMS selects
	@for platform in $(PLATFORMS); do deploy/cross $$platform "$(TARGET_DIR)/cross" || exit; done

# It uses the release build if there is one, and does not wait for one otherwise.
demo: $(if $(wildcard $(CONCLAVE)),build,try) ## three nodes, a killed leader, nothing lost: a minute's tour
	@deploy/setup "$(VENV)" demo
	deploy/demo "$(if $(filter build,$^),$(CONCLAVE),$(TRY)/conclave)" "$(VENV)"

# Some tests need the features, which do nothing until they are turned on: so one build serves all tests.
quick: build-tools ## the unit tests of the crates P, or of those that have changed; T selects tests by name
	@deploy/quick "$(P)" "$(T)" --features conclave-node/planted-bugs,conclave-node/fail-points

verify: ## format, lints and house rules; changes nothing
	@deploy/test $@ "$(VENV)" --features conclave-node/planted-bugs,conclave-node/fail-points

test: ## the tests, without the lints; those that cannot run here are counted, and fail with CI=true
	@deploy/test $@ "$(VENV)" --features conclave-node/planted-bugs,conclave-node/fail-points

test-all: ## verify, test, and what is slow: the package, Kubernetes, a browser, more databases, rustdoc
	@deploy/test $@ "$(VENV)" --features conclave-node/planted-bugs,conclave-node/fail-points

fix: setup ## format and apply the lints' own suggestions
	cargo clippy --locked --workspace --all-targets --fix --allow-dirty --allow-staged \
		--features conclave-node/planted-bugs,conclave-node/fail-points
	cargo fmt --all
	deploy/console format

bench: setup $(if $(PROGRAM),,build) ## measure Conclave beside OpenBao; PROGRAM names another build
	cargo build --locked --release -p conclave-bench
	@$(TARGET_DIR)/release/conclave-bench --conclave "$(or $(PROGRAM),$(CONCLAVE))" --venv "$(VENV)" $(BENCH_ARGS)

fuzz: setup ## FUZZ_SECONDS (30) of libFuzzer on every parser that strangers or peers reach
	@chaos-tests/fuzz/run "$(TARGET_DIR)/fuzz" $(FUZZ_SECONDS) $(FUZZ_TARGETS)

chaos: setup build ## HOURS (0.33) of real clusters, broken in every way while clients work; needs root
	cargo build --locked --release -p conclave-chaos
	@$(TARGET_DIR)/release/conclave-chaos --conclave "$(CONCLAVE)" --venv "$(VENV)" --out "$(TARGET_DIR)/chaos" \
		--hours $(HOURS) --seed $(SEED) $(if $(NODES),--nodes $(NODES)) $(CHAOS_ARGS)

# The first command is the build of `make test`, which makes the server, chaos and the simulation too.
chaos-mutants: setup ## plant one bug after another: a test, chaos or simulation must notice each; needs root
	cargo test --locked --workspace --no-run --message-format=json \
		--features conclave-node/planted-bugs,conclave-node/fail-points > "$(TARGET_DIR)/unfit-tests.jsonl"
	cargo build --locked --bin conclave-mutants
	@$(TARGET_DIR)/debug/conclave-mutants --conclave "$(TARGET_DIR)/debug/conclave" --out "$(TARGET_DIR)/mutants" \
		--tests "$(TARGET_DIR)/unfit-tests.jsonl" --chaos "$(TARGET_DIR)/debug/conclave-chaos" \
		--sim "$(TARGET_DIR)/debug/conclave-sim" --seed $(SEED) $(MUTANTS_ARGS)

chaos-crashes: setup ## HOURS (0.33) of nodes that end or lose their power at every durable step; needs root
	cargo build --locked --target-dir "$(UNFIT)" --bin conclave --features conclave-node/fail-points
	cargo build --locked --bin conclave-chaos
	@$(TARGET_DIR)/debug/conclave-chaos --conclave "$(UNFIT)/debug/conclave" --venv "$(VENV)" --out "$(TARGET_DIR)/crashes" \
		--crash-points all --nodes $(or $(NODES),3) --hours $(HOURS) --seed $(SEED) --run-seconds 900 $(CHAOS_ARGS)

soak: setup build ## one cluster of seven lives for HOURS (2) after an upgrade from FROM, and nothing may grow; needs root
	cargo build --locked --release -p conclave-chaos
	@from=$${CONCLAVE_FROM:-$$(deploy/release "$(FROM)" "$(TARGET_DIR)/releases")} && \
		$(TARGET_DIR)/release/conclave-chaos --conclave "$(CONCLAVE)" --venv "$(VENV)" --out "$(TARGET_DIR)/soak/$(SEED)" \
		--soak --from "$$from" --nodes $(or $(NODES),7) --clients 1 --slower $(or $(SLOWER),5) --seed $(SEED) \
		--hours $(if $(filter file,$(origin HOURS)),2,$(HOURS)) $(CHAOS_ARGS)

sim: setup ## SEEDS (1000) clusters in simulated time, from SEED on; a seed that fails is repeated by its number
	cargo build --locked --release -p conclave-sim
	@$(TARGET_DIR)/release/conclave-sim many --seeds $(SEEDS) --from $(SEED) --out "$(TARGET_DIR)/sim.json" $(SIM_ARGS)

upgrade: setup ## a cluster of the release FROM (107a14b3) becomes today's, node by node, while clients work
	cargo test --locked --workspace --test cluster --no-run --features conclave-node/planted-bugs,conclave-node/fail-points
	CONCLAVE_FROM=$${CONCLAVE_FROM:-$$(deploy/release "$(FROM)" "$(TARGET_DIR)/releases")} \
		cargo test --locked --workspace --test cluster --features conclave-node/planted-bugs,conclave-node/fail-points \
		upgrade:: -- --ignored --nocapture --test-threads 1

record: setup ## keep what this release stores and offers: RELEASE names its folder below node/tests/released
	CONCLAVE_RELEASE="$(RELEASE)" cargo test --locked --workspace --test cluster a_release_is_recorded -- --ignored

audit: setup ## licences, sources, bans and, where its database can be reached, advisories
	@deploy/audit
