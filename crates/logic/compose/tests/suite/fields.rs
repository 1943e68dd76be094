//! A field is obeyed, or refused where ignoring it could give a wrong result, a loss or a leak.

use serde_json::{Value, json};
use smr_compose::{ConvertOptions, MemoryFiles, Options, convert, load};

use crate::services::{specs, web};

/// Returns the errors of a project that has the file `site.conf`.
fn errors(text: &str) -> Vec<String> {
    let files = [("compose.yaml", text), ("site.conf", "upstream 172.29.0.5:80;")];
    let files = MemoryFiles(files.map(|(name, text)| (name.into(), text.into())).into());
    let options = Options { directory_name: "shop".to_owned(), ..Options::default() };

    let (project, mut report) = load(&["compose.yaml".into()], &options, &files);
    convert(&project, ConvertOptions::default(), &files, &mut report);
    report.issues.iter().filter(|it| it.is_error()).map(ToString::to_string).collect()
}

#[test]
fn a_name_that_seems_meant_for_smr_is_refused_wherever_it_stands() {
    let service = |fields: &str| format!("services:\n  web: {{image: web, {fields}}}\n");
    let beside = |more: &str| service("init: true") + more;

    for (text, expected) in [
        (service("x-route: [a.test]"), "write `x-routes`"),
        (service("x-stand-by: {every: 5m}"), "write `x-standby`"),
        (service("deploy: {x-routes: [a.test]}"), "belongs directly in a service"),
        (service("environment: {x-schedule: '@daily'}"), "belongs directly in a service"),
        (format!("x-hosts: &hosts [a.test]\n{}", service("x-route: *hosts")), "YAML anchor"),
        (format!("x-base: &base {{x-job: []}}\n{}", service("<<: *base")), "write `x-jobs`"),
        (beside("  x-routes: [a.test]"), "belongs directly in a service"),
        (beside("x-routes: [a.test]"), "belongs directly in a service"),
        (beside("x-backups: {to: a/b}"), "or at the top level"),
        (service("labels: [io.smr.route=a.test]"), "resembles `io.smr.routes`"),
        (service("deploy: {labels: {io.smr.backups.to: a/b}}"), "resembles `io.smr.backup.*`"),
        (
            service("volumes: ['data:/data']")
                + "volumes: {data: {labels: {io.smr.movable: /data}}}",
            "is read only directly in a service",
        ),
    ] {
        let found = errors(&text);
        assert!(found.len() == 1 && found[0].contains(expected), "{text}\n{found:?}");
    }

    for text in [
        format!("x-routes: &routes [a.test]\n{}", service("x-routes: *routes")),
        beside("x-jobs: [&nightly {cron: '@daily'}]"),
        beside("x-logging: {driver: local}\nx-ports: [80]\nx-casaos: {main: web}"),
        service("x-route: &other [a.test], x-podman: {}, labels: {io.smr.team: shop}"),
    ] {
        assert_eq!(errors(&text), [""; 0], "{text}");
    }
}

