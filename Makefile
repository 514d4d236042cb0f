# The public commands. CARGO_TARGET_DIR is honoured everywhere.
CARGO  ?= cargo
TARGET := $(or $(CARGO_TARGET_DIR),$(CURDIR)/target)
PHASE  := ./tools/phase
TESTS  := env CARGO=$(CARGO) ./sql-tests/test

# Every build selects the same crates. Cargo unifies features over the selection, and another one would compile all of
# SQL again. The benches bring features of their own.
CRATES := --locked --workspace --exclude meridian-benches
# The build that `demo` and the tests share. It has the planted bugs, switched off (docs/decisions/0007).
DEMO   := --profile demo $(CRATES) --features planted-bugs

.PHONY: setup release install deb dist demo t slt test test-all chaos failover drills migrations applications differential regression variants hunt check clippy fmt bench figures docs
.PHONY: lint lint-rust lint-python lint-workflows

# The balancers' packages bring daemons, so a mere build does not install them.
setup:
	@./tools/setup $(if $(filter setup,$(MAKECMDGOALS)),balancer)

# LAYOUT=off saves the minutes of the second step (docs/decisions/0103).
release: setup
	@$(PHASE) "release build" $(CARGO) build --release $(CRATES) --bin meridian
	@test "$(LAYOUT)" = off || $(PHASE) "code layout" ./tools/layout/run $(TARGET)/release/meridian || \
		echo 'The release is built without its code layout. It works, but short transactions take 1.5 times the processor time.' >&2

# As root, after `make release`: the program with the user and the configuration of its systemd units.
install:
	./deploy/install $(TARGET)/release/meridian

# A Debian package, whose name is printed.
deb: release
	./tools/setup deb
	./deploy/debian/build

# The tarball, the Debian package and the wheel, with their checksums, in $(TARGET)/dist.
dist: release
	@test "$(LAYOUT)" = off || $(TARGET)/release/meridian version | grep -qF '(code laid out)' || \
		{ echo 'The release has no code layout. `make dist LAYOUT=off` packs it all the same.' >&2; exit 1; }
	@./tools/setup dist
	@$(PHASE) packages ./deploy/dist/build $(TARGET)/release/meridian $(TARGET)/dist

demo: setup
	@$(PHASE) "demo build" $(CARGO) build $(DEMO) --bin meridian
	@echo 'This is the demo build, which compiles quickly. `make release` builds a server that runs quicker.' >&2
	$(TARGET)/demo/meridian demo

# The loop for editing: the test, SQL file, drill or phase T on an unoptimised, incremental build. A has its arguments.
t: setup
	@$(TESTS) one "$(T)" $(A)

slt: T = $(F)
slt: t

# Unit tests, SQL files and a few seeds. A phase that has passed on the same inputs runs again only with AGAIN=1.
TIERS := quick
test: setup
	@$(PHASE) "make test" $(TESTS) tiers $(TIERS)

# Also the faults of real processes, the planted bugs and all seeds.
test-all: setup
	@$(PHASE) "make test-all" $(TESTS) tiers quick full

# On demand: more seeds of the simulations, every workload under every fault on real processes and on the network
# between them, the drills of backups and of a standby, and a cluster that grows to 5 GB (needs 30 GB of disk).
chaos: release
	$(TARGET)/release/meridian sim --seed 1 --count 250 --quiet
	$(TARGET)/release/meridian sim --seed 1 --count 50 --quiet --faults all,misses
	$(TARGET)/release/meridian sim --for 60s
	MORE_SEEDS=1 $(CARGO) test --release $(CRATES) --exclude meridian-sim-planted --test whole_nodes
	MERIDIAN_BACKUP_SEEDS=100 $(CARGO) test --release $(CRATES) --exclude meridian-sim-planted --test sessions random_backups
	for route in template extended limited pipelined prepared; do MERIDIAN_ROUTE=$$route $(CARGO) test --release $(CRATES) \
		--exclude meridian-sim-planted --test processes -- sql_files_answer isolation_anomalies levels:: || exit; done
	MERIDIAN_MODEL_SECONDS=1800 $(CARGO) test --release --locked -p meridian-storage-rocksdb --lib agrees_with_a_model
	$(CARGO) build --release $(CRATES) --bin chaos --bin differential --bin slt
	$(TARGET)/release/chaos run
	$(TARGET)/release/chaos network
	for seed in 1 2; do $(TARGET)/release/chaos outages 10 $$seed || exit; done
	for seed in 1 2 3; do $(TARGET)/release/chaos regions $$seed || exit; done
	./sql-tests/drills/hunt 1 3 --replay sql-tests/hunt/plans/archives.json
	$(TARGET)/release/chaos standby
	$(TARGET)/release/chaos available
	$(TARGET)/release/chaos growth
	./sql-tests/differential scripts 1 100
	./sql-tests/differential dumps 1 40
	./sql-tests/differential imports 1 40
	./sql-tests/differential fuzz 3600
	./sql-tests/drills/hunt 1 10 --replay sql-tests/hunt/plans/operators.json
	./sql-tests/drills/power --losses 30
	./sql-tests/drills/power --encrypted --losses 30
	./sql-tests/drills/at_rest --rows 100000 --kills 10
	./sql-tests/drills/hunt 1 24 --replay sql-tests/hunt/plans/blocks.json
	./sql-tests/drills/hunt 1 20 --replay sql-tests/hunt/plans/alterations-long.json
	./sql-tests/variants/run wrapped:family statements scripts --seeds 1-20
	./sql-tests/drills/hunt 1 6 --replay sql-tests/hunt/plans/families-long.json
	./sql-tests/variants/run wrapped:regional files
	./sql-tests/drills/residence
	./sql-tests/drills/growth
	./sql-tests/drills/memory
	./sql-tests/drills/size
	./sql-tests/drills/steady
	./sql-tests/drills/bits 300000 30
	./sql-tests/drills/bits --encrypted 300000 30
	./sql-tests/drills/hunt 1 34 --replay sql-tests/hunt/plans/streams.json
	./sql-tests/drills/joins 2 3000
	./sql-tests/differential surroundings 1 1000 $$(cat sql-tests/random-scripts/surrounded.everywhere)
	./sql-tests/differential surroundings 1 1000 printed_definition $$(cat sql-tests/random-scripts/surrounded.printed)

