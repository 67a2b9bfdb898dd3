# The one door to Conclave's build. `make` alone lists what there is.
# CARGO_TARGET_DIR is respected; every target that compiles the server runs `setup` first, which is quick once it is done.

TARGET_DIR := $(or $(CARGO_TARGET_DIR),target)
# Also if cargo's own configuration names another: the tests look there for what the setup has installed.
export CARGO_TARGET_DIR := $(TARGET_DIR)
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
# How long chaos may go on, from which seed, and with how many nodes (3, 5 and 1 in turns if that is not said).
HOURS ?= 0.33
SEED  ?= 1
NODES ?=
# How many simulated clusters, and the first one's seed (SEED).
SEEDS ?= 1000
# The earlier release that is upgraded: 0.6.0 or a later commit, or any commit with T=together. CONCLAVE_FROM names its program, if you have that.
FROM ?= d8f582c6
# What `make cross` checks.
PLATFORMS ?= windows macos arm64
# The releases of Debian in which `make test-fresh` runs: 12 and 13.
DEBIAN ?= bookworm trixie
# Some tests need the faults, which do nothing until they are turned on: so one build serves all tests. Only `make test-all` adds jemalloc.
TEST_FEATURES := --no-default-features --features conclave-node/planted-bugs,conclave-node/fail-points

.PHONY: help setup build-tools release-tools image-tools try client build optimised package image dist dist-client release-client cross demo docs picture quick verify test test-external test-slow test-all test-setup test-fresh fix bench bench-record fuzz chaos chaos-mutants chaos-crashes soak sim model results upgrade record audit
# Targets share the setup and the build folder. Cargo uses all processors by itself.
.NOTPARALLEL:

help: ## list the targets
	@sed -n 's/^\([a-z-]*\):[^#]*## /\1\t/p' $(MAKEFILE_LIST) | awk -F '\t' '{ printf "  make %-13s %s\n", $$1, $$2 }'

setup: ## install what the build, the tests with outside servers, chaos and the bench need, if it is missing
	@deploy/build/setup "$(VENV)" test-external

build-tools:
	@deploy/build/setup "$(VENV)" try

# The tests use every crate that this compiles (node/src/trial.rs). Selecting one small test makes cargo resolve the tests' features.
define build-trial
@CARGO_BUILD_BUILD_DIR="$(TARGET_DIR)" cargo build --locked --workspace --bin conclave-trial --test tidy $(TEST_FEATURES)
@mkdir -p "$(TRY)" && ln -f "$(TARGET_DIR)/debug/conclave-trial" "$(TRY)/conclave"
endef

try: build-tools ## the shortest way to a program, barely optimised and only to try it: target/try/conclave
	$(build-trial)

client: ## the command line and the agent without the server, not optimised: target/client/conclave
	cargo build --locked --profile client -p conclave-cli --bin conclave-client
	@install "$(TARGET_DIR)/client/conclave-client" "$(TARGET_DIR)/client/conclave"

release-tools:
	@deploy/build/setup "$(VENV)" release

build: release-tools ## build the program: target/release/conclave
	cargo build --locked --release -p conclave-node --bin conclave

optimised: release-tools ## build it as packages have it, with profile-guided optimisation: target/optimised/conclave
	@deploy/build/optimised "$(OPTIMISED)"

package: optimised ## a Debian package and a plain archive: target/package
	@deploy/build/package "$(OPTIMISED)/conclave" "$(TARGET_DIR)/package"

image-tools:
	@deploy/build/setup "$(VENV)" image

image: image-tools $(if $(PROGRAM),,build) ## a container image, without an engine: target/conclave-image.tar; PROGRAM names another build
	@deploy/image/build "$(or $(PROGRAM),$(CONCLAVE))" "$(TARGET_DIR)/conclave-image.tar"

release-client:
	cargo build --locked --release -p conclave-cli --bin conclave-client

# PROGRAM and CLIENT name programs that are built already.
dist: image-tools $(if $(PROGRAM),,optimised) $(if $(CLIENT),,release-client) ## archives, package, image and chart, with checksums and components: target/dist
	@rm -rf "$(TARGET_DIR)/dist"
	@deploy/build/dist "$(TARGET_DIR)/dist" "$(or $(CLIENT),$(CONCLAVE)-client)" "$(or $(PROGRAM),$(OPTIMISED)/conclave)"

