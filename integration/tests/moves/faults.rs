//! Moves of a database under load, with one case of each kind of fault. The simulator has all their moments.

use std::time::Duration;

use anyhow::{Context as _, Result};
use smr_integration::{Cluster, Rig, pace, wait};

use super::{LIMIT, Postgres, hosts_of, operate, step};

#[derive(Debug, Clone, Copy, PartialEq)]
enum Victim {
    Source,
    Target,
    Leader,
}

#[derive(Debug, Clone, Copy)]
enum Fault {
    Kill,
    KillEngine,
    Partition,
}

/// Each begins with something that the source's disk or engine shows at once.
#[derive(Debug, Clone, Copy)]
enum Phase {
    Copying,
    /// The database has stopped.
    LastPass,
    /// The source is about to report the copy.
    Switching,
}

#[test]
fn a_move_survives_faults_of_its_source_its_target_and_the_leader() -> Result<()> {
    let Some(rig) = Rig::require(3) else { return Ok(()) };
    let mut cluster = Cluster::form(&rig, "")?;
    cluster.wait_voters(3)?;
    let database = Postgres::start(&rig, &cluster[1], "")?;
    let cases = [
        (Victim::Source, Fault::Kill, Phase::Switching),
        (Victim::Target, Fault::KillEngine, Phase::Copying),
        (Victim::Leader, Fault::Partition, Phase::LastPass),
    ];
    database.under_load(|| {
        for (victim, fault, phase) in cases {
            let (from, leader) = (hosts_of(&rig, "shop-db-1")[0], cluster.leader(1)?);
            let to = (1..=3).filter(|it| *it != from).min_by_key(|it| *it == leader).unwrap();
            let host = match victim {
                Victim::Source => from,
                Victim::Target => to,
                Victim::Leader => leader,
            };
            let entry = host % 3 + 1;
            let fence = cluster[from].data_dir().join("fences/shop.db.1");
            let written = || fence.metadata().and_then(|it| it.modified()).ok();
            let before = written();
            let id = cluster[entry].ok(&["volume", "move", "shop/db", &format!("n{to}")])?;
            let has_begun = || match phase {
                Phase::Copying => hosts_of(&rig, "shop-db-1.receiver").contains(&to),
                Phase::LastPass => !hosts_of(&rig, "shop-db-1").contains(&from),
                Phase::Switching => written().is_some_and(|it| Some(it) != before),
            };
            let reached = (0..60_000).any(|_| {
                pace(Duration::from_millis(2));
                has_begun()
            });
            assert!(reached, "{phase:?}: {:?}", cluster[entry].ok(&["operation", "ls"]));
            match fault {
                Fault::Kill => {
                    cluster.node(host).kill()?;
                    pace(Duration::from_secs(1));
                    cluster.node(host).restart()?;
                }
                Fault::KillEngine => {
                    rig[host].kill_dockerd()?;
                    rig[host].start_dockerd()?;
                }
                Fault::Partition => {
                    rig.cut(host)?;
                    pace(Duration::from_secs(8));
                    rig.join(host)?;
                }
            }
            let context = || {
                format!(
                    "{victim:?}, {fault:?}, {phase:?}: {:?}\n{:?}",
                    cluster[entry].ok(&["operation", "ls"]),
                    cluster[entry].ok(&["ps"])
                )
            };
            wait("its end", LIMIT, || match step(&cluster[entry], id.trim()) {
                Ok(None) => Ok(()),
                other => Err(format!("{other:?}")),
            })
            .with_context(context)?;
            cluster.wait_ready()?;
            database.assert_all_rows().with_context(context)?;
            let has_moved = cluster[entry].smrctl(&["operation", "wait", id.trim()])?.code == 0;
            assert_eq!(
                hosts_of(&rig, "shop-db-1"),
                [if has_moved { to } else { from }],
                "{}",
                context()
            );
        }
        let to = hosts_of(&rig, "shop-db-1")[0] % 3 + 1;
        operate(&cluster[1], "move", "shop/db", &[&format!("n{to}")])?;
        database.assert_all_rows()
    })
}