#[test]
fn what_the_engine_can_do_reaches_the_definition() {
    let gpu = |request: &str| {
        format!("deploy: {{resources: {{reservations: {{devices: [{request}]}}}}}}")
    };
    for (fields, pointer, expected) in [
        ("restart: 'on-failure:2'", "/restartAttempts", json!(2)),
        ("restart: 'on-failure:0'", "/restartAttempts", Value::Null),
        ("storage_opt: {size: 1G}", "/hostConfig/StorageOpt", json!({"size": "1G"})),
        ("annotations: [a=1]", "/hostConfig/Annotations", json!({"a": "1"})),
        ("oom_kill_disable: true", "/hostConfig/OomKillDisable", json!(true)),
        ("mem_swappiness: 10", "/hostConfig/MemorySwappiness", json!(10)),
        ("mem_limit: 1g, memswap_limit: -1", "/hostConfig/MemorySwap", json!(-1)),
        ("cpu_rt_runtime: 400ms", "/hostConfig/CpuRealtimeRuntime", json!(400_000)),
        (
            "blkio_config: {weight: 300, device_read_bps: [{path: /dev/sda, rate: 1k}]}",
            "/hostConfig",
            json!({"BlkioWeight": 300, "BlkioDeviceReadBps": [{"Path": "/dev/sda", "Rate": 1024}]}),
        ),
        (&gpu("{driver: nvidia, count: 1, capabilities: [gpu]}"), "/gpus", json!("1")),
        (
            &gpu("{device_ids: ['0'], capabilities: [gpu]}"),
            "/hostConfig/DeviceRequests/0/DeviceIDs",
            json!(["0"]),
        ),
        (
            &gpu("{capabilities: [gpu]}, {capabilities: [tpu]}"),
            "/hostConfig/DeviceRequests/1/Capabilities",
            json!([["tpu"]]),
        ),
        ("extra_hosts: ['a=10.0.0.1', 'a=::1']", "/extraHosts/a", json!("10.0.0.1,::1")),
        ("healthcheck: {start_period: 5m}", "/healthcheck", json!({"startPeriod": "5m"})),
        (
            "mac_address: '02:00:00:00:00:01', networks: {default: {interface_name: lan0}}",
            "/networkOptions/shop_default",
            json!({"MacAddress": "02:00:00:00:00:01", "DriverOpts": {"com.docker.network.endpoint.ifname": "lan0"}}),
        ),
        (
            "post_start: [{command: a b, user: root, environment: {A: 1}}]",
            "/postStart",
            json!([{"command": ["a", "b"], "envs": ["A=1"], "user": "root"}]),
        ),
        ("pre_stop: [{command: a}, {command: a}]", "/preStop/1/command", json!(["a"])),
    ] {
        assert_eq!(web(fields).pointer(pointer).unwrap_or(&Value::Null), &expected, "{fields}");
    }
}

#[test]
fn a_range_of_host_ports_has_one_for_each_replica() {
    for (fields, expected) in [
        ("", json!(["8000"])),
        ("scale: 2", json!(["8000", "8001"])),
        ("scale: 9", json!(["8000", "8001", "8002"])),
        ("scale: 2, volumes: ['data:/data']", json!(["8000-8002"])),
    ] {
        let spec = web(&format!("ports: ['8000-8002:80'], {fields}"));
        let hosts: Value =
            spec["ports"].as_array().unwrap().iter().map(|it| it["host"].clone()).collect();
        assert_eq!(hosts, expected, "{fields}");
    }
}

#[test]
fn a_network_gives_its_address_to_the_ports_that_have_none() {
    let all = specs(
        "services: {db: {image: db, ports: ['5432:5432', '192.0.2.1:80:80']}}
networks: {default: {driver_opts: {com.docker.network.bridge.host_binding_ipv4: 127.0.0.1}}}",
    );
    assert_eq!(
        all["db"]["ports"],
        json!([{"container": "5432", "host": "127.0.0.1:5432"}, {"container": "80", "host": "192.0.2.1:80"}])
    );
}

#[test]
fn a_copy_is_read_only_where_compose_mounts_it_so() {
    let all = specs(
        "services: {web: {image: web, volumes: ['./web.env:/a:ro', './web.env:/b'], configs: [file, text]}}
configs: {file: {file: web.env}, text: {content: a}}",
    );
    let files = all["web"]["resources"].as_array().unwrap().iter();
    let read_only: Vec<_> =
        files.filter(|it| it["readOnly"] == true).map(|it| &it["mountPoint"]).collect();
    assert_eq!(read_only, ["/a", "/file"]);
}

