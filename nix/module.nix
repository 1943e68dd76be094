# A node as a service of NixOS. docs/reference/nixos.md is its manual.
{
  config,
  lib,
  pkgs,
  ...
}:
let
  inherit (lib) mkDefault mkOption types;

  cfg = config.services.smr;
  toml = pkgs.formats.toml { };
  keys = import ./options.nix { inherit lib; };
  value = keys.valueOf cfg.settings;

  # What is not set is left out of the file: some defaults depend on the cluster, which a written value does not.
  written =
    settings:
    lib.filterAttrs (_: it: it != null && it != { }) (
      builtins.mapAttrs (_: it: if builtins.isAttrs it && !it ? outPath then written it else it) settings
    );

  configFile =
    let
      file = toml.generate "smr.toml" (written cfg.settings);
    in
    if pkgs.stdenv.buildPlatform.canExecute pkgs.stdenv.hostPlatform then
      pkgs.runCommand "smr.toml" { inherit file; } ''
        ${bin}smr config check "$file"
        cp "$file" "$out"
      ''
    else
      file;

  # Addresses that other machines reach, and their ports.
  isRemote = address: !(lib.hasPrefix "127." address || lib.hasPrefix "[::1]:" address);
  remote = key: builtins.filter isRemote (value key);
  portOf =
    address:
    let
      port = builtins.match ".*:([0-9]+)" address;
    in
    # Without a port it is a mistake, which `smr config check` explains.
    lib.optional (port != null) (lib.toInt (builtins.head port));
  ports = key: lib.unique (builtins.concatMap portOf (remote key));

  hasPeers = remote "cluster.listen" != [ ];
  backend = value "overlay.backend";
  isPlain = backend == "host-gw" || backend == "none";
  overlayPort =
    if backend == "vxlan" && cfg.settings.overlay.port == null then 8472 else value "overlay.port";
  # A node that nobody reaches has nobody to exchange packets with.
  overlayListens = hasPeers && value "overlay.enabled" && !isPlain;

  joins = value "cluster.token_file" != null || value "cluster.join" != [ ];
  isNamed =
    value "cluster.address" != null
    || value "node.domains" != [ ]
    || value "node.ips" != [ ]
    || builtins.any (address: !(lib.hasPrefix "0.0.0.0:" address || lib.hasPrefix "[::]:" address)) (
      remote "cluster.listen"
    );

  usesDocker = value "docker.host" == keys.valueOf { } "docker.host";

  # WireGuard's interfaces of the machine itself often have the port that is the overlay's default.
  takers = lib.filterAttrs (_: interface: interface.listenPort == overlayPort) (
    config.networking.wireguard.interfaces // config.networking.wg-quick.interfaces
  );

  inStore = path: builtins.isPath path || lib.hasPrefix builtins.storeDir (toString path);

  isHidden = key: file: {
    assertion = !inStore file;
    message = ''
      services.smr.settings.${key} puts a secret into the Nix store, where every user of this machine
      can read it. Keep the file elsewhere and name it by a string, e.g. "/run/secrets/smr".'';
  };
  ofReceiver =
    name: receiver:
    lib.mapAttrsToList (key: isHidden "alerts.receivers.${name}.${key}") (
      lib.filterAttrs (key: _: lib.hasSuffix "_file" key && key != "ca_file") receiver
    );
  secretsAreHidden =
    map (key: isHidden key (value key)) (keys.marked "secret")
    ++ builtins.concatLists (
      lib.mapAttrsToList ofReceiver ((written cfg.settings).alerts.receivers or { })
    );

  unit = import ./unit.nix { inherit lib; } ../packaging/smr.service;
  words = section: key: builtins.concatMap (lib.splitString " ") (unit.${section}.${key} or [ ]);
  bin = "${cfg.package}/bin/";
  # The program is in the store, where the node cannot exchange it: there is no folder to open for that.
  service = builtins.mapAttrs (
    key: values:
    if key == "ReadWritePaths" then
      builtins.filter (path: !lib.hasPrefix "/usr/" (lib.removePrefix "-" path)) (words "Service" key)
    else
      map (builtins.replaceStrings
        [ "/usr/local/bin/smr" "/usr/bin/smr" ]
        [ "${bin}smr" "${bin}smr" ]
      ) values
  ) unit.Service;
  # One value is no list, so that `mkForce` is not needed to replace it.
  settled = builtins.mapAttrs (
    _: values: mkDefault (if builtins.length values == 1 then builtins.head values else values)
  );
