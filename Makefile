# What one does with this project. A Rust toolchain and a C++ compiler are all that is needed: what else the targets need,
# they install (scripts/setup.sh). The demo and the tests have profiles that compile fast; the other targets share the release profile.

CARGO ?= cargo
ONLY ?=
export PATH := $(PATH):$(shell scripts/tools.sh)
CACHED_LIBCLANG := $(shell scripts/setup.sh cached-libclang)
ifneq ($(CACHED_LIBCLANG),)
export LIBCLANG_PATH := $(CACHED_LIBCLANG)
export BINDGEN_EXTRA_CLANG_ARGS := -I$(shell cc -print-file-name=include)
endif
ifeq ($(shell uname -s),Darwin)
export PROTOC ?= $(CURDIR)/scripts/protoc.sh
endif

.PHONY: help help-demos help-benches help-stress upgrade demo digits flights hopper chat finetune models gpu shop agents postgres paper pictures setup check gate test bench benchmarks graphs programs instructions compile-cost profile services libraries guide crates first-builds publishable failover recovery flushing peers soak model interleavings sim sim-scale sim-recovery sim-maintenance sim-autoscaling sim-entities sim-workflows sim-chat chaos chaos-gcs hosts deployments platforms fuzz verify fix

# Lists the targets that have this word between the two signs before their description.
list = @grep -E '^[a-z-]+:.*\#$(1)\# ' Makefile | sed -E 's/^([a-z-]+):.*\#$(1)\# /  make \1\t/' | expand -t 24

help:
	$(call list,)

demo: ## Train PPO on a cluster of three processes that loses a node, serve the policy over HTTP, and play an episode.
	$(CARGO) run --profile demo -p cartpole

digits: #demos# Train and serve a small digit recogniser on a cluster of three processes, one of which is killed half-way.
	$(CARGO) run --profile demo -p digits

flights: #demos# Prepare a year of flights, tune a model in Python, predict and serve; ARGS=--cluster loses one of two nodes.
	python=$$(scripts/python.sh) && data=$$(scripts/flights.sh) && ACTINIC_PYTHON=$$python \
		$(CARGO) run --profile demo -p flights -- "$$data" $(or $(CARGO_TARGET_DIR),target)/flights $(ARGS)

hopper: #demos# Tune and train PPO on MuJoCo's Hopper, on a cluster that loses a node, and serve the policy; ARGS=--help for its options.
	python=$$(scripts/python.sh) && ACTINIC_PYTHON=$$python $(CARGO) run --profile demo -p hopper -- $(ARGS)

chat: #demos# Stream an answer of SmolLM2, from the Hugging Face hub; ASK="a question".
	$(CARGO) run --profile demo -p actinic-models -- chat "$${ASK:-What is the capital of France?}"

MODEL_PEERS = $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/actinic-peers/models
MODELS = $(or $(CARGO_TARGET_DIR),target)/demo/actinic-models

finetune: setup #demos# Fine-tune MiniLM with PyTorch on two nodes, lose one, and serve the model. It installs about 2 GB.
	@benches/models/install.sh "$(MODEL_PEERS)"
	ACTINIC_PYTHON="$(MODEL_PEERS)/bin/python" $(CARGO) run --profile demo -p finetune

models: finetune #demos# Check embeddings, chat, training, weights and curves beside OpenAI's client, transformers, PyTorch and TensorBoard.
	"$(MODEL_PEERS)/bin/python" benches/models/torchrun.py $(or $(CARGO_TARGET_DIR),target)/demo/finetune
	$(CARGO) build --profile demo -p actinic-models
	"$(MODEL_PEERS)/bin/python" benches/models/services.py $(MODELS)
	"$(MODEL_PEERS)/bin/python" benches/models/convnet.py $(MODELS)
	@CARGO="$(CARGO)" scripts/setup.sh nextest
	"$(MODEL_PEERS)/bin/python" benches/models/interop.py scripts/test.sh --test train interop::
	$(CARGO) build --release --config benches/page.toml -p actinic-bench-models
	ACTINIC_PYTHON="$(MODEL_PEERS)/bin/python" $(RELEASE)/actinic-bench-models $(ONLY)