#[test]
fn volumes_from_shares_the_volumes_of_the_image_and_mounted_files() {
    let all = specs(
        "services:
  My_DB: {image: db, secrets: [key], configs: [text]}
  saver: {image: saver, volumes_from: ['My_DB:ro']}
secrets: {key: {file: web.env}}
configs: {text: {content: a}}",
    );
    assert_eq!(all["saver"]["volumesFrom"], json!([{"name": "my-db", "readOnly": true}]));
    assert_eq!(all["saver"]["resources"], json!([all["my-db"]["resources"][1]]));
}

#[test]
fn a_fixed_address_is_kept_on_an_external_network() {
    let all = specs(
        "services:
  dns: {image: dns, networks: {lan: {ipv4_address: 192.0.2.53}}}
  app: {image: app, dns: 192.0.2.53}
networks: {lan: {external: true}}",
    );
    assert_eq!(all["dns"]["networkOptions"], json!({"lan": {"IPv4Address": "192.0.2.53"}}));
}

#[test]
fn another_fixed_address_is_refused_only_where_the_project_names_it() {
    for (fields, is_refused) in [
        ("environment: {DB: 'db://172.29.0.5/a'}", true),
        ("labels: {upstream: 172.29.0.5}", true),
        ("healthcheck: {test: 'ping fd00:0::5'}", true),
        ("volumes: ['./site.conf:/site.conf:ro']", true),
        ("environment: {DB: 172.29.0.50, NET: 172.29.0.0/24}", false),
    ] {
        let found = errors(&format!(
            "services:
  db: {{image: db, networks: {{default: {{ipv4_address: 172.29.0.5, ipv6_address: 'fd00::5'}}}}}}
  app: {{image: app, {fields}}}"
        ));
        assert_eq!(found.len(), usize::from(is_refused), "{fields}: {found:?}");
        assert!(found.iter().all(|it| it.contains("compose.yaml:3 relies on")), "{found:?}");
    }
}

#[test]
fn each_refusal_names_the_setting_that_lifts_it() {
    let service = |fields: &str| format!("services: {{web: {{image: web, {fields}, HERE}}}}");
    let network = |fields: &str| {
        format!("services: {{web: {{image: web}}}}\nnetworks: {{default: {{{fields}, HERE}}}}")
    };
    for text in [
        service("x-pre_deploy: {command: migrate}"),
        service("use_api_socket: true"),
        service("external_links: ['old_db_1:db']"),
        service("deploy: {resources: {reservations: {generic_resources: [{}]}}}"),
        service("volumes: ['./mounts:/mounts:rshared']"),
        service("volumes: [/data], pre_start: [{command: fill}]"),
        service("networks: {default: {ipv4_address: 10.0.0.5}}, command: serve 10.0.0.5"),
        network("driver: macvlan"),
        network("driver_opts: {com.docker.network.bridge.enable_icc: 'false'}"),
        "services: {web: {image: web, configs: [a]}}\nconfigs: {a: {content: a, template_driver: golang, HERE}}"
            .to_owned(),
    ] {
        let found = errors(&text.replace(", HERE", ""));
        let [error] = found.as_slice() else { panic!("{text}: {found:?}") };

        let setting = error.split('`').find(|it| it.starts_with("x-smr: ")).unwrap();
        assert_eq!(errors(&text.replace("HERE", setting)), [""; 0], "{text}");
    }
}

#[test]
fn ignoring_a_field_changes_nothing_else() {
    assert_eq!(web("use_api_socket: true, x-smr: {ignore: [use_api_socket]}"), web(""));
}

#[test]
fn a_typo_that_would_grant_write_access_is_refused() {
    for (fields, count) in [
        ("volumes: ['/srv:/srv:RO']", 1),
        ("volumes: ['/srv:/srv:read-only']", 1),
        ("volumes: ['/srv:/srv:U']", 0),
        ("configs: [{source: a, mode: 400}]", 1),
        ("configs: [{source: a, mode: 256}]", 0),
    ] {
        let text =
            format!("services: {{web: {{image: web, {fields}}}}}\nconfigs: {{a: {{content: a}}}}");
        assert_eq!(errors(&text).len(), count, "{fields}");
    }
}