dist-client: $(if $(CLIENT),,release-client) ## the same for the client alone, as on macOS; CLIENT may name a program for Windows
	@rm -rf "$(TARGET_DIR)/dist"
	@deploy/build/dist "$(TARGET_DIR)/dist" "$(or $(CLIENT),$(CONCLAVE)-client)"

# The client for Windows needs a server: PROGRAM, or else that of `make try`.
cross: build-tools $(if $(PROGRAM),,$(if $(filter windows,$(PLATFORMS)),try)) ## run the client for Windows under Wine and the server for arm64 under qemu, and compile for macOS; PLATFORMS selects
	@for platform in $(PLATFORMS); do CONCLAVE="$(abspath $(or $(PROGRAM),$(TRY)/conclave))" deploy/build/cross $$platform "$(TARGET_DIR)/cross" || exit; done

demo: ## three nodes, a killed leader, nothing lost: a minute's tour; PROGRAM names another build than that of `make try`
	$(if $(PROGRAM),,@deploy/build/announce demo "$(TARGET_DIR)")
	@echo '== setup'
	@deploy/build/setup "$(VENV)" demo
	$(if $(PROGRAM),,@echo '== build')
	$(if $(PROGRAM),,$(build-trial))
	@echo '== tour'
	@deploy/build/demo "$(or $(PROGRAM),$(TRY)/conclave)" "$(VENV)"

docs: ## the manual as a searchable site, with its links checked: target/docs/site
	@deploy/build/setup "$(VENV)" docs
	@"$(TARGET_DIR)/docs-venv/bin/python" deploy/manual/stage.py "$(TARGET_DIR)/docs"
	"$(TARGET_DIR)/docs-venv/bin/zensical" build --strict --clean --config-file "$(TARGET_DIR)/docs/mkdocs.yml"
	@echo 'To read it at http://127.0.0.1:8000, run: python3 -m http.server --bind 127.0.0.1 --directory "$(TARGET_DIR)/docs/site"'

quick: build-tools ## the unit tests of the crates P, or of those that have changed; T selects tests by name
	@deploy/build/quick "$(P)" "$(T)" $(TEST_FEATURES)

verify: ## format, lints and house rules; changes nothing
	@deploy/build/test $@ "$(VENV)" $(TEST_FEATURES)

test: ## the quick tests that need no outside server, browser or root
	@deploy/build/announce test "$(TARGET_DIR)"
	@deploy/build/test $@ "$(VENV)" $(TEST_FEATURES)

test-external: ## the tests that do; those that cannot run here are counted, and fail with CI=true
	@deploy/build/test $@ "$(VENV)" $(TEST_FEATURES)

test-slow: ## the drills and the longer scripts, which need the same as test-external
	@deploy/build/test $@ "$(VENV)" $(TEST_FEATURES)

test-all: ## verify, all of these, and the rest: the package, Kubernetes, more databases, rustdoc
	@deploy/build/test $@ "$(VENV)" $(TEST_FEATURES) --features conclave-node/full

test-setup: ## the setup of demo and test, and the console's bundling, in a bare Debian 12; needs root or sudo
	@deploy/build/bare-debian bookworm $(foreach purpose,demo test,'CI=true deploy/build/setup target/venv $(purpose) --no-compile')

test-fresh: ## demo and test of the committed code, in a bare Debian of each release in DEBIAN; needs root or sudo
	@status=0; for release in $(DEBIAN); do deploy/build/bare-debian $$release 'CI=true make demo' 'CI=true make test' || status=1; done; exit $$status

picture: setup $(if $(PROGRAM),,try) ## retake the README's picture of the console, in Chromium; PROGRAM names another build
	deploy/build/console bundle
	deploy/build/console journeys "$(or $(PROGRAM),$(TARGET_DIR)/try/conclave)" --proxy --nodes 1 --only '^picture' --write-picture

fix: build-tools ## format and apply the lints' own suggestions
	cargo clippy --locked --workspace --all-targets --fix --allow-dirty --allow-staged $(TEST_FEATURES)
	cargo fmt --all
	deploy/build/console format

bench: setup $(if $(PROGRAM),,build) ## measure Conclave beside OpenBao; PROGRAM names another build
	cargo build --locked --release -p conclave-bench
	@$(TARGET_DIR)/release/conclave-bench --conclave "$(or $(PROGRAM),$(CONCLAVE))" --venv "$(VENV)" $(BENCH_ARGS)

