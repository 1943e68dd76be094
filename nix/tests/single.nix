# One machine: what the configuration names runs, and goes on while the node is restarted; no other machine gets in.
{
  name = "smr-single";

  nodes.machine = {
    imports = [
      ../module.nix
      ./busybox.nix
    ];
    services.smr = {
      enable = true;
      settings.bootstrap.manifests = ../../examples/pack/definitions;
    };
  };

  testScript = ''
    machine.wait_for_unit("smr.service")
    machine.succeed("docker load --input /etc/busybox.tar.gz")
    machine.wait_until_succeeds("curl --fail --silent http://127.0.0.1:8080 | grep Hello")

    with subtest("a restart of the node keeps containers"):
        before = machine.succeed("docker ps --quiet --no-trunc")
        machine.systemctl("restart smr.service")
        machine.wait_for_unit("smr.service")
        machine.succeed("smr status")
        assert before == machine.succeed("docker ps --quiet --no-trunc")

    with subtest("the docker command sees the cluster"):
        machine.succeed("test \"$(stat -c '%a %G' /run/smr/docker.sock)\" = '660 docker'")
        machine.succeed("docker --host unix:///run/smr/docker.sock ps | grep hello-web-1")

    with subtest("nothing is open that was not asked for"):
        machine.succeed("ss --listening --tcp --no-header '( sport = 1443 )' | grep 127.0.0.1")
        machine.fail("iptables --list-rules nixos-fw | grep -E 'dport (1443|9212|51820) '")
  '';
}
