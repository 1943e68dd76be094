//! Changes the cluster's address range after checking every node for conflicts. The nodes then move
//! on their own when they see the new configuration ([`crate::overlay`]).

use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use ipnet::Ipv4Net;
use smr_client::Client;
use smr_config::{Config, overlay_range};
use smr_control::{Actor, Control, RangeChangePlan};
use smr_host_net::{HostError, HostNet};
use smr_mesh::{
    Conflict, HostRoute, NetworkConfig, Origin, Severity, conflicts, is_isolated_bridge,
};
use smr_model::Health;
use smr_wire::{ApiError, Code, NetworkChange, NetworkChanged, NetworkFit, NetworkRange};

use crate::{backend, error_chain::error_chain, lease::FALLBACK_RANGES};

/// The timeout for a node's conflict check.
const CHECK_TIMEOUT: Duration = Duration::from_secs(15);

/// Returns this node's conflicts with the range.
pub(crate) async fn check_fit(
    config: &Config,
    node: &str,
    range: &NetworkRange,
) -> Result<NetworkFit, ApiError> {
    let (cidr, subnet_len) = parse_range(range)?;
    let overlay = &config.overlay;
    let mut fit = NetworkFit { node: node.to_owned(), ..NetworkFit::default() };
    if !overlay.enabled {
        return Ok(fit);
    }
    let mut overrides = Vec::new();
    if overlay.is_cidr_set && overlay.cidr != cidr {
        overrides.push(format!("overlay.cidr to `{}`", overlay.cidr));
    }
    if overlay.is_subnet_len_set && subnet_len.is_some_and(|len| len != overlay.subnet_len) {
        overrides.push(format!("overlay.subnet_len to {}", overlay.subnet_len));
    }
    if !overrides.is_empty() {
        fit.refusals.push(format!(
            "its configuration sets {}: remove that and restart the node so that it uses the cluster's settings",
            overrides.join(" and ")
        ));
    }
    let found = match host_conflicts(config, cidr).await {
        Ok(found) => found,
        Err(error) => {
            let text = format!("cannot list the host's routes: {}", error_chain(&error));
            fit.warnings.push(text);
            return Ok(fit);
        }
    };
    for conflict in found {
        match conflict.severity {
            Severity::Blocks => fit.refusals.push(conflict.to_string()),
            Severity::Shadows => fit.warnings.push(conflict.to_string()),
        }
    }
    Ok(fit)
}

/// Fails if this host cannot run the overlay of a cluster with the range `cidr`. If that cannot be
/// determined, the overlay reports the reason when it starts.
pub async fn check_range_for_join(config: &Config, cidr: &str) -> anyhow::Result<()> {
    let Some(cidr) = cidr.parse().ok().filter(|_| config.overlay.enabled) else { return Ok(()) };
    let found = host_conflicts(config, cidr).await.unwrap_or_default();
    let Some(conflict) = found.iter().find(|it| it.severity == Severity::Blocks) else {
        return Ok(());
    };

    let mut free = None;
    for other in FALLBACK_RANGES {
        if host_conflicts(config, other).await.is_ok_and(|found| found.is_empty()) {
            free = Some(other);
            break;
        }
    }
    anyhow::bail!(join_refusal(&conflict.route, cidr, free))
}

/// `net set` is refused while containers have addresses in the range, so this names every step.
fn join_refusal(route: &HostRoute, cidr: Ipv4Net, free: Option<Ipv4Net>) -> String {
    let interface =
        route.interface.as_ref().map(|name| format!(" on `{name}`")).unwrap_or_default();
    let range = free.map_or_else(|| "RANGE".to_owned(), |range| range.to_string());
    format!(
        "this host's network `{}`{interface} overlaps the cluster's overlay range `{cidr}`, so it has not joined. \
         If the host does not need that network, remove it. Otherwise move the cluster, which stops its services:\n\
         1. `smrctl net set --cidr {range} --dry-run` lists the networks and containers that are in the way\n\
         2. `smrctl remove --wait PROJECT` for each of their projects; without `--volumes`, the data stays\n\
         3. `smrctl net set --cidr {range}`\n\
         4. apply the projects again, with the new range wherever they name `{cidr}`, and add this host again",
        route.network
    )
}

