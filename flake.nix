{
  description = "Nodes of a secure container cluster: one program, one smr.toml";

  inputs.nixpkgs.url = "github:NixOS/nixpkgs/nixos-26.05";

  outputs =
    { self, nixpkgs }:
    let
      forEachSystem =
        output:
        nixpkgs.lib.genAttrs [ "x86_64-linux" "aarch64-linux" ] (
          system: output nixpkgs.legacyPackages.${system}
        );
    in
    {
      packages = forEachSystem (pkgs: rec {
        default = smr;
        smr = pkgs.callPackage ./nix/package.nix { commit = self.shortRev or ""; };
        image = pkgs.callPackage ./nix/image.nix { inherit smr; };
      });

      overlays.default = final: _: { smr = final.callPackage ./nix/package.nix { commit = self.shortRev or ""; }; };

      nixosModules.default.imports = [ ./nix/module.nix ];

      checks = forEachSystem (pkgs: {
        inherit (self.packages.${pkgs.stdenv.hostPlatform.system}) smr image;
        single = pkgs.testers.runNixOSTest ./nix/tests/single.nix;
        cluster = pkgs.testers.runNixOSTest ./nix/tests/cluster.nix;
        upgrade = pkgs.testers.runNixOSTest ./nix/tests/upgrade.nix;
      });

      devShells = forEachSystem (pkgs: {
        default = pkgs.mkShell {
          inputsFrom = [ self.packages.${pkgs.stdenv.hostPlatform.system}.smr ];
          packages = [ pkgs.cargo-nextest ] ++ (pkgs.callPackage ./nix/rust.nix { }).tools;
        };
      });

      formatter = forEachSystem (pkgs: pkgs.nixfmt-tree);
    };
}
