# What ../nix.rs evaluates: the module with good and bad configurations, the machines of the tests that need NixOS, and
# the outputs of the flake. Nothing here is built.
{
  lib ? import ./lib.nix,
}:
let
  pkgs = import ./packages.nix { inherit lib evaluate; };

  # The assertions that fail, else what the module sets.
  evaluate =
    configuration:
    let
      inherit
        (lib.evalModules {
          modules = [
            ./options.nix
            ../../../nix/module.nix
            configuration
          ];
          specialArgs = { inherit pkgs; };
        })
        config
        ;
      failed = builtins.filter (it: !it.assertion) config.assertions;
      smrToml = config.environment.etc."smr/smr.toml".source;
    in
    if failed != [ ] then
      { failed = map (it: it.message) failed; }
    else
      {
        "smr.toml" = smrToml.file.text;
        check = smrToml.script;
        unit = config.systemd.services.smr;
        inherit (config.networking) firewall;
        inherit (config.boot) kernelModules;
        inherit (config.environment) systemPackages;
        docker = config.virtualisation.docker.enable;
      };

  flake = import ../../../flake.nix;
  outputs = flake.outputs {
    self = outputs;
    nixpkgs = {
      inherit lib;
      legacyPackages = lib.genAttrs [ "x86_64-linux" "aarch64-linux" ] (_: pkgs);
    };
  };
in
{
  inherit evaluate;

  # The machines of somebody else's flake that has this one as an input.
  machinesOf =
    flake:
    (flake.outputs {
      nixpkgs.lib.nixosSystem = system: evaluate { imports = system.modules; };
      smr = outputs;
    }).nixosConfigurations;

  # Where the compiler comes from, with these arguments in place of those of nixpkgs.
  rustWith = overrides: (pkgs.callPackage ../../../nix/rust.nix overrides).rustPlatform.rustc.src.url or "nixpkgs";

  configurations = builtins.mapAttrs (_: evaluate) (import ./configurations.nix);
  mistakes = builtins.mapAttrs (_: evaluate) (import ./mistakes.nix);

  wrongType = evaluate {
    services.smr.enable = true;
    services.smr.settings.overlay.backend = "wiregaurd";
  };
  wrongKey = evaluate {
    services.smr.enable = true;
    services.smr.settings.api.lisen = [ "[::]:1443" ];
  };

  flake = {
    inputs = builtins.mapAttrs (_: it: it.url) flake.inputs;
    inherit (outputs) packages checks formatter;
    smr = removeAttrs outputs.packages.x86_64-linux.smr [
      "outPath"
      "overrideAttrs"
      "src"
      "type"
    ];
    # nixpkgs' own way to choose files needs a newer Nix than Debian 12 has.
    sources = (pkgs.callPackage ../../../nix/package.nix { lib = import ./lib.nix; }).src;
    image = outputs.packages.x86_64-linux.image.config;
    devShells = outputs.devShells.x86_64-linux.default.packages;
    overlay = builtins.attrNames (outputs.overlays.default pkgs pkgs);
    module = evaluate {
      imports = [ outputs.nixosModules.default ];
      services.smr.enable = true;
    };
  };
}