in
{
  options.services.smr = {
    enable = lib.mkEnableOption "smr, which makes this machine a node of a container cluster";

    package = mkOption {
      type = types.package;
      default = pkgs.callPackage ./package.nix { };
      defaultText = lib.literalMD "the package of the same version as this module";
      description = "The program: `smr`, `smrctl` and `smrmgr`.";
    };

    openFirewall = mkOption {
      type = types.bool;
      default = true;
      description = ''
        Whether the firewall lets other machines reach what the node listens on for them: the TCP ports in `settings`,
        except those of `telemetry` and `etcd`, and the UDP port of the network between containers. Loopback addresses
        open nothing.
      '';
    };

    settings = mkOption {
      type = types.submodule {
        freeformType = toml.type;
        inherit (keys) options;
      };
      default = { };
      example = {
        node.domains = [ "node-1.example.com" ];
        api.listen = [ "[::]:1443" ];
      };
      description = ''
        The keys of `/etc/smr/smr.toml`. What is `null` is left out of the file, and the program's default holds. The
        file is checked with `smr config check` when the system is built. It is in the Nix store, where every user
        reads it: name secrets by their path only.
      '';
    };
  };

  config = lib.mkIf cfg.enable {
    assertions = secretsAreHidden ++ [
      {
        assertion = !(config.systemd.services.smr.environment ? SMR_JOIN_TOKEN);
        message = ''
          systemd.services.smr.environment.SMR_JOIN_TOKEN puts the token into the Nix store, where every user of this
          machine can read it. Write it to a file, and set services.smr.settings.cluster.token_file to its path.'';
      }
      {
        assertion = joins -> hasPeers;
        message = ''
          services.smr is to join a cluster, but other nodes cannot reach it: services.smr.settings.cluster.listen has
          no address other than loopback. Set it, e.g. to [ "[::]:9212" ].'';
      }
      {
        assertion = joins && hasPeers -> isNamed;
        message = ''
          services.smr is to join a cluster, but does not say where other nodes reach it. Set
          services.smr.settings.node.domains or node.ips to the names or addresses of this machine.'';
      }
      {
        assertion = cfg.openFirewall -> !builtins.elem 0 (ports "api.listen" ++ ports "cluster.listen");
        message = ''
          services.smr.settings: api.listen or cluster.listen has port 0, which is another one at each start, so the
          firewall cannot be opened for it. Choose a port, or set services.smr.openFirewall = false.'';
      }
      {
        assertion = usesDocker -> config.virtualisation.docker.enable;
        message = ''
          services.smr runs containers with Docker, which virtualisation.docker.enable = false keeps off. Remove that
          line, or set services.smr.settings.docker.host to the socket of another engine.'';
      }
      {
        assertion = value "overlay.enabled" && !isPlain -> takers == { };
        message = ''
          services.smr.settings.overlay.port is ${toString overlayPort}, where WireGuard listens for another interface
          of this machine already: ${toString (builtins.attrNames takers)}. Choose another port.'';
      }
      {
        assertion = !inStore (value "data.dir");
        message = ''
          services.smr.settings.data.dir is in the Nix store, where the node cannot write. Name a folder by a string,
          e.g. "/var/lib/smr".'';
      }
    ];

    virtualisation.docker.enable = mkDefault usesDocker;

    environment.systemPackages = [ cfg.package ];
    environment.etc."smr/smr.toml".source = configFile;

    networking.firewall = lib.mkIf cfg.openFirewall {
      allowedTCPPorts = lib.unique (
        # A default opens nothing: another program may have port 80, and rely on the firewall.
        builtins.concatMap ports (builtins.filter (keys.isSet cfg.settings) (keys.marked "listens"))
      );
      allowedUDPPorts = lib.optional overlayListens overlayPort;
    };

    # Here rather than when they are needed, for `security.lockKernelModules`.
    boot.kernelModules = import ./kernel-modules.nix (if value "overlay.enabled" then backend else "none");

    systemd.services.smr = {
      description = builtins.head unit.Unit.Description;
      documentation = words "Unit" "Documentation";
      wants = words "Unit" "Wants";
      after = words "Unit" "After";
      wantedBy = words "Install" "WantedBy";
      unitConfig = settled (
        removeAttrs unit.Unit [
          "Description"
          "Documentation"
          "Wants"
          "After"
        ]
      );
      serviceConfig = settled service;
      # Where Docker uses the legacy form of iptables, so does the node.
      path = [ pkgs.iptables ];
      restartTriggers = [ configFile ];
      # Containers go on running meanwhile; so the node is away for a moment only.
      stopIfChanged = false;
    };
  };
}