/// Returns the conflicts between `cidr` and the host's networks, other than those of smr.
async fn host_conflicts(config: &Config, cidr: Ipv4Net) -> Result<Vec<Conflict>, HostError> {
    let overlay = &config.overlay;
    let mut routes = HostNet::new(&overlay.interface)?.routes().await?;
    // With `host-gw`, the administrator's routes lead to other nodes and are not conflicts.
    let backend = backend::for_kind(overlay.backend);
    routes.retain(|route| !backend.allows_admin_routes() || route.origin == Origin::Address);
    let is_ours = |name: &str| {
        name == overlay.interface
            || name == overlay.bridge()
            || is_isolated_bridge(&overlay.interface, name)
    };
    routes.retain(|route| !route.interface.as_deref().is_some_and(is_ours));
    Ok(conflicts(cidr.into(), &routes, &[]))
}

/// Changes the range, or reports the conflicts that prevent it. `client` creates a client for
/// another node.
pub(crate) async fn change(
    config: &Config,
    control: &Control,
    change: &NetworkChange,
    actor: &Actor,
    client: &crate::NodeClientFactory,
) -> Result<NetworkChanged, ApiError> {
    let (cidr, subnet_len) = parse_range(&change.to)?;
    let mut plan = control.network().plan_range_change(cidr, subnet_len).await?;
    let (from, to) = (range_of(&plan.current), range_of(&plan.wanted));

    let fits = check_all_nodes(config, control, &to, client).await?;
    let (refusals, mut warnings) = refusals_and_warnings(fits);
    plan.reasons.extend(refusals);
    warnings.extend(virtual_ip_warning(plan.services));

    if !change.dry_run {
        // Check again: containers may have started while the other nodes were queried.
        let rechecked = control.network().plan_range_change(cidr, subnet_len).await?;
        add_new_reasons(&mut plan, rechecked);
        control.network().change_network(&plan, actor).await?;
    }

    Ok(NetworkChanged {
        from,
        to,
        moves: plan.moved_nodes,
        refusals: plan.reasons,
        warnings,
        done: !change.dry_run,
    })
}

fn range_of(config: &NetworkConfig) -> NetworkRange {
    NetworkRange { cidr: config.network.to_string(), subnet_len: Some(config.subnet_len()) }
}

/// A node's name with its conflicts, or the reason why it could not be checked.
type NodeFit = (String, Result<NetworkFit, String>);

async fn check_all_nodes(
    config: &Config,
    control: &Control,
    to: &NetworkRange,
    client: &crate::NodeClientFactory,
) -> Result<Vec<NodeFit>, ApiError> {
    let health = control.nodes().node_health()?;
    let checks = control.nodes().members()?.into_iter().map(|member| {
        let is_down = health.get(&member.id).is_some_and(|it| it.state == Health::Down);
        let other = (member.id != control.node_id()).then(|| client(member.id));
        async move {
            let fit = match other {
                None => check_fit(config, &member.name, to).await.map_err(|error| error.message),
                Some(_) if is_down => Err(format!(
                    "it is down and cannot be checked for conflicts; bring it back up, or remove it (`smrctl node rm \
                     {}`)",
                    member.name
                )),
                Some(connecting) => check_other_node(connecting, to).await,
            };
            (member.name, fit)
        }
    });
    Ok(join_all(checks).await)
}

async fn check_other_node(
    connecting: BoxFuture<'static, Result<(Client, String), ApiError>>,
    to: &NetworkRange,
) -> Result<NetworkFit, String> {
    let check = async {
        let (client, _) = connecting.await.map_err(|error| error.message)?;
        let answer = client.network_fit(to).await;
        answer.map_err(|error| format!("the request failed: {}", error_chain(&error)))
    };
    let answer = tokio::time::timeout(CHECK_TIMEOUT, check).await;
    answer.unwrap_or_else(|_| Err("it is not responding".to_owned()))
}

/// Collects the refusals and warnings of all nodes. A node that could not be checked refuses.
fn refusals_and_warnings(fits: Vec<NodeFit>) -> (Vec<String>, Vec<String>) {
    let (mut reasons, mut warnings) = (Vec::new(), Vec::new());
    for (name, fit) in fits {
        let (refusals, found) = match fit {
            Ok(fit) => (fit.refusals, fit.warnings),
            Err(error) => (vec![error], Vec::new()),
        };
        let with_node = |text: String| format!("node `{name}`: {text}");
        reasons.extend(refusals.into_iter().map(with_node));
        warnings.extend(found.into_iter().map(with_node));
    }
    (reasons, warnings)
}

