//! Defaults, rendered files, and properties that hold for any input.

use std::time::Duration;

use proptest::prelude::*;
use smr_config::{Config, Host, LogLevel, ReceiverType, Source, init_text};

fn host() -> Host {
    Host { hostname: "Box.example.com".to_owned(), home: "/home/kim".into() }
}

fn parse(text: &str) -> Config {
    Config::parse(text, "smr.toml", &host()).unwrap_or_else(|errors| panic!("{errors}"))
}

#[test]
fn an_empty_file_configures_a_local_only_node() {
    let config = parse("");
    assert_eq!(config, Config::defaults(&host()));
    assert_eq!(config.node.name, "box");
    assert_eq!(config.node.id, None);
    assert!(config.api.listen.iter().all(|address| address.ip().is_loopback()));
    assert_eq!(config.api.listen.len(), 2);
    assert!(config.telemetry.listen.is_empty() && config.dashboard.listen.is_empty());
    assert_eq!(config.telemetry.log_level, LogLevel::Info);
    assert_eq!(config.docker.socket().to_str(), Some("/var/run/docker.sock"));
    assert_eq!(config.docker.parallelism, 8);
    assert_eq!(
        (config.docker.image_cleanup_percent, config.docker.image_cleanup_free),
        (80, 20 << 30)
    );
    assert_eq!(config.certificates.node, Duration::from_hours(90 * 24));
    assert_eq!(config.contexts.dir.to_str(), Some("/home/kim/.smrctl/contexts"));
    assert_eq!(config.bootstrap.manifests, None);
}

#[test]
fn every_key_is_read_and_rendered_files_round_trip() {
    let text = r#"
[node]
name = "n1"
id = 7
domains = ["N1.example.com"]
ips = ["192.0.2.10"]
labels = { zone = "a", "example.com/disk" = "ssd" }

[node.reserved]
cpu = 0.5
memory = "512MiB"

[api]
listen = ["[::]:1443"]
body_limit = "1MiB"
request_timeout = "1m30s"
drain_timeout = "0s"

[cluster]
listen = ["[::]:9212"]
address = "N1.example.com:9213"
join = ["https://n2.example.com", "https://[2001:db8::2]:2443/"]
token_file = "/etc/smr/token"
role = "worker"
heartbeat = "100ms"
election_timeout = "500ms"
down_after = "2s"

[overlay]
enabled = false
cidr = "10.213.0.0/20"
subnet_len = 26
backend = "vxlan"
port = 4789
interface = "mesh-1"
mtu = 1400
public_address = "192.0.2.11"
key_rotation = "off"

[dns]
enabled = false
port = 5353
upstreams = ["192.0.2.53:53", "[2001:db8::53]:53"]
cache_size = "0B"
domain = "internal"

[etcd]
enabled = false
listen = ["[::1]:2379"]
containers = false

[telemetry]
listen = ["0.0.0.0:9443"]
allow_remote = true
log_level = "debug"
log_format = "json"

[dashboard]
listen = ["[::]:8443"]
certificate = "/etc/smr/web.crt"
key = "/etc/smr/web.key"
names = ["SMR.example.com"]

[data]
dir = "/data/\"smr\""

[docker]
host = "unix:///run/user/1000/docker.sock"
parallelism = 2
request_timeout = "1500ms"

[bootstrap]
manifests = "/etc/smr/manifests"

[gitops]
fetch_limit = "1GiB"
fetch_timeout = "10m"

[packs]
require_signature = true
trusted_keys = ["/etc/smr/team.pub"]

[acme]
dns_hook = "/etc/smr/hook"

[certificates]
authority = "100d"
node = "1d"
user = "2w"

[store]
snapshot_every = 1000
keep_revisions = 2000

[contexts]
dir = "/root/contexts"
"#;
    let config = parse(text);
    assert_eq!(config.node.domains, ["n1.example.com"]);
    assert_eq!(config.node.reserved.memory, 512 << 20);
    assert_eq!(config.api.request_timeout, Duration::from_secs(90));
    assert_eq!(config.data.dir.to_str(), Some("/data/\"smr\""));
    assert_eq!(config.store.keep_revisions, 2000);
    assert_eq!(config.dashboard.names, ["smr.example.com"]);
    assert_eq!(config.dashboard.files.as_ref().unwrap().key.to_str(), Some("/etc/smr/web.key"));
    assert_eq!(config.acme.dns_hook, Some("/etc/smr/hook".into()));
    assert_eq!(config.gitops.fetch_limit, 1 << 30);
    assert_eq!(config.gitops.fetch_timeout, Duration::from_mins(10));
    assert_eq!(config.packs.signed_by, [std::path::PathBuf::from("/etc/smr/team.pub")]);
    let off = "[packs]\nrequire_signature = false\ntrusted_keys = [\"/etc/smr/team.pub\"]";
    assert!(parse(off).packs.signed_by.is_empty());
    assert_eq!(config.cluster.address, "n1.example.com:9213");
    assert_eq!(config.cluster.join, ["https://n2.example.com:1443", "https://[2001:db8::2]:2443"]);
    assert_eq!(config.cluster.role, smr_config::NodeRole::Worker);
    assert_eq!(config.overlay.cidr.to_string(), "10.213.0.0/20");
    assert_eq!((config.overlay.subnet_len, config.overlay.mtu), (26, Some(1400)));
    assert_eq!(config.overlay.bridge(), "br-mesh-1");
    assert!(config.overlay.is_cidr_set && config.overlay.is_subnet_len_set);
    assert_eq!(config.overlay.key_rotation, None);
    let plain = parse("").overlay;
    assert!(!plain.is_cidr_set && !plain.is_subnet_len_set);
    assert_eq!(plain.key_rotation, Some(std::time::Duration::from_secs(30 * 86_400)));
    assert_eq!(config.overlay.backend.as_str(), "vxlan");
    assert_eq!((config.dns.upstreams.len(), config.dns.domain.as_str()), (2, "internal"));
    assert!(!config.dns.enabled && !config.etcd.enabled && !config.overlay.enabled);
    assert!(config.node.is_named && config.cluster.joins());
    for rendered in [config.render(), config.render_defaults()] {
        let again = parse(&rendered);
        assert_eq!(again.render_defaults(), config.render_defaults());
        assert_eq!((again.node, again.api), (config.node.clone(), config.api.clone()));
        assert_eq!(again.cluster, config.cluster);
        assert_eq!((again.overlay, again.dns), (config.overlay.clone(), config.dns.clone()));
        assert_eq!((again.etcd, again.dashboard), (config.etcd.clone(), config.dashboard.clone()));
        assert_eq!((again.gitops, again.packs), (config.gitops.clone(), config.packs.clone()));
    }
    assert_eq!(Config::defaults(&host()).render(), "");
}

