# Selects the Rust that CI and releases are built with. Source it.
#
# Each Rust release adds lints, and warnings are errors in CI, so a floating compiler would fail an unchanged
# commit. There is no `rust-toolchain.toml`, because it would make every checkout download this version.
pinned_rust=1.100.1

has_pinned_rust() {
    rustc --version | grep -qF "rustc $pinned_rust " && cargo fmt --version && cargo clippy --version
}

[ ! -f "$HOME/.cargo/env" ] || . "$HOME/.cargo/env"
if ! has_pinned_rust >/dev/null 2>&1; then
    export RUSTUP_TOOLCHAIN=$pinned_rust
    has_pinned_rust >/dev/null 2>&1 ||
        rustup toolchain install "$pinned_rust" --no-self-update --profile minimal --component rustfmt,clippy
fi
