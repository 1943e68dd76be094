# A container image with the program and what it links to: `nix build .#image && docker load --input result`. It is told
# the same as that of `cargo xtask image`.
{
  lib,
  dockerTools,
  smr,
}:
let
  second = 1000000000;
in
dockerTools.buildLayeredImage {
  name = "smr";
  tag = smr.version;
  contents = [ smr ];
  extraCommands = ''
    ln -s bin/smr bin/smrctl bin/smrmgr .
    mkdir -m 1777 tmp
    mkdir -p etc/smr var/lib
    mkdir -m 0700 var/lib/smr
  '';
  config = {
    Env = [ "PATH=/" ];
    Entrypoint = [ "/smr" ];
    Cmd = [ "start" ];
    ExposedPorts = lib.genAttrs [ "1443/tcp" "9212/tcp" "51820/udp" ] (_: { });
    StopSignal = "SIGTERM";
    Healthcheck = {
      Test = [
        "CMD"
        "/smr"
        "status"
      ];
      Interval = 30 * second;
      Timeout = 10 * second;
      StartPeriod = 60 * second;
      StartInterval = 2 * second;
      Retries = 3;
    };
    Labels = {
      "org.opencontainers.image.title" = "smr";
      "org.opencontainers.image.description" = smr.meta.description;
      "org.opencontainers.image.version" = smr.version;
      "org.opencontainers.image.licenses" = smr.meta.license.spdxId;
    };
  };
}