fn virtual_ip_warning(services: usize) -> Option<String> {
    let services = match services {
        0 => return None,
        1 => "1 service gets a new virtual IP".to_owned(),
        count => format!("{count} services get new virtual IPs"),
    };
    Some(format!("{services}: restart any programs that resolve the name only once"))
}

fn add_new_reasons(plan: &mut RangeChangePlan, rechecked: RangeChangePlan) {
    let is_new = |reason: &String| !plan.reasons.contains(reason);
    let new: Vec<String> = rechecked.reasons.into_iter().filter(is_new).collect();
    plan.reasons.extend(new);
}

/// Parses and validates the range in a request.
fn parse_range(range: &NetworkRange) -> Result<(Ipv4Net, Option<u8>), ApiError> {
    let bad_request = |text: String| ApiError::new(Code::BadRequest, text);
    let cidr =
        overlay_range(&range.cidr).map_err(|text| bad_request(format!("the range {text}")))?;
    if let Some(len) = range.subnet_len.filter(|len| !(16..=29).contains(len)) {
        let text = format!("invalid subnet length {len}; expected 16 to 29");
        return Err(bad_request(text));
    }
    Ok((cidr, range.subnet_len))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(text: &str) -> Config {
        let host = smr_config::Host { hostname: "n1".to_owned(), home: "/root".into() };
        Config::parse(text, "smr.toml", &host).unwrap()
    }

    async fn refusals(text: &str, cidr: &str, subnet_len: Option<u8>) -> Vec<String> {
        let range = NetworkRange { cidr: cidr.to_owned(), subnet_len };
        let fit = check_fit(&config(text), "n1", &range).await.unwrap();
        assert_eq!(fit.node, "n1");
        fit.refusals
    }

    #[tokio::test]
    async fn a_configured_range_blocks_a_range_change() {
        let text = "[overlay]\ncidr = \"10.30.0.0/16\"\nsubnet_len = 25\n";
        assert_eq!(
            refusals(text, "100.127.0.0/16", Some(24)).await,
            ["its configuration sets overlay.cidr to `10.30.0.0/16` and overlay.subnet_len to \
                 25: remove that and restart the node so that it uses the cluster's settings"]
        );
        assert_eq!(refusals(text, "100.127.0.0/16", None).await.len(), 1, "no length is asked for");
        assert_eq!(refusals("[overlay]\nenabled = false\n", "100.127.0.0/16", None).await, [""; 0]);
    }

    #[test]
    fn the_refusal_of_a_join_names_every_step() {
        let [cidr, free] =
            ["10.10.0.0/16", "10.66.0.0/16"].map(|it| it.parse::<Ipv4Net>().unwrap());
        let route = HostRoute {
            network: cidr.into(),
            interface: None,
            gateway: None,
            origin: Origin::Address,
        };
        let refusal = join_refusal(&route, cidr, Some(free));

        let commands: Vec<_> = refusal.split('`').filter(|it| it.starts_with("smrctl")).collect();
        assert_eq!(
            commands,
            [
                "smrctl net set --cidr 10.66.0.0/16 --dry-run",
                "smrctl remove --wait PROJECT",
                "smrctl net set --cidr 10.66.0.0/16"
            ]
        );
        // `machine add` shows the node's log, and cuts its lines.
        assert!(refusal.lines().all(|line| line.len() < 300));
    }

    #[tokio::test]
    async fn invalid_ranges_are_explained() {
        let output = |cidr: &str, subnet_len| {
            let range = NetworkRange { cidr: cidr.to_owned(), subnet_len };
            parse_range(&range).unwrap_err().message
        };
        assert_eq!(
            output("10.20.0.0", None),
            "the range \"10.20.0.0\" is not a network with its prefix length; write e.g. \"10.10.0.0/16\""
        );
        assert_eq!(
            output("8.8.0.0/16", None),
            "the range \"8.8.0.0/16\" is not a private range; use a range within 10.0.0.0/8, \
             172.16.0.0/12, 192.168.0.0/16, 100.64.0.0/10, e.g. \"10.10.0.0/16\""
        );
        assert_eq!(output("10.20.0.0/16", Some(30)), "invalid subnet length 30; expected 16 to 29");
    }
}
