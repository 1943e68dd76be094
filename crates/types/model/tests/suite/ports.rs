//! Ports and ranges: their expansion, their collisions and the limits on their number.

use smr_model::{
    Protocol, RequestBudget, SourceName, ingress_ports, parse, port_mappings, ports,
    spec::{ContainersSpec, Port, PortMode},
    validate_within,
};

fn check(container: &str, host: &str, expected: &str) {
    let port = Port { container: container.to_owned(), host: host.to_owned(), ..Port::default() };
    let spec = ContainersSpec { ports: vec![port], ..Default::default() };
    let actual = match ports(&spec) {
        Ok(bindings) => bindings
            .iter()
            .map(|b| {
                let host = match b.host {
                    Some(port) if b.host_ip.is_empty() => format!("{port}->"),
                    Some(port) => format!("{}:{port}->", b.host_ip),
                    None => String::new(),
                };
                format!("{host}{}/{}", b.container, b.protocol.as_str())
            })
            .collect::<Vec<_>>()
            .join(" "),
        Err(problems) => problems[0].to_string(),
    };
    assert_eq!(actual, expected, "container `{container}`, host `{host}`");
}

#[test]
fn ports_and_ranges_are_expanded() {
    check("80", "", "80/tcp");
    check("53/udp", "5353", "5353->53/udp");
    check("53/UDP", "", "53/udp");
    check("80", "127.0.0.1:8080", "127.0.0.1:8080->80/tcp");
    check("80", "[::1]:8080", "::1:8080->80/tcp");
    check("80", "0", "0->80/tcp");
    check("8000-8002", "", "8000/tcp 8001/tcp 8002/tcp");
    check("8000-8001", "9000-9001", "9000->8000/tcp 9001->8001/tcp");
    check("65535", "65535", "65535->65535/tcp");
}

#[test]
fn ingress_ports_are_exposed_but_not_bound_by_the_engine() {
    let port = |container: &str, host: &str, allow: &[&str]| Port {
        container: container.to_owned(),
        host: host.to_owned(),
        mode: Some(PortMode::Ingress),
        allow: allow.iter().map(|it| (*it).to_owned()).collect(),
        ..Port::default()
    };
    let list = vec![
        port("53-54/udp", "5353-5354", &["10.1.2.3/8", "::1"]),
        port("81", "8081", &["nobody"]),
        Port { mode: None, ..port("80", "8080", &[]) },
    ];
    let found = ingress_ports(&list);
    let numbers: Vec<_> = found.iter().map(|it| (it.host, it.container, it.protocol)).collect();
    assert_eq!(numbers, [(5353, 53, Protocol::Udp), (5354, 54, Protocol::Udp)]);
    assert_eq!(format!("{:?}", found[1].allow), "[10.0.0.0/8, ::1/128]");
    let spec = ContainersSpec { ports: list, ..Default::default() };
    let bound: Vec<_> = ports(&spec).unwrap().iter().map(|it| it.host).collect();
    assert_eq!(bound, [None, None, None, Some(8080)]);
    let shown: Vec<_> = port_mappings(&spec).iter().map(ToString::to_string).collect();
    assert_eq!(shown, ["*:5353-5354->53-54/udp", "*:8081->81/tcp", "8080:80"]);
}

#[test]
fn an_invalid_port_is_named() {
    let container = "is not a port; allowed: `80`, `53/udp`, `8000-8010`";
    let host = "is not a host port; allowed: `8080`, `127.0.0.1:8080`, `8000-8010`";
    check("", "", &format!("ports[0].container: `` {container}"));
    check("0", "", &format!("ports[0].container: `0` {container}"));
    check("+1", "", &format!("ports[0].container: `+1` {container}"));
    check("65536", "", &format!("ports[0].container: `65536` {container}"));
    check("80", "web:80", &format!("ports[0].host: `web:80` {host}"));
    check("80", "99999", &format!("ports[0].host: `99999` {host}"));
    check("80/icmp", "", "ports[0].container: `icmp` is not a protocol; allowed: tcp, udp, sctp");
    check("9-8", "", "ports[0].container: range `9-8` ends before it begins");
    check("80", "9-8", "ports[0].host: range `9-8` ends before it begins");
    let lengths = "3 container ports cannot be published on 2 host ports";
    check("1-3", "8-9", &format!("ports[0].host: {lengths}"));
}