#[test]
fn receivers_of_alerts_are_read_and_never_shown() {
    let text = r#"
[alerts]
after = "30s"

[alerts.receivers.ops]
type = "slack"
url = "https://hooks.example.com/T0/hunter2"

[alerts.receivers.night]
type = "mail"
url = "smtp://mail.example.com:587"
user = "smr"
password_file = "/etc/smr/mail-password"
from = "smr <smr@example.com>"
to = ["kim@example.com", "ops@example.com"]

[alerts.receivers.phone]
type = "ntfy"
url_secret = "ops/ntfy/url"
"#;
    let config = parse(text);
    let [night, ops, phone] = config.alerts.receivers.as_slice() else {
        panic!("three: {:?}", config.alerts)
    };
    assert_eq!((night.kind, ops.kind), (ReceiverType::Mail, ReceiverType::Slack));
    assert_eq!(ops.url, Source::Text("https://hooks.example.com/T0/hunter2".to_owned()));
    assert_eq!(night.to, ["kim@example.com", "ops@example.com"]);
    assert_eq!(night.password, Some(Source::File("/etc/smr/mail-password".into())));
    let key = ["ops", "ntfy", "url"].map(str::to_owned);
    let [group, name, key] = key;
    assert_eq!(phone.url, Source::Secret { group, name, key });
    assert_eq!(config.alerts.after, Duration::from_secs(30));
    assert!(!format!("{config:?}").contains("hunter2"));
    for rendered in [config.render(), config.render_defaults()] {
        assert_eq!(parse(&rendered).alerts, config.alerts);
    }
    assert!(parse("").alerts.receivers.is_empty());
}