gpu: #benches# The checks and benchmarks with PyTorch on a GPU; ONLY=check picks sections, PROGRAM=path runs an executable that was built elsewhere.
	@CARGO="$(CARGO)" PROGRAM="$(PROGRAM)" benches/models/gpu.sh $(ONLY)

shop: #demos# Three replicas of a shop on PostgreSQL take orders through a kill, a crash of the database, a canary and a rollback.
	@scripts/setup.sh services
	$(CARGO) build --profile demo -p shop-service
	$(CARGO) run --profile demo -p shop-service --bin shop-drill

agents: #demos# A web service indexes a document with tasks, and streams the answer of a small language model about it.
	$(CARGO) build --profile demo --no-default-features -p actinic-models -p agents
	examples/agents/demo.sh $(or $(CARGO_TARGET_DIR),target)/demo

setup:
	@scripts/setup.sh

# What needs RocksDB, an optimised build or minutes is left to `make test`.
check: ## The fast loop: clippy on the libraries, and the tests of all cores, without RocksDB; P=node for one crate, ONLY=name for some of its tests.
	@CARGO="$(CARGO)" scripts/check.sh $(if $(P),$(P) $(ONLY))

gate: setup ## Format, clippy, ruff, mypy, rustdoc, and the library without its default features.
	@CARGO="$(CARGO)" scripts/gate.sh

test: setup ## Every test and example; GATE=yes runs the gate beside them, BENCHES=yes adds the short form of each benchmark.
	@CARGO="$(CARGO)" scripts/setup.sh nextest
	@scripts/setup.sh network
	@scripts/setup.sh browser
	@CARGO="$(CARGO)" scripts/test.sh

bench: setup ## The bench table, then the figures of recovery; ONLY=pattern picks rows, ALLOCATOR=system leaves mimalloc out.
	@scripts/setup.sh redis
	ONLY="$(ONLY)" $(CARGO) run --release -p actinic-bench $(if $(filter system,$(ALLOCATOR)),--no-default-features)
	$(if $(ONLY),,$(CARGO) run --release -p actinic-bench $(if $(filter system,$(ALLOCATOR)),--no-default-features) -- --recovery)
	$(if $(ONLY),,@$(MAKE) --no-print-directory services libraries instructions PEERS=no)

ALL_PEERS = $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/actinic-peers
RELEASE = $(or $(CARGO_TARGET_DIR),target)/release
MEASURED = $(addprefix -p actinic-,bench bench-graphs bench-libraries bench-programs bench-services paper)

benchmarks: setup #benches# Measure beside the peers five times over, and write docs/BENCHMARKS.md and the figures of the README.
	@scripts/setup.sh redis
	@scripts/setup.sh services
	@benches/libraries/peers/install.sh "$(LIBRARY_PEERS)"
	@benches/graphs/peers/install.sh "$(GRAPH_PEERS)"
	@benches/services/peers/install.sh "$(DBOS_FOLDER)"
	mkdir -p $(RELEASE) && $(CARGO) build --release --config benches/page.toml $(MEASURED) --message-format json-render-diagnostics >$(RELEASE)/build.json
	benches/page.py $(RELEASE) --peers "$(ALL_PEERS)"

GRAPH_PEERS = $(ALL_PEERS)/graphs

graphs: #benches# Task Bench beside rayon, OpenMPI, Ray and Dask; ONLY=stencil picks graphs, PEERS=no leaves the last three out; writes graphs.svg.
	$(if $(filter no,$(PEERS)),,@benches/graphs/peers/install.sh "$(GRAPH_PEERS)")
	$(CARGO) run --release -p actinic-bench-graphs -- --only "$(ONLY)" --plot graphs.svg $(if $(filter no,$(PEERS)),,--peers "$(GRAPH_PEERS)")