fn definition(name: usize, ports: &[(String, String)]) -> String {
    let ports: Vec<_> = ports
        .iter()
        .map(|(container, host)| serde_json::json!({"container": container, "host": host}))
        .collect();
    let meta = serde_json::json!({"group": "shop", "name": format!("web-{name}")});
    let spec = serde_json::json!({"image": "busybox", "tag": "1", "ports": ports});
    serde_json::json!({"kind": "containers", "meta": meta, "spec": spec}).to_string()
}

fn errors(text: &str) -> Vec<String> {
    let issues = parse(text, &SourceName::new("f.yaml")).issues.into_iter();
    issues.filter(|it| it.is_error()).map(|it| format!("{}: {}", it.path, it.message)).collect()
}

fn port_errors(ports: &[(&str, &str)]) -> Vec<String> {
    let ports: Vec<_> = ports.iter().map(|(a, b)| ((*a).to_owned(), (*b).to_owned())).collect();
    errors(&definition(0, &ports))
}

#[test]
fn ranges_collide_where_they_overlap_on_a_shared_address() {
    let collision = |first, second| port_errors(&[("1-100", first), ("201-300", second)]);
    let at = |port| [format!("spec.ports[1].host: host port {port} is already used by `ports[0]`")];
    assert_eq!(collision("1001-1100", "1100-1199"), at(1100));
    assert_eq!(collision("1050-1149", "1001-1100"), at(1050));
    assert_eq!(collision("10.0.0.1:1-100", "0.0.0.0:51-150"), at(51));
    assert_eq!(collision("[::1]:1-100", "51-150"), at(51));
    assert_eq!(collision("[::]:1-100", "[::1]:51-150"), at(51));
    assert_eq!(collision("10.0.0.1:1-100", "10.0.0.1:1-100"), at(1));
    for (first, second) in [
        ("1001-1100", "1101-1200"),
        ("10.0.0.1:1-100", "10.0.0.2:1-100"),
        ("0.0.0.0:1-100", "[::]:1-100"),
        ("0", "0"),
    ] {
        assert!(collision(first, second).is_empty(), "{first} {second}");
    }
    // A short range between them does not hide a long one.
    let hidden = [("1-100", "10.0.0.1:1-100"), ("200", "10.0.0.2:2"), ("300", "50")];
    assert_eq!(port_errors(&hidden).len(), 1);
}

#[test]
fn the_ports_of_an_object_are_limited_by_their_sum() {
    let all = [("1-65535", "1-65535"), ("1-65535/udp", "1-65535")];
    assert!(port_errors(&all).is_empty());
    assert_eq!(port_errors(&[("1-65535", ""); 3]), ["spec.ports: too many ports: 196605"]);
}

#[test]
fn the_objects_of_a_request_share_the_limits_on_ports_and_patterns() {
    let accepted = |text: &dyn Fn(usize) -> String| {
        let mut budget = RequestBudget::default();
        let fits = |index: &usize| {
            let parsed = parse(&text(*index), &SourceName::new("f.yaml"));
            validate_within(&parsed.documents[0].definition, &mut budget).is_empty()
        };
        (0..100).take_while(fits).count()
    };
    let media = [("49152-65535/udp".to_owned(), "49152-65535".to_owned())];
    assert_eq!(accepted(&|index| definition(index, &media)), 32);
    let file: Vec<String> = (0..33).map(|index| definition(index, &media)).collect();
    assert_eq!(errors(&file.join("\n---\n")).len(), 1);
    let constrained = |index| {
        let placement = format!(r#""placement":{{"constraints":["node==/\\w{{5}}{index}/"]}},"#);
        definition(index, &[]).replace(r#""image""#, &format!(r#"{placement}"image""#))
    };
    assert!((2..100).contains(&accepted(&constrained)));
}