# On demand: the time without writes after SIGKILL of a leader.
failover: release
	$(CARGO) build --release $(CRATES) --bin chaos
	$(TARGET)/release/chaos failover

# On demand, and before a release: the phases of sql-tests/phases/catalog.py for which CI has no time. They are the
# upgrade, most drills, the comparisons with PostgreSQL, and the slow outside cases. A has words of their names.
drills: $(if $(MERIDIAN_BIN),,release)
	@./tools/setup drills
	$(if $(MERIDIAN_BIN),,$(CARGO) build --release $(CRATES) --bin bank --bin differential --bin slt --bin withdraw)
	@$(PHASE) "make drills" $(TESTS) drills $(A)

# On demand: migration tools as they come, on a cluster and on PostgreSQL, also under load. Needs python3 with pip, and
# npm, and fetches the tools.
migrations: release
	./sql-tests/migrations/run

# On demand: real programs, which it installs. A has names and options: see docs/internals/application-tests.md.
applications: $(if $(MERIDIAN_BIN),,release)
	./sql-tests/applications/run $(A)

# On demand: random statements, new ones for a minute, whose answers have to be PostgreSQL's.
differential: release
	$(CARGO) build --release $(CRATES) --bin differential
	./sql-tests/differential

# On demand: the share of PostgreSQL's regression statements that get its answer. SOURCE is PostgreSQL's source tree, and
# VERSION its major version, 18 or 15. A has scripts and options: see `sql-tests/differential regression --help`.
VERSION := 18
ifneq ($(filter regression,$(MAKECMDGOALS)),)
$(if $(and $(SOURCE),$(wildcard $(SOURCE)/.)),,$(error SOURCE must name PostgreSQL's source tree: see https://www.postgresql.org/ftp/source/))
$(if $(filter 15 18,$(VERSION)),,$(error VERSION must be 15 or 18))
endif
regression: $(if $(MERIDIAN_BIN),,release)
	$(if $(POSTGRES_BIN)$(filter 15,$(VERSION)),,./sql-tests/beside-18) ./sql-tests/differential regression "$(SOURCE)" $(A)

# On demand: the tests in circumstances that must change no answer. A has variants, files and seeds. Only the demo
# build can vary its thresholds.
variants: setup
	@./tools/setup ci
	@$(PHASE) "demo build" $(CARGO) build $(DEMO) --bin meridian --bin slt --bin differential
	@MERIDIAN_BIN=$(TARGET)/demo/meridian ./sql-tests/variants/run $(A)

# On demand: features, faults and small thresholds meet, beside PostgreSQL. A has seeds and options.
hunt: setup
	@./tools/setup ci
	@$(PHASE) "demo build" $(CARGO) build $(DEMO) --bin meridian
	@MERIDIAN_BIN=$(TARGET)/demo/meridian ./sql-tests/drills/hunt $(A)

check: lint clippy

# The checks that compile nothing.
lint: lint-rust lint-python lint-workflows

# A test that knows the clone which compiled it fails in the next one; `package_folder` in cluster.rs falls back on that
# clone for programs only.
lint-rust: setup
	@! git grep -n 'env!("CARGO_MANIFEST_DIR")' -- '*.rs' ':!sql-tests/src/cluster.rs' || \
		{ echo 'read CARGO_MANIFEST_DIR when the test runs, with std::env::var' >&2; exit 1; }
	$(CARGO) fmt --all --check

lint-python:
	@./tools/setup check
	./tools/lint-python

lint-workflows:
	./tools/lint-workflows

# The second run checks the code as a release has it, without the planted bugs. The bench keeps all other features.
# It leaves out the crates whose tests would switch the bugs on; their libraries are still checked.
clippy: setup
	$(CARGO) clippy --profile demo --locked --keep-going --workspace --all-targets -- -D warnings
	$(CARGO) clippy --profile demo --locked --workspace --exclude meridian-sim-planted --exclude meridian-session \
		--bin meridian --bench store -- -D warnings

# The manual as a site in $(TARGET)/site, with its links checked, and the paths in docs and comments. A=serve serves it.
docs:
	@./tools/setup check
	./tools/paths.py
	./tools/site/build $(A)

fmt:
	$(CARGO) fmt --all

bench: setup
	$(CARGO) bench --locked -p meridian-benches

# On demand: measures docs/reference/performance.md, and writes its tables and the README's. A has sections and options.
figures: $(if $(MERIDIAN_BIN),,release)
	@./tools/setup figures
	./benches/figures.py $(A)