bench-record: setup $(if $(PROGRAM),,build) ## measure again for chaos-tests/BENCHMARKS.md, and write its tables; PARTS selects
	cargo build --locked --release -p conclave-bench
	@python3 chaos-tests/bench/record.py "$(PARTS)" $(TARGET_DIR)/release/conclave-bench --conclave "$(or $(PROGRAM),$(CONCLAVE))" --venv "$(VENV)"

fuzz: build-tools ## FUZZ_SECONDS (30) of libFuzzer on every parser that strangers or peers reach
	@chaos-tests/fuzz/run "$(TARGET_DIR)/fuzz" $(FUZZ_SECONDS) $(FUZZ_TARGETS)

chaos: setup build ## HOURS (0.33) of real clusters, broken in every way while clients work; needs root
	cargo build --locked --release -p conclave-chaos
	@$(TARGET_DIR)/release/conclave-chaos --conclave "$(CONCLAVE)" --venv "$(VENV)" --out "$(TARGET_DIR)/chaos" \
		--hours $(HOURS) --seed $(SEED) $(if $(NODES),--nodes $(NODES)) $(CHAOS_ARGS)

# The first command is the build of `make test`, which makes the server, chaos and the simulation too.
chaos-mutants: setup ## plant one bug after another: a test, chaos or simulation must notice each; needs root
	cargo test --locked --workspace --no-run --message-format=json $(TEST_FEATURES) > "$(TARGET_DIR)/unfit-tests.jsonl"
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
	@from=$${CONCLAVE_FROM:-$$(deploy/build/old-release "$(FROM)" "$(TARGET_DIR)/releases")} && \
		$(TARGET_DIR)/release/conclave-chaos --conclave "$(CONCLAVE)" --venv "$(VENV)" --out "$(TARGET_DIR)/soak/$(SEED)" \
		--soak --from "$$from" --nodes $(or $(NODES),7) --clients 1 --slower $(or $(SLOWER),5) --seed $(SEED) \
		--hours $(if $(filter file,$(origin HOURS)),2,$(HOURS)) $(CHAOS_ARGS)

sim: build-tools ## SEEDS (1000) clusters in simulated time, from SEED on; a seed that fails is repeated by its number
	cargo build --locked --release -p conclave-sim \
		--config profile.release.package.openraft.debug-assertions=true --config profile.release.package.validit.debug-assertions=true
	@$(TARGET_DIR)/release/conclave-sim many --seeds $(SEEDS) --from $(SEED) --out "$(TARGET_DIR)/sim.json" $(SIM_ARGS)

model: build-tools ## check elections, leases, handovers and promotions in every order of events, within bounds
	cargo build --locked --release -p conclave-model
	@bash -o pipefail -c '"$$@" | tee "$$0"' "$(TARGET_DIR)/model.txt" \
		$(TARGET_DIR)/release/conclave-model --large --threads $$(getconf _NPROCESSORS_ONLN) $(MODEL_ARGS)

results: ## write the figures of the last chaos, soak, sim, model and chaos-mutants into chaos-tests/RESULTS.md; PARTS selects
	@python3 chaos-tests/record_results.py "$(TARGET_DIR)" $(SEED) $(PARTS)

upgrade: build-tools ## a cluster of the release FROM (d8f582c6) becomes today's, node by node, while clients work; T selects tests
	cargo test --locked --workspace --test cluster --no-run $(TEST_FEATURES)
	CONCLAVE_FROM=$${CONCLAVE_FROM:-$$(deploy/build/old-release "$(FROM)" "$(TARGET_DIR)/releases")} \
		cargo test --locked --workspace --test cluster $(TEST_FEATURES) \
		upgrade::$(T) -- --ignored --nocapture --test-threads 1

record: setup ## keep what this release stores and offers: RELEASE names its folder below node/tests/released
	CONCLAVE_RELEASE="$(RELEASE)" cargo test --locked --workspace --test cluster a_release_is_recorded -- --ignored
	"$(VENV)/bin/python" node/tests/manual/released_guides.py --record "$(RELEASE)"

audit: build-tools ## licences, sources, bans and, where its database can be reached, advisories
	@deploy/build/audit