# Otherwise rustix takes the address of the vDSO from the kernel, and valgrind has unmapped it.
PROGRAMS = $(CARGO) run --release -p actinic-bench-programs --features rustix/use-libc-auxv --

programs: #benches# Actor programs beside Actix, kameo and ractor, `f.map` beside rayon, and idle nodes; ONLY=actors, awaits, map, idle, shards or jobs.
	$(PROGRAMS) $(ONLY)

instructions: #benches# Count the instructions of one task and one call, and compare them with the stored figures.
	@scripts/setup.sh valgrind
	$(PROGRAMS) instructions

LIBRARY = $(CARGO) build -p actinic --lib --message-format json-render-diagnostics

first-builds: #benches# The first release build of a small program with each crate, beside Actix.
	@CARGO="$(CARGO)" tests/crates/first_builds.py $(ONLY)

compile-cost: setup #benches# What a method, a class and an application of 100 methods cost the compiler, beside Actix.
	$(LIBRARY) --all-features | benches/compile_cost.py lines rebuild
	$(LIBRARY) --no-default-features --release | benches/compile_cost.py release

profile: setup #benches# Where the time of one row of the bench goes, without its set-up; ROW="actor calls, one at a time". Needs perf.
	$(CARGO) build --release -p actinic-bench
	@scripts/profile.sh $(or $(CARGO_TARGET_DIR),target)/release/actinic-bench "$(ROW)"

services: #benches# Entities, durable calls, reminders and web handlers beside their floors; ONLY=web picks a section, POSTGRES_URL adds that store.
	@scripts/setup.sh services
	$(CARGO) run --release -p actinic-bench-services -- $(ONLY)

DBOS_FOLDER = $(ALL_PEERS)/dbos

postgres: #benches# Durable calls beside a transaction for each request, and workflows beside DBOS; on POSTGRES_URL, or a temporary database.
	@scripts/setup.sh services
	@benches/services/peers/install.sh "$(DBOS_FOLDER)"
	DBOS_FOLDER="$(DBOS_FOLDER)" $(CARGO) run --release -p actinic-bench-services -- postgres

LIBRARY_PEERS = $(ALL_PEERS)/libraries

libraries: #benches# Serving and data beside Ray Serve, Ray Data, Polars and DataFusion; ONLY=serve, data, tpch or pool; PEERS=no leaves those out.
	@scripts/setup.sh services
	$(if $(filter no,$(PEERS)),,@benches/libraries/peers/install.sh "$(LIBRARY_PEERS)")
	ACTINIC_PYTHON=$$(scripts/python.sh) $(CARGO) run --release -p actinic-bench-libraries -- $(ONLY) $(if $(filter no,$(PEERS)),,--peers "$(LIBRARY_PEERS)")

upgrade: setup ## Upgrade a real cluster and a real service from the latest release.
	@CARGO="$(CARGO)" scripts/upgrade.sh

guide: ## The guide as a book in target/guide; installs mdBook if it is missing.
	@command -v mdbook >/dev/null || $(CARGO) install --locked mdbook
	mdbook build docs/guide

crates: ## One program with each of the three crates, both providers of TLS, and each feature alone.
	@CARGO="$(CARGO)" tests/crates/check.py $(ONLY)

publishable: setup ## The checks before a release: packages, the README's task graph as a user builds it, macOS, licences, size of the command.
	@CARGO="$(CARGO)" scripts/publishable.sh

failover: setup #benches# What a client of the control store waits while its leader is killed, paused or cut off; writes failover.svg.
	$(CARGO) run --release -p actinic-bench -- --failover

recovery: setup #benches# What the loss of nodes costs chains of tasks and actors, beside Ray's paper; writes recovery.svg.
	$(CARGO) run --release -p actinic-bench -- --recovery

flushing: setup #benches# Memory and disk of the control store under 50 million tasks; TASKS=n, REPLICAS=n; writes flushing.svg.
	$(CARGO) run --release -p actinic-bench -- --flushing --tasks $(or $(TASKS),50000000) --replicas $(or $(REPLICAS),1)

