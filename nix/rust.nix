# The Rust that builds the program: that of nixpkgs if it is new enough, else the official binaries, as stable NixOS
# keeps its Rust for the life of a release.
{
  lib,
  stdenv,
  buildPackages,
  fetchurl,
  makeRustPlatform,
  rustPlatform,
  rustc,
  clippy,
  rustfmt,
  required ? (lib.importTOML ../Cargo.toml).workspace.package.rust-version,
}:
let
  # Each hash is the `xz_hash` of `pkg.rust` in the release's `channel-rust-VERSION.toml`.
  version = "1.100.1";
  hashes = {
    aarch64-unknown-linux-gnu = "480fe52727ce7372f0b2597c24e462bb3f25d1dc534a05c3e003cf7254e69153";
    x86_64-unknown-linux-gnu = "cf0d1dc00dbccc0bc63ec0bdb3da8bafe3e969cb3fbfa36dc5e6205467a50fea";
  };

  suffices = it: builtins.compareVersions it required >= 0;
  platform = stdenv.hostPlatform.config;

  # The recipe that makes these binaries run when nixpkgs bootstraps its own Rust.
  official = buildPackages.callPackage (buildPackages.path + "/pkgs/development/compilers/rust/binary.nix") {
    inherit version platform;
    versionType = "official";
    src = fetchurl {
      url = "https://static.rust-lang.org/dist/rust-${version}-${platform}.tar.xz";
      sha256 = hashes.${platform};
    };
  };
in
if suffices rustc.version then
  {
    inherit rustPlatform;
    isOfficial = false;
    tools = [
      clippy
      rustfmt
    ];
  }
else if suffices version && hashes ? ${platform} && stdenv.buildPlatform.config == platform then
  {
    rustPlatform = makeRustPlatform { inherit (official) cargo rustc; };
    isOfficial = true;
    # Both link to the compiler's libraries, so they are installed beside them.
    tools = [
      (official.rustc-unwrapped.overrideAttrs (_: {
        installPhase = ''
          ./install.sh --prefix=$out --components=rustc,rust-std-${platform},clippy-preview,rustfmt-preview
        '';
      }))
    ];
  }
else
  throw ''
    smr needs Rust ${required} or newer, but this nixpkgs has ${rustc.version}.
    The fallback, the official Rust ${version}, is only for native builds on x86_64 and aarch64 Linux with glibc.
    Build smr with a newer nixpkgs:
      services.smr.package = newerPkgs.callPackage "''${smr}/nix/package.nix" { };
  ''
