# Good configurations, whose outcome is in golden/.
{
  # All defaults: a node that only its own machine reaches.
  alone.services.smr.enable = true;

  # A node that joins a cluster, with keys of every type.
  cluster = {
    services.smr = {
      enable = true;
      settings = {
        node = {
          domains = [ "node-2.example.com" ];
          labels."example.com/rack" = "7";
          reserved.cpu = 0.5;
          reserved.memory = "512MiB";
        };
        api.listen = [ "[::]:1443" ];
        cluster = {
          listen = [ "[::]:9212" ];
          join = [ "https://node-1.example.com:1443" ];
          token_file = "/run/secrets/smr-join-token";
        };
        overlay.port = 51821;
        gitops.webhook_listen = [ "[::]:9444" ];
        gitops.webhook_secret_file = "/run/secrets/smr-webhook";
        bootstrap.manifests = "/etc/smr/manifests";
      };
    };
    # Another tunnel of the machine is no hindrance while it has a port of its own.
    networking.wireguard.interfaces.wg0.listenPort = 51820;
  };

  # The firewall is opened elsewhere, the engine is another one, the unit is changed, and a package has the definitions.
  closed = { pkgs, ... }: {
    services.smr = {
      enable = true;
      openFirewall = false;
      settings = {
        api.listen = [ "[::]:1443" ];
        cluster.listen = [ "[::]:9212" ];
        docker.host = "unix:///run/other/docker.sock";
        bootstrap.manifests = pkgs.writeTextDir "web.yaml" "";
      };
    };
    systemd.services.smr.serviceConfig.LimitNOFILE = 1000000;
  };

  # Some addresses are of other machines' interest, some are not, and packets have the port of their backend.
  vxlan.services.smr = {
    enable = true;
    settings = {
      api.listen = [
        "127.0.0.1:1443"
        "192.0.2.10:443"
      ];
      cluster.listen = [ "192.0.2.10:9212" ];
      overlay.backend = "vxlan";
    };
  };
}
