# The commands that always hold, on a fresh Debian or Ubuntu, as root. `make setup` installs what is missing by name.

CARGO ?= cargo
BIN   := $(or $(CARGO_TARGET_DIR),target)/debug
FAST  := $(or $(CARGO_TARGET_DIR),target)/release

.PHONY: setup build demo check test test-long test-release test-templates soak bench deb dist lint doc clean

setup:
	@tools/setup

build:
	@tools/setup build
	@[ -e $(BIN)/testbed ] || echo "building all programs: 5 to 10 minutes on 2 cores, once"
	$(CARGO) build --locked --workspace --bins

# KEEP=1 leaves the cluster up and prints how to talk to it.
# With --workspace the dependencies have the same features for any choice of programs, so that they are built only once.
demo:
	@tools/check-machine
	@tools/setup
	@[ -e $(BIN)/testbed ] || echo "building the programs of the demonstration: 5 to 10 minutes on 2 cores, once"
	$(CARGO) build --locked --workspace --bin sknode --bin skcli --bin testbed
	$(BIN)/testbed demo $(if $(KEEP),--keep)

# The quick loop: format, lints and every test without a lab.
check: lint
	@tools/setup test
	@tools/test --quick

# The packages for the tests are installed during the build.
test: setup
	@tools/setup test & $(CARGO) build --locked --workspace --bins --tests; built=$$?; wait $$! && exit $$built
	@tools/test

# The tests that take too long for `make test`, with the same build. RESUME=1 omits those that have passed with the same programs.
test-long:
	@tools/setup test
	@tools/setup templates
	@tools/test --long $(if $(RESUME),--resume)

# What needs other builds or emulated machines. PART=NAME runs one part.
test-release:
	@tools/test-release $(PART)

# The templates with the applications that they start, also the large ones that `make test` leaves out. One that is missing fails.
test-templates:
	@tools/setup templates
	$(CARGO) build --locked --workspace --bin sknode --bin skcli --bin testbed
	$(BIN)/testbed scenario run templates
	$(BIN)/testbed scenario run templates_large
	$(BIN)/testbed scenario run templates_further
	$(BIN)/testbed scenario run templates_rhel
	$(BIN)/testbed scenario run farm_of_apache
	$(BIN)/testbed scenario run virtual_machine_with_uefi

# Two hours of random faults under PostgreSQL.
soak:
	@tools/setup test
	$(CARGO) build --locked --release --workspace --bin sknode --bin skcli --bin testbed
	$(FAST)/testbed chaos --soak --store --app postgresql --minutes 120 --every 5

# BENCH=--json adds options of `testbed bench`.
bench:
	@tools/setup bench
	$(CARGO) build --locked --release --workspace --bin sknode --bin skcli --bin testbed
	tools/build-release --optimized a4883356
	$(FAST)/testbed bench --seconds 1 --marks 1000000 --scattered-blocks 100000 \
		--regressions --earlier $(FAST)/../earlier/a4883356/release/sknode $(BENCH)

# A Debian package of the release build, checked: dist/sidekick_VERSION_ARCHITECTURE.deb.
deb:
	@tools/setup doc
	$(CARGO) build --locked --release --workspace --bin sknode --bin skcli --bin skconsole
	packaging/check-deb "$$(packaging/deb $(FAST) dist)"

# The deb, the rpm and the tar of the release build with SHA256SUMS, checked, in dist/. It refuses programs that RHEL 9 cannot run.
# Those for arm64 go to dist/arm64, and skcli.exe to dist/windows.
dist:
	@tools/setup dist
	$(CARGO) build --locked --release --workspace --bin sknode --bin skcli --bin skconsole
	packaging/dist $(FAST) dist
	packaging/check-dist dist
	@tools/setup cross
	programs="$$(tools/cross-build arm64)" && packaging/dist "$$programs" dist/arm64
	packaging/check-dist dist/arm64
	programs="$$(tools/cross-build windows)" && install -D -s --strip-program=x86_64-w64-mingw32-strip -t dist/windows "$$programs/skcli.exe"
	cd dist/windows && sha256sum skcli.exe | tee SHA256SUMS

lint:
	@tools/setup lint
	tools/lint-scripts
	tools/check-docs
	$(CARGO) deny --locked --log-level error check licenses bans sources
	$(CARGO) fmt --all --check
	$(CARGO) clippy --locked --workspace --all-targets -- -D warnings
	cd console && npm run --silent lint

# The manual in target/book, and the documentation of the code in target/doc.
doc:
	@tools/setup doc
	tools/build-manual $(or $(CARGO_TARGET_DIR),target)/book
	RUSTDOCFLAGS="-D warnings" $(CARGO) doc --locked --workspace --no-deps

clean:
	$(CARGO) clean
