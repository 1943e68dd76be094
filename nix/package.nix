# The program, as `smr`, `smrctl` and `smrmgr`, with man pages and completion for shells.
{
  lib,
  stdenv,
  callPackage,
  installShellFiles,
  # What `smr version` shows; the source has no `.git`.
  commit ? "",
}:
let
  inherit (lib.importTOML ../Cargo.toml) workspace;
  rust = callPackage ./rust.nix { };
in
rust.rustPlatform.buildRustPackage {
  pname = "smr";
  inherit (workspace.package) version;

  # Cargo wants every member of the workspace to be there, though only one is built.
  src = lib.fileset.toSource {
    root = ../.;
    fileset = lib.fileset.unions [
      ../Cargo.lock
      ../Cargo.toml
      (lib.fileset.difference ../crates (
        lib.fileset.maybeMissing ../crates/frontends/dashboard/node_modules
      ))
      ../docs/man
      ../integration
      ../packaging
      ../xtask
    ];
  };
  cargoLock.lockFile = ../Cargo.lock;
  cargoBuildFlags = [ "--package=smr" ];
  env.SMR_BUILD_COMMIT = commit;
  # nixpkgs tests its cargo-auditable only with its own Cargo.
  ${if rust.isOfficial then "auditable" else null} = false;

  # Most tests want a Docker engine, which a build has not; `cargo xtask test` runs them all.
  doCheck = false;

  nativeBuildInputs = [ installShellFiles ];

  postInstall = ''
    ln -s smr $out/bin/smrctl
    ln -s smr $out/bin/smrmgr
    installManPage docs/man/*.1
  ''
  + lib.optionalString (stdenv.buildPlatform.canExecute stdenv.hostPlatform) ''
    for name in smr smrctl; do
      installShellCompletion --cmd $name \
        --bash <($out/bin/$name completion bash) \
        --fish <($out/bin/$name completion fish) \
        --zsh <($out/bin/$name completion zsh)
    done
  '';

  doInstallCheck = true;
  installCheckPhase = ''
    $out/bin/smr version --client
    $out/bin/smr config init smr.toml
    $out/bin/smr config check smr.toml
  '';

  meta = {
    description = "Node of a secure container cluster, and its command line";
    license = lib.licenses.asl20;
    mainProgram = "smr";
    platforms = lib.platforms.linux;
  };
}
