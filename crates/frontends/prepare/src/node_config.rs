//! Checks that the host's node matches a plan, and computes the changes to `smr.toml`.

use std::net::{IpAddr, SocketAddr};

use smr_config::{Config, DEFAULT_PATH, Override};

use crate::{
    Result,
    node::{Node, Record},
    protocol::{Code, Failure, Plan, Task},
};

/// Where the service finds the join token.
pub(crate) const TOKEN_FILE: &str = "/etc/smr/join-token";

/// Returns the failure for a node that belongs to a different cluster.
pub(crate) fn other_cluster(record: &Record) -> Failure {
    Failure::new(
        Code::OtherCluster,
        format!("this host is node `{}` of another cluster (`{}`)", record.name, record.cluster),
        format!(
            "`sudo smrmgr uninstall --force` on the host removes the node and its containers, and keeps their \
             volumes; if that cluster has other nodes, also run `smrctl node rm {}` on one of them",
            record.name
        ),
    )
}

/// Rejects a plan that is meant for a different node or cluster than the one on this host.
pub(crate) fn check_identity(plan: &Plan, record: Option<&Record>) -> Result {
    let Some(record) = record else {
        // Without a token, the node would start its own cluster instead of joining.
        if plan.task == Task::Start && !plan.cluster.is_empty() && plan.token.is_none() {
            let message = "this host is not a member yet, and the plan has no join token";
            return Err(Failure::new(Code::InvalidPlan, message, ""));
        }
        return Ok(());
    };
    if !plan.cluster.is_empty() && plan.cluster != record.cluster {
        return Err(other_cluster(record));
    }
    if record.is_removed && !matches!(plan.task, Task::UpgradeDocker | Task::UpgradeSystem) {
        return Err(Failure::new(
            Code::OtherCluster,
            format!(
                "this host has the data of node `{}`, which was removed from its cluster",
                record.name
            ),
            "run `sudo smrmgr uninstall --force` on the host, which keeps volumes; then run this command again",
        ));
    }
    if !plan.name.is_empty() && plan.name != record.name {
        return Err(Failure::new(
            Code::OtherName,
            format!("this host is already node `{}`, and a node cannot be renamed", record.name),
            format!("use the name `{}`", record.name),
        ));
    }
    Ok(())
}

/// Returns the configuration for the plan, and the new text of `smr.toml` if it has to change.
/// Settings that the plan does not mention are kept.
pub(crate) fn amend(
    plan: &Plan,
    node: &Node,
    addresses: &[IpAddr],
    uses_token: bool,
) -> Result<(Config, Option<String>)> {
    let (old, defaults) = (&node.config, Config::defaults(&node.host));
    let mut overrides = Vec::new();
    let mut set = |key: &str, value: String| {
        overrides.push(Override { key: key.to_owned(), value, origin: "prepare".to_owned() });
    };

    if node.record.is_none() {
        // A node without a configured name would join as `node-ID`.
        if !plan.name.is_empty() || !old.node.is_named {
            set(
                "node.name",
                if plan.name.is_empty() { &old.node.name } else { &plan.name }.clone(),
            );
        }
        // The configuration accepts this role only together with a token.
        if plan.worker && uses_token {
            set("cluster.role", "worker".to_owned());
        }
    }
    if uses_token {
        set("cluster.token_file", TOKEN_FILE.to_owned());
        if !plan.join.is_empty() {
            set("cluster.join", plan.join.join(","));
        }
    }

    let mut labels = old.node.labels.clone();
    labels.extend(plan.labels.clone());
    if labels != old.node.labels {
        // A JSON string literal is also valid in TOML.
        let quote = |text: &str| serde_json::Value::from(text).to_string();
        let pairs = labels.iter().map(|(key, value)| format!("{} = {}", quote(key), quote(value)));
        set("node.labels", format!("{{ {} }}", pairs.collect::<Vec<_>>().join(", ")));
    }

    // Other nodes use the first address that is not loopback.
    let previous = old.node.ips.iter().copied().find(|ip| !ip.is_loopback());
    let fallback = addresses.first().copied().filter(|_| old.node.domains.is_empty());
    let address = plan.address.or(previous).or(fallback);
    let mut ips = Vec::new();
    let kept = old.node.ips.iter().filter(|ip| Some(**ip) != previous);
    for ip in address.iter().chain(kept).chain(&plan.other_addresses) {
        if !ips.contains(ip) {
            ips.push(*ip);
        }
    }
    if address != previous || ips.iter().any(|ip| !old.node.ips.contains(ip)) {
        set("node.ips", ips.iter().map(IpAddr::to_string).collect::<Vec<_>>().join(","));
    }

    for (key, listen, default) in [
        ("api.listen", &old.api.listen, &defaults.api.listen),
        ("cluster.listen", &old.cluster.listen, &defaults.cluster.listen),
    ] {
        if listen == default {
            set(key, format!("[::]:{}", default[0].port()));
        } else if let Some(new) = address.filter(|_| address != previous)
            && listen.iter().any(|it| Some(it.ip()) == previous)
        {
            let moved = |it: &SocketAddr| {
                SocketAddr::new(if Some(it.ip()) == previous { new } else { it.ip() }, it.port())
            };
            set(key, listen.iter().map(|it| moved(it).to_string()).collect::<Vec<_>>().join(","));
        }
    }

    // `cluster.address` and `overlay.public_address` are derived from `node.ips` by default. Update
    // them if the file sets them explicitly to the previous address.
    if let Some(new) = address.filter(|_| previous.is_some() && address != previous) {
        let config = apply(old, &overrides)?;
        move_advertised_addresses(&config, previous, new, &mut overrides);
    }

    let config = apply(old, &overrides)?;
    if overrides.is_empty() {
        return Ok((config, None));
    }
    let text = amended_text(node, &config, &overrides)?;
    Ok((config, Some(text).filter(|text| node.text.as_ref() != Some(text))))
}

