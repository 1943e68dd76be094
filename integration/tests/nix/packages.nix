# Stands in for `pkgs`: packages that are names, and files whose text is known without building them.
{ lib, evaluate }:
let
  package = name: {
    type = "derivation";
    outPath = "/nix/store/${name}";
    inherit name;
  };

  inline =
    value:
    if value ? outPath then
      builtins.toJSON value
    else if builtins.isAttrs value then
      "{ ${builtins.concatStringsSep ", " (lib.mapAttrsToList pair value)} }"
    else if builtins.isPath value then
      builtins.toJSON (toString value)
    else
      builtins.toJSON value;
  key = name: if builtins.match "[A-Za-z0-9_-]+" name == null then builtins.toJSON name else name;
  pair = name: value: "${key name} = ${inline value}";
  table =
    name: value: "[${name}]\n${builtins.concatStringsSep "\n" (lib.mapAttrsToList pair value)}\n";

  built =
    attributes:
    package attributes.pname or attributes.name
    // attributes
    // {
      overrideAttrs = change: built (attributes // change attributes);
    };

  pkgs = {
    inherit lib;

    # Gives a package what it asks for by name.
    callPackage =
      file: overrides:
      let
        make = import file;
      in
      make (builtins.intersectAttrs (builtins.functionArgs make) pkgs // overrides);

    stdenv.buildPlatform.canExecute = _: true;
    stdenv.hostPlatform.system = "x86_64-linux";
    stdenv.hostPlatform.config = "x86_64-unknown-linux-gnu";
    stdenv.buildPlatform.config = "x86_64-unknown-linux-gnu";

    # That of NixOS 26.05.
    rustc.version = "1.95.0";
    rustPlatform.buildRustPackage = built;
    makeRustPlatform = toolchain: pkgs.rustPlatform // toolchain;
    fetchurl = file: file;
    buildPackages.path = "/nixpkgs";
    buildPackages.callPackage =
      _: release: lib.genAttrs [ "cargo" "rustc" "rustc-unwrapped" ] (name: built (release // { inherit name; }));

    mkShell = attributes: built ({ name = "shell"; } // attributes);
    dockerTools.buildImage = built;
    dockerTools.buildLayeredImage = built;
    runCommand =
      name: environment: script:
      package "checked-${name}" // environment // { inherit script; };
    writeTextDir = name: _: package "folder-of-${name}";
    formats.toml = _: {
      type = lib.types.attrsOf lib.types.anything;
      generate =
        name: value:
        package name // { text = builtins.concatStringsSep "\n" (lib.mapAttrsToList table value); };
    };

    # The machines of a test, each with what the module makes of it.
    testers.runNixOSTest =
      file:
      let
        test = import file;
      in
      {
        inherit (test) name testScript;
        nodes = builtins.mapAttrs (_: evaluate) test.nodes;
      };
  }
  // lib.genAttrs [
    "busybox"
    "cargo-nextest"
    "clippy"
    "installShellFiles"
    "iptables"
    "nixfmt-tree"
    "rustfmt"
  ] package;
in
pkgs
