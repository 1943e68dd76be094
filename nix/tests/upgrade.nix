# One machine is switched to another version of the program: containers go on running, and what was stored is read.
{
  name = "smr-upgrade";

  nodes.machine =
    { pkgs, ... }:
    let
      next = (pkgs.callPackage ../package.nix { }).overrideAttrs (smr: {
        env = smr.env or { } // {
          SMR_BUILD_VERSION = "0.2.0";
        };
      });
    in
    {
      imports = [
        ../module.nix
        ./busybox.nix
      ];
      services.smr.enable = true;
      specialisation.next.configuration.services.smr.package = next;
      environment.etc."hello".source = ../../examples/pack;
      environment.etc."next".source = next;
    };

  testScript = ''
    machine.wait_for_unit("smr.service")
    machine.succeed("docker load --input /etc/busybox.tar.gz")
    machine.succeed("smrctl apply /etc/hello --wait")
    before = machine.succeed("docker ps --quiet --no-trunc")

    with subtest("the node does not exchange a program in the store"):
        _, said = machine.execute("smrctl upgrade /etc/next/bin/smr 2>&1")
        assert "Nix store" in said, said

    with subtest("the machine does"):
        machine.succeed("/run/current-system/specialisation/next/bin/switch-to-configuration test")
        machine.wait_for_unit("smr.service")
        machine.succeed("smrctl version | grep 0.2.0")
        machine.succeed("smrctl inspect containers/hello/hello-web-1")
        assert before == machine.succeed("docker ps --quiet --no-trunc")
        machine.succeed("curl --fail --silent http://127.0.0.1:8080 | grep Hello")
  '';
}