fn move_advertised_addresses(
    config: &Config,
    previous: Option<IpAddr>,
    new: IpAddr,
    overrides: &mut Vec<Override>,
) {
    let advertised = config.cluster.address.parse::<SocketAddr>().ok();
    let advertised = advertised.filter(|it| Some(it.ip()) == previous);
    let stale = [
        ("cluster.address", advertised.map(|it| SocketAddr::new(new, it.port()).to_string())),
        (
            "overlay.public_address",
            (config.overlay.public_address == previous).then(|| new.to_string()),
        ),
    ];
    for (key, value) in stale {
        let origin = "prepare".to_owned();
        overrides.extend(value.map(|value| Override { key: key.to_owned(), value, origin }));
    }
}

/// Returns the text of `smr.toml` with `node.open_firewall` set.
pub(crate) fn with_open_firewall(node: &Node) -> Result<String> {
    let (key, value) = ("node.open_firewall".to_owned(), "true".to_owned());
    let overrides = [Override { key, value, origin: "prepare".to_owned() }];
    amended_text(node, &apply(&node.config, &overrides)?, &overrides)
}

fn apply(config: &Config, overrides: &[Override]) -> Result<Config> {
    config.clone().override_with(overrides).map_err(|errors| {
        let problems: Vec<String> = errors.problems().iter().map(ToString::to_string).collect();
        Failure::new(Code::InvalidPlan, problems.join("\n"), "")
    })
}

fn amended_text(node: &Node, config: &Config, overrides: &[Override]) -> Result<String> {
    let header =
        "# Written by `smrmgr prepare`. `smr config init -` prints every key with what it means.\n";
    let Some(text) =
        config.amend_text(node.text.as_deref().unwrap_or(header), overrides, &node.host)
    else {
        let keys: Vec<String> =
            overrides.iter().map(|it| format!("{} = {}", it.key, it.value)).collect();
        return Err(Failure::new(
            Code::Other,
            format!("`{DEFAULT_PATH}` has a layout that cannot be edited automatically"),
            format!("put each key on one line below its `[section]`, or set {}", keys.join("; ")),
        ));
    };
    Ok(text)
}

#[cfg(test)]
mod tests {
    use smr_config::Host;

    use super::*;

    fn record() -> Record {
        Record { name: "n1".to_owned(), cluster: "c1".to_owned(), is_removed: false }
    }

    fn node(text: Option<&str>, record: Option<Record>) -> Node {
        let host = Host { hostname: "host".to_owned(), home: "/root".into() };
        let config = Config::parse(text.unwrap_or_default(), "smr.toml", &host).unwrap();
        Node { host, config, text: text.map(str::to_owned), record }
    }

