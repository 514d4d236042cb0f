# The public commands. CARGO_TARGET_DIR is honoured everywhere.
CARGO  ?= cargo
TARGET := $(or $(CARGO_TARGET_DIR),$(CURDIR)/target)

.PHONY: setup install deb demo test chaos failover drills migrations differential release check fmt bench

setup:
	@./deploy/setup

# --workspace although one binary is wanted: cargo unifies features over what is selected, and a selection of its own
# would compile RocksDB once more than the tests do.
release: setup
	$(CARGO) build --release --locked --workspace --bin meridian

# As root, after `make release`: the program with the user and the configuration of its systemd units.
install:
	./deploy/install $(TARGET)/release/meridian

# A Debian package, whose name is printed.
deb: release
	./deploy/setup deb
	./deploy/debian/build

demo: release
	$(TARGET)/release/meridian demo

# One profile for everything: RocksDB is compiled once, and the simulation wants optimised code. Programs and tests are
# built in one command, and always from the whole workspace: another selection would get other features of third-party
# crates, and compile all of SQL again. The planted bugs come apart, so that no other test is built with the feature that
# holds them. Then the simulation: the same seeds every time, and as many new ones as fit into a minute; a failing one
# is printed with its replay.
test: setup
	$(CARGO) build --release --locked --workspace --exclude meridian-sim-planted --bins --tests
	$(CARGO) test --release --locked --workspace --exclude meridian-sim-planted
	$(CARGO) test --release --locked --workspace --test 'planted_*'
	$(TARGET)/release/meridian sim --seed 1 --count 250 --quiet
	$(TARGET)/release/meridian sim --for 60s

# On demand: every workload under every fault on real processes and on the network between them, the drill of
# backups, a cluster that grows to 5 GB (needs 30 GB of disk), and the time without writes after SIGKILL of a leader.
chaos: release
	$(CARGO) build --release --locked --workspace --bin chaos
	$(TARGET)/release/chaos run
	$(TARGET)/release/chaos network
	$(TARGET)/release/chaos backup
	$(TARGET)/release/chaos growth

failover: release
	$(CARGO) build --release --locked --workspace --bin chaos
	$(TARGET)/release/chaos failover

# On demand: the operator's pages of docs, followed in a fresh folder, moves between Meridian and PostgreSQL under load,
# a change stream read by psycopg2 (needs python3-psycopg2), backups in object stores (need minio and azurite), the files for
# Compose and Kubernetes (docs/running.md says what they need), the console in a browser (needs chromium), and an upgrade from
# the release before.
drills: release
	./deploy/drills/manual
	./deploy/drills/postgres
	./deploy/drills/psycopg2
	./deploy/drills/s3
	./deploy/drills/gs
	./deploy/drills/azure key
	./deploy/drills/azure signature
	./deploy/drills/compose
	./deploy/drills/kubernetes
	./deploy/drills/console
	./deploy/drills/upgrade "$$(./deploy/release-before)"

# On demand: migration tools as they come, on a cluster and on PostgreSQL. Needs python3 with pip, and npm, and fetches the tools.
migrations: release
	./deploy/migrations/run

# On demand: random statements, new ones for a minute, whose answers have to be PostgreSQL's.
differential: release
	$(CARGO) build --release --locked --workspace --bin differential
	./deploy/differential

check: setup
	$(CARGO) fmt --all --check
	$(CARGO) clippy --release --locked --workspace --all-targets -- -D warnings

fmt:
	$(CARGO) fmt --all

bench: setup
	$(CARGO) bench --locked -p meridian-benches
