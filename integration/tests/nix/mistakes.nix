# Configurations that cannot work. What the module says to them is in golden/mistakes.txt.
let
  joining = {
    node.domains = [ "node-2.example.com" ];
    cluster.listen = [ "[::]:9212" ];
    cluster.token_file = "/run/secrets/smr-join-token";
  };
  node = settings: {
    services.smr = {
      enable = true;
      inherit settings;
    };
  };
in
{
  "a token beside the configuration" = node (
    joining
    // {
      cluster = joining.cluster // {
        token_file = ./mistakes.nix;
      };
    }
  );

  "a key beside the configuration" = node { gitops.age_key_file = ./mistakes.nix; };

  "a mail password in the store" = node {
    alerts.receivers.night = {
      to = [ "ops@example.com" ];
      password_file = "${builtins.storeDir}/password";
    };
  };

  "a token in the unit" = {
    imports = [ (node joining) ];
    systemd.services.smr.environment.SMR_JOIN_TOKEN = "secret";
  };

  "joining without being reachable" = node { cluster.token_file = "/run/secrets/smr-join-token"; };

  "joining without a name" = node { inherit (joining) cluster; };

  "a port that nobody knows" = node { api.listen = [ "[::]:0" ]; };

  "no engine" = {
    imports = [ (node { }) ];
    virtualisation.docker.enable = false;
  };

  "a port that WireGuard has" = {
    imports = [ (node { }) ];
    networking.wg-quick.interfaces.home.listenPort = 51820;
  };

  "data in the store" = node { data.dir = ./.; };
}
