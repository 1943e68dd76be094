//! Finds the resolver addresses that containers still ask, although their network is gone.
//!
//! The engine fixes a container's name servers when it is created. One of `docker run` can later leave its first
//! network, which can then be removed.

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
    time::Duration,
};

use smr_agent::{Networks, bridge_address};
use smr_engine::{Container, ContainerEngine};
use smr_model::docker_names::GROUP;
use tokio::sync::watch;

use crate::NetworkContext;

const RETRY_DELAY: Duration = Duration::from_secs(5);

/// Publishes the addresses until the node stops. It asks the engine at the start, and when a bridge has gone.
pub(crate) async fn run(
    context: NetworkContext,
    engine: Arc<dyn ContainerEngine>,
    mut networks: watch::Receiver<Networks>,
    former: watch::Sender<BTreeSet<Ipv4Addr>>,
) {
    let follow = async {
        let mut known: Option<BTreeSet<Ipv4Addr>> = None;
        loop {
            let bridges: BTreeSet<_> =
                networks.borrow_and_update().values().filter_map(bridge_address).collect();

            if !bridges.is_empty() && known.as_ref().is_none_or(|it| !it.is_subset(&bridges)) {
                let Ok(asked) = asked_resolvers(&*engine, &context.config.dns.domain).await else {
                    tokio::time::sleep(RETRY_DELAY).await;
                    continue;
                };
                former.send_replace(&asked - &bridges);
            }
            known = Some(bridges).filter(|it| !it.is_empty());

            if networks.changed().await.is_err() {
                return;
            }
        }
    };
    context.stop.run_until_cancelled(follow).await;
}

async fn asked_resolvers(
    engine: &dyn ContainerEngine,
    domain: &str,
) -> Result<BTreeSet<Ipv4Addr>, smr_engine::Error> {
    let mut asked = BTreeSet::new();
    for container in engine.list().await? {
        if container.ownership.is_some_and(|it| it.replica.group == GROUP) {
            asked.extend(
                engine.inspect(&container.id).await?.and_then(|it| own_resolver(&it, domain)),
            );
        }
    }
    Ok(asked)
}

/// A container that was given the cluster's search domains has the node's resolver as its first server.
fn own_resolver(container: &Container, domain: &str) -> Option<Ipv4Addr> {
    let suffix = format!(".svc.{domain}");
    let has_resolver = container.search_domains.iter().any(|it| it.ends_with(&suffix));
    match container.name_servers.first()? {
        IpAddr::V4(address) if has_resolver => Some(*address),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_that_the_user_has_chosen_is_not_ours() {
        let first = Ipv4Addr::new(172, 20, 0, 1);
        let found = |search: &str| {
            let container = Container {
                name_servers: vec![first.into(), [192, 0, 2, 53].into()],
                search_domains: vec![search.to_owned()],
                ..Container::default()
            };
            own_resolver(&container, "private")
        };

        assert_eq!(found("docker.first.svc.private"), Some(first));
        assert_eq!(found("example.com"), None);
    }
}
