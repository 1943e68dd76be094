//! `bench survive`: what an apply, a reboot and a power cut cost the visitors of `examples/survive`.

mod servers;
mod shop;
mod visitors;

use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use smr_integration::{
    figures::{Target, table},
    pace,
};

use self::{
    servers::Servers,
    shop::{Database, Shop},
    visitors::Visitors,
};
use super::hosts::{HOSTS, others, say_load};

/// The most that a planned event may cost, and that a power cut may cost beyond Patroni's `ttl`.
const TARGET_SECONDS: f64 = 5.0;
/// How long a host stays off. It is longer than the targets, so its return cannot help to meet one.
const DOWNTIME: Duration = Duration::from_secs(30);
/// How long visitors order before an event, and after everything runs again.
const MARGIN: Duration = Duration::from_secs(3);
/// The number of the visitors' machine.
const VISITORS: u32 = 9;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Event {
    Apply,
    Reboot,
    PowerCut,
}

struct Scenario {
    name: &'static str,
    database: Database,
    event: Event,
}

const SCENARIOS: [Scenario; 4] = [
    Scenario { name: "apply", database: Database::Members, event: Event::Apply },
    Scenario { name: "reboot", database: Database::Members, event: Event::Reboot },
    Scenario { name: "power-cut", database: Database::Members, event: Event::PowerCut },
    Scenario { name: "standby", database: Database::Standby, event: Event::Reboot },
];

/// Runs the scenarios that `names` selects, or all.
pub(super) fn survive(names: &[&str]) -> Result<()> {
    let known = SCENARIOS.map(|it| it.name);
    if let Some(name) = names.iter().find(|it| !known.contains(it)) {
        bail!("no scenario `{name}`; there are {}", known.join(", "));
    }
    let selected: Vec<_> =
        SCENARIOS.iter().filter(|it| names.is_empty() || names.contains(&it.name)).collect();

    let mut rig = super::rig()?;
    let visitors = Visitors::new(rig.add_bare_machine(VISITORS)?, &rig)?;
    let mut servers = Servers::start(&rig)?;
    let developer = shop::prepare(&servers)?;

    let (mut rows, mut lost) = (Vec::new(), 0);
    for scenarios in selected.chunk_by(|a, b| a.database == b.database) {
        if !rows.is_empty() {
            shop::remove(&developer)?;
        }
        let mut shop = Shop::deploy(&servers, &developer, scenarios[0].database)?;
        for scenario in scenarios {
            for (host, primary) in scenario.rounds(&servers) {
                let (row, missing) =
                    measure(scenario, host, primary, &mut servers, &mut shop, &visitors)
                        .with_context(|| shop.describe())?;
                println!("{}", row.join("; "));
                say_load();
                rows.push(row);
                lost += missing;
            }
        }
    }

    table(&["Scenario", "Host", "Longest wait, s", "All waits, s", "Orders", "Lost"], &rows);
    ensure!(lost == 0, "{lost} acknowledged orders were lost");
    Ok(())
}

impl Scenario {
    /// Returns the host of each round, with the host of the primary. The loss of the primary costs the
    /// most, so each host has it in turn.
    fn rounds(&self, servers: &Servers<'_>) -> Vec<(u32, u32)> {
        let mut rounds: Vec<_> = (1..=HOSTS).map(|host| (host, host)).collect();
        if self.database == Database::Members && self.event != Event::Apply {
            rounds.push((others(servers.rig, HOSTS)[0], HOSTS));
        }
        rounds
    }
}

/// Returns the row of one round, and the number of orders that it lost.
fn measure(
    scenario: &Scenario,
    host: u32,
    primary: u32,
    servers: &mut Servers<'_>,
    shop: &mut Shop<'_>,
    visitors: &Visitors,
) -> Result<(Vec<String>, usize)> {
    shop.move_primary(servers, primary)?;
    let lock_seconds = if scenario.event == Event::PowerCut { shop::lock_seconds()? } else { 0.0 };

    let visits = visitors.order_during(|| {
        pace(MARGIN);
        match scenario.event {
            Event::Apply => shop.change_every_service(servers)?,
            Event::Reboot => servers.shut_down(host)?,
            Event::PowerCut => servers.cut_power(host)?,
        }
        if scenario.event != Event::Apply {
            pace(DOWNTIME);
            servers.boot(host)?;
        }
        shop.wait_complete(servers)?;
        pace(MARGIN);
        Ok(())
    })?;
    let lost = visits.count_lost(&visitors.list_orders()?);

    let cost = visits.all_waits().as_secs_f64();
    let verdict = Target::AtMost(lock_seconds + TARGET_SECONDS).verdict(cost);
    let row = vec![
        format!("`{}`", scenario.name),
        format!("{host}, {}", if host == primary { "primary" } else { "follower" }),
        format!("{:.1}", visits.longest_wait().as_secs_f64()),
        format!("{cost:.1}{verdict}"),
        visits.count().to_string(),
        lost.to_string(),
    ];
    Ok((row, lost))
}