peers: setup #benches# Side by side with Ray on this machine; installs it in a folder of its own (see benches/peers/README.md).
	ONLY="$(ONLY)" benches/peers/run.sh

PEERS_FOLDER = $(ALL_PEERS)/paper

paper: setup #benches# The figures and tables of Ray's paper as paper/index.html; ONLY=12a,tune picks sections, PEERS=no leaves other tools out.
	$(if $(filter no,$(PEERS)),,@benches/paper/peers/install.sh "$(PEERS_FOLDER)")
	$(CARGO) build --release -p actinic-bench -p actinic-scale -p actinic-paper
	ACTINIC_PYTHON=$$(scripts/python.sh) \
		$(or $(CARGO_TARGET_DIR),target)/release/actinic-paper $(if $(ONLY),--only $(ONLY)) $(if $(filter no,$(PEERS)),,--peers "$(PEERS_FOLDER)")

pictures: #benches# Make the pictures of the README again, in docs/pictures.
	@scripts/setup.sh browser
	$(CARGO) build --release -p cartpole -p actinic -p actinic-examples --no-default-features --features actinic/cli --bins --example dashboard
	scripts/pictures.py $(or $(CARGO_TARGET_DIR),target)/release

soak: setup #stress# Everything at once for ten minutes; FOR=seconds for another time.
	ACTINIC_SOAK_SECONDS=$(or $(FOR),600) $(CARGO) test -p actinic --release --test soak -- --nocapture

model: #stress# Random programs against the public API, checked by a sequential model; FOR=seconds for another time, SEED=x for the same ones.
	$(CARGO) run --release -p actinic-model -- --seconds $(or $(FOR),600) --seed $(or $(SEED),$(shell date +%s))
	$(CARGO) run --release -p actinic-model -- --machine losses --seconds $(or $(FOR),600) --seed $(or $(SEED),$(shell date +%s))

interleavings: #stress# The concurrent data structures in all orders of their operations; PREEMPTIONS=n for a deeper search.
	LOOM_MAX_PREEMPTIONS=$(or $(PREEMPTIONS),3) $(CARGO) test --release -p actinic-actors-engine --lib -- --nocapture interleavings

sim: setup #stress# The replicated control store under 10,000 seeds of faults; SEEDS=n for others, SEED=x replays one.
	ACTINIC_SIM_SEEDS=$(or $(SEEDS),10000) ACTINIC_SIM_SEED=$(SEED) $(CARGO) test --release -p actinic-gcs --features suite \
		--test sim -- --nocapture

sim-scale: #stress# The schedulers in virtual time, as up to 1,000 nodes; NODES=10000 for more, SEED=x, SEEDS=n of random trouble; writes sim-scale-*.svg.
	$(CARGO) run --release -p actinic-scale -- --seed $(or $(SEED),1) --nodes $(or $(NODES),1000) --seeds $(or $(SEEDS),1000)

sim-recovery: #stress# Actors, lineage and the control store under 10,000 seeds of losses, then nine known bugs; SEEDS=n, SEED=x.
	$(CARGO) run --release -p actinic-scale -- recovery --seed $(or $(SEED),1) --seeds $(or $(SEEDS),10000)

sim-maintenance: #stress# The control store and detached actors under 10,000 seeds of overlapping drains, restarts, failed disks and losses of power; SEEDS=n, SEED=x.
	$(CARGO) run --release -p actinic-scale -- maintenance --seed $(or $(SEED),1) --seeds $(or $(SEEDS),10000)

sim-autoscaling: #stress# The autoscaler under 2,000 seeds of failing launches, lost nodes, stuck drains and restarts; SEEDS=n, SEED=x.
	$(CARGO) run --release -p actinic-scale -- autoscaling --seed $(or $(SEED),1) --seeds $(or $(SEEDS),2000)