    fn text(plan: &Plan, node: &Node) -> Option<String> {
        amend(plan, node, &[[192, 0, 2, 1].into()], plan.token.is_some()).unwrap().1
    }

    #[test]
    fn a_node_of_another_cluster_or_name_is_refused() {
        let check = |name: &str, cluster: &str| {
            let plan = Plan { name: name.into(), cluster: cluster.into(), ..Plan::default() };
            check_identity(&plan, Some(&record()))
        };
        assert_eq!((check("n1", "c1"), check("", "")), (Ok(()), Ok(())));
        assert_eq!(
            check("n2", "c2").unwrap_err(),
            Failure::new(
                Code::OtherCluster,
                "this host is node `n1` of another cluster (`c1`)",
                "`sudo smrmgr uninstall --force` on the host removes the node and its containers, and keeps their \
                 volumes; if that cluster has other nodes, also run `smrctl node rm n1` on one of them"
            )
        );
        assert_eq!(check("n2", "c1").unwrap_err().code, Code::OtherName);
        let removed = Record { is_removed: true, ..record() };
        assert!(check_identity(&Plan::default(), Some(&removed)).is_err());
    }

    #[test]
    fn a_host_that_is_to_join_never_begins_a_cluster() {
        let plan = Plan { task: Task::Start, cluster: "c1".to_owned(), ..Plan::default() };
        assert_eq!(check_identity(&plan, None).unwrap_err().code, Code::InvalidPlan);
        assert_eq!(check_identity(&plan, Some(&record())), Ok(()));
    }

    #[test]
    fn the_same_plan_changes_the_file_only_once() {
        let labels = [("zone".to_owned(), "a,\"b\"=c".to_owned())].into();
        let plan = Plan { worker: true, labels, token: Some("SECRET".into()), ..Plan::default() };
        assert!(amend(&plan, &node(None, None), &[], false).is_ok(), "before there is a token");
        let first = text(&plan, &node(None, None)).unwrap();
        let config = node(Some(&first), None).config;
        assert!(config.node.is_named && config.cluster.joins() && !first.contains("SECRET"));
        assert_eq!(config.node.labels, plan.labels);
        assert_eq!(config.cluster.address, "192.0.2.1:9212");
        assert_eq!(config.api.listen[0].to_string(), "[::]:1443");
        assert_eq!(text(&plan, &node(Some(&first), None)), None);
        assert_eq!(text(&Plan::default(), &node(Some(&first), Some(record()))), None);
    }

    #[test]
    fn a_new_address_replaces_the_previous_one_everywhere() {
        let before = "# mine\n[node]\nips = [\"192.0.2.8\", \"198.51.100.1\"]\n[api]\nlisten = [\"192.0.2.8:2443\"]\n\
                      [cluster]\nlisten = [\"0.0.0.0:9212\"]\naddress = \"192.0.2.8:9212\"\n\
                      [overlay]\npublic_address = \"192.0.2.8\"\n";
        let node = node(Some(before), Some(record()));
        assert_eq!(text(&Plan::default(), &node), None, "a configured address is kept");
        let plan = Plan { address: Some([192, 0, 2, 9].into()), ..Plan::default() };
        assert_eq!(text(&plan, &node).unwrap(), before.replace("192.0.2.8", "192.0.2.9"));
    }

    #[test]
    fn the_consent_to_open_the_firewall_changes_one_key_and_is_kept_by_the_start() {
        let before = "# mine\n[node]\nname = \"n1\"\n";
        let after = with_open_firewall(&node(Some(before), None)).unwrap();
        assert_eq!(after.replace("open_firewall = true\n", ""), before);

        let started = text(&Plan::default(), &node(Some(&after), None)).unwrap();
        assert!(node(Some(&started), None).config.node.opens_firewall);
    }

    #[test]
    fn invalid_values_and_files_that_cannot_be_edited_are_refused() {
        let code = |plan: Plan, text| amend(&plan, &node(text, None), &[], false).unwrap_err().code;
        assert_eq!(code(Plan { name: "A\nb".into(), ..Plan::default() }, None), Code::InvalidPlan);
        assert_eq!(code(Plan::default(), Some("node = { id = 1 }\n")), Code::Other);
    }
}