#[test]
fn sizes_parse_as_in_definitions() {
    for size in ["512MiB", "512MB", "512M", "512m", "512Mi"] {
        let text = format!("[node.reserved]\nmemory = \"{size}\"");
        assert_eq!(parse(&text).node.reserved.memory, 512 << 20, "{size}");
    }
}

#[test]
fn the_address_for_other_nodes_is_derived() {
    let address = |text: &str| parse(text).cluster.address;
    assert_eq!(address(""), "127.0.0.1:9212");
    assert!(!parse("").node.is_named);
    assert_eq!(address("[cluster]\nlisten = [\"[::]:9000\"]"), "[::1]:9000");
    assert_eq!(address("[cluster]\nlisten = [\"192.0.2.1:9000\"]"), "192.0.2.1:9000");
    assert_eq!(address("[cluster]\nlisten = []"), "");
    let ips = "[node]\nips = [\"127.0.0.1\", \"2001:db8::1\"]\n";
    assert_eq!(address(ips), "[2001:db8::1]:9212");
    assert_eq!(address(&format!("{ips}domains = [\"*.a.b\", \"n.a.b\"]")), "n.a.b:9212");
    let free = parse("[cluster]\nlisten = [\"[::1]:0\"]").cluster;
    assert_eq!(free.address_with(4711), "[::1]:4711");
    assert_eq!(parse("").cluster.address_with(4711), "127.0.0.1:9212");
}

#[test]
fn the_starter_file_changes_nothing_and_every_line_of_it_is_allowed() {
    let starter = init_text();
    assert_eq!(parse(&starter).render(), "");
    let uncommented: String = starter
        .lines()
        .map(|line| match line.strip_prefix("# ") {
            Some(key) if key.split(' ').nth(1) == Some("=") => format!("{key}\n"),
            _ => format!("{line}\n"),
        })
        .collect();
    assert!(parse(&uncommented).bootstrap.manifests.is_some());
}

proptest! {
    #[test]
    fn no_text_makes_the_parser_panic(text in any::<String>()) {
        let _ = Config::parse(&text, "x", &host());
    }

    #[test]
    fn no_toml_makes_the_parser_panic(
        lines in proptest::collection::vec(
            (
                "\\[{0,2}(node|api|docker|node\\.labels|node\\.reserved|x)\\]{0,2}\n?",
                "(listen|name|id|labels|cpu|memory|parallelism|zone|\"é\") ?= ?",
                "(\\[.{0,8}\\]|\\{.{0,8}\\}|\".{0,8}\"|-?[0-9]{1,25}|1\\.5|nan|inf|0x1F|true)",
            ),
            0..8,
        )
    ) {
        let text = lines.iter().fold(String::new(), |text, (a, b, c)| text + a + "\n" + b + c + "\n");
        if let Err(errors) = Config::parse(&text, "x", &host()) {
            for problem in errors.problems() {
                let (line, column) = problem.position.unwrap();
                prop_assert!(line >= 1 && line <= text.lines().count() + 1 && column >= 1);
            }
        }
    }

    #[test]
    fn no_override_makes_the_parser_panic(index in 0_usize..8, value in any::<String>()) {
        let keys = ["node.name", "node.id", "node.labels", "node.reserved.cpu", "api.listen",
            "docker.host", "api.body_limit", "telemetry.allow_remote"];
        let item = smr_config::Override {
            key: keys[index].to_owned(), value, origin: "--set".to_owned(),
        };
        let _ = Config::defaults(&host()).override_with(&[item]);
    }
}

#[test]
fn a_file_in_utf_16_is_read() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("smr.toml");
    let text = "\u{feff}[node]\r\nname = \"from-notepad\"\r\n";
    for order in [u16::to_le_bytes, u16::to_be_bytes] {
        std::fs::write(&path, text.encode_utf16().flat_map(order).collect::<Vec<u8>>()).unwrap();
        assert!(Config::load(&path, &host()).unwrap().render().contains("from-notepad"));
    }
}

#[test]
fn each_configuration_in_the_installation_guide_is_a_whole_file() {
    let guide = std::fs::read_to_string("../../../docs/install.md").unwrap();
    let files = guide.split("```toml\n").skip(1).map(|block| block.split("```").next().unwrap());

    let joins: Vec<bool> = files.map(|text| parse(text).cluster.joins()).collect();
    assert_eq!(joins, [false, true]);
}