SIMULATED = --release --no-default-features --features calendar,simulation,web,workflows

sim-entities: #stress# Entities on three replicas under 10,000 seeds of faults, then past bugs; SEEDS=n, SEED=x replays one.
	ACTINIC_SIM_SEEDS=$(or $(SEEDS),10000) ACTINIC_SIM_SEED=$(SEED) $(CARGO) test -p actinic $(SIMULATED) --test simulation entities_keep_their_rules
	$(if $(SEED),,CARGO="$(CARGO)" scripts/past_bugs.py $(SIMULATED))

sim-workflows: #stress# Generated workflows under 10,000 seeds of edits, rollbacks, retries and faults; SEEDS=n, SEED=x replays one.
	ACTINIC_SIM_SEEDS=$(or $(SEEDS),10000) ACTINIC_SIM_SEED=$(SEED) $(CARGO) test -p actinic $(SIMULATED) --test simulation -- edited_workflows workflows_need_no_options long_steps_keep

sim-chat: #stress# The chat with plain session actors, and its durable room, each under 1,000 seeds of faults; SEEDS=n, SEED=x replays one.
	ACTINIC_SIM_SEEDS=$(or $(SEEDS),1000) ACTINIC_SIM_SEED=$(SEED) $(CARGO) test -p actinic $(SIMULATED) --test simulation -- chat:: rooms::

chaos: setup #stress# Kills, pauses, cuts and a full disk under tasks, objects, streams and actors for ten minutes; FOR=seconds, SEED=x. Needs root.
	@scripts/setup.sh network
	ACTINIC_CHAOS_SECONDS=$(or $(FOR),600) ACTINIC_CHAOS_SEED=$(or $(SEED),$(shell date +%s)) $(CARGO) test -p actinic --release \
		--test cluster hosts::chaos:: -- --nocapture

chaos-gcs: setup #stress# Replicas of the control store as processes, killed for a minute; FOR=seconds for another time, SEED=x for the same choices.
	ACTINIC_CHAOS_SECONDS=$(or $(FOR),60) ACTINIC_CHAOS_SEED=$(SEED) $(CARGO) test --release -p actinic-gcs-tests -- --nocapture

hosts: setup #stress# Clusters across network namespaces: cuts, lost packets, narrow and slow links. Needs root.
	@scripts/setup.sh network
	$(CARGO) test -p actinic --release --test cluster hosts:: -- --nocapture

deployments: setup ## `srun actinic run` on a real Slurm, and the Helm chart on a real API server; ONLY=slurm, chart or chart-ipv6. Needs root.
	@CARGO="$(CARGO)" scripts/deployments.sh $(ONLY)

platforms: setup #stress# Tests for aarch64 under qemu, and a job in the image of deploy/Dockerfile; ONLY=arm or image. Needs root.
	@CARGO="$(CARGO)" scripts/platforms.sh $(ONLY)

# The fuzzers' own package is outside of the workspace; `make verify` checks its types, without libFuzzer, on any toolchain.
fuzz: setup #stress# Every decoder under any bytes for a minute; FOR=seconds for another time, DECODER=name for one of them.
	@CARGO="$(CARGO)" $(if $(DECODER),DECODER="$(DECODER)") scripts/fuzz.sh $(or $(FOR),60)

verify: ## What CI runs, and the short benchmarks, the fuzzers' types and the licences; changes nothing.
	@$(MAKE) --no-print-directory test GATE=yes BENCHES=yes
	@CARGO="$(CARGO)" scripts/verify.sh

fix: setup ## Format, and let clippy mend what it can.
	$(CARGO) fmt --all
	$(CARGO) clippy --fix --allow-dirty --allow-staged --release --workspace --all-targets

help-demos: ## List the further demos: digits, flights, MuJoCo, language models and a shop.
	$(call list,demos)

help-benches: ## List the further benchmarks.
	$(call list,benches)

help-stress: ## List the long simulations, chaos tests and fuzzers.
	$(call list,stress)
