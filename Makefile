# The commands that always hold, on a fresh Debian or Ubuntu, as root. `make setup` installs what is missing by name.

CARGO ?= cargo
BIN   := $(or $(CARGO_TARGET_DIR),target)/debug
FAST  := $(or $(CARGO_TARGET_DIR),target)/release

.PHONY: setup build demo test bench deb lint doc clean

setup:
	@tools/setup

build: setup
	@[ -e $(BIN)/testbed ] || echo "building all programs: 5 to 10 minutes on 2 cores, once"
	$(CARGO) build --locked --workspace --bins

# KEEP=1 leaves the cluster up and prints how to talk to it.
demo: build
	$(BIN)/testbed demo $(if $(KEEP),--keep)

test: build
	@tools/setup test
	@if command -v ruby >/dev/null; then ruby vagrant/tests/cluster_test.rb; else echo "skipped: the tests of vagrant/ need ruby"; fi
	$(CARGO) nextest run --locked --workspace

bench:
	@tools/setup bench
	$(CARGO) build --locked --release --bins
	$(FAST)/testbed bench

# A Debian package of the release build, checked: dist/sidekick_VERSION_ARCHITECTURE.deb.
deb: setup
	$(CARGO) build --locked --release --bins
	packaging/check-deb "$$(packaging/deb $(FAST) dist)"

lint:
	@tools/setup lint
	tools/lint-scripts
	$(CARGO) fmt --all --check
	$(CARGO) clippy --locked --workspace --all-targets -- -D warnings
	cd console && npm run --silent lint

doc: setup
	RUSTDOCFLAGS="-D warnings" $(CARGO) doc --locked --workspace --no-deps

clean:
	$(CARGO) clean
