//! Runs `http.address_hook` on the leader. [`AddressHook`] decides when, and with what.

use std::{
    net::{IpAddr, SocketAddr},
    path::Path,
    time::Duration,
};

use futures_util::{
    FutureExt as _,
    future::{Fuse, OptionFuture},
};
use jiff::Timestamp;
use smr_control::Control;
use smr_ingress::{AddressHook, EntranceRecords, HookStep};
use smr_keyspace::{ADDRESS_HOOK, HEALTH, MEMBERS, NODE_SETTINGS, SUBNETS, TROUBLES};
use smr_model::AddressHookState;
use smr_store::Txn;
use tokio::time::{Instant, sleep_until};

/// The time limit of one call. Some providers take most of a minute to move an address.
const TIMEOUT: Duration = Duration::from_mins(1);
/// The delay after the keyspace could not be read or written.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Runs until it is dropped at the end of the leader's `term`, which also ends a running call.
pub async fn run_address_hook(control: &Control, program: Option<&Path>, term: u64) {
    let Some(program) = program else {
        while let Err(error) = release_drains(control, term).await {
            tracing::debug!("cannot clear the state of the address hook, retrying: {error:#}");
            tokio::time::sleep(RETRY_DELAY).await;
        }
        return std::future::pending().await;
    };

    let tables =
        [MEMBERS.range(), HEALTH.range(), NODE_SETTINGS.range(), TROUBLES.range(), SUBNETS.range()];
    let mut changes = control.reflector(tables);
    let mut hook =
        AddressHook::resume(control.row(&ADDRESS_HOOK).ok().flatten().unwrap_or_default());
    let started = Instant::now();
    let mut running = std::pin::pin!(Fuse::terminated());

    loop {
        let HookStep { call, wake_at } =
            step(control, term, &mut hook, started.elapsed()).await.unwrap_or_else(|error| {
                tracing::warn!("cannot prepare the address hook, retrying: {error:#}");
                HookStep { call: None, wake_at: Some(started.elapsed() + RETRY_DELAY) }
            });
        if let Some(addresses) = call {
            running.set(announce(program, addresses).fuse());
        }

        tokio::select! {
            () = changes.changed() => {}
            result = &mut running => hook.finish(result, started.elapsed(), Timestamp::now()),
            Some(()) = OptionFuture::from(wake_at.map(|at| sleep_until(started + at))) => {}
        }
    }
}

/// Without a hook, no drain may wait for one. The order stays for a later leader that has it.
async fn release_drains(control: &Control, term: u64) -> anyhow::Result<()> {
    let stored = control.row(&ADDRESS_HOOK).ok().flatten().unwrap_or_default();
    let cleared = AddressHookState { listed: stored.listed.clone(), ..Default::default() };
    if cleared != stored {
        control.store().txn_local(term, Txn::new().then(ADDRESS_HOOK.put(&cleared))).await?;
    }
    Ok(())
}

/// Takes the next step, and stores its state. `hook` stays as it was if that fails.
async fn step(
    control: &Control,
    term: u64,
    hook: &mut AddressHook,
    now: Duration,
) -> anyhow::Result<HookStep> {
    let mut next = hook.clone();
    let step = next.step(&smr_ingress::entrances(&records(control)?), now);

    // The write before each call also proves that no other node leads, and announces another list.
    let stored = control.row(&ADDRESS_HOOK).ok().flatten().unwrap_or_default();
    if step.call.is_some() || stored != *next.state() {
        control.store().txn_local(term, Txn::new().then(ADDRESS_HOOK.put(next.state()))).await?;
    }

    *hook = next;
    Ok(step)
}

fn records(control: &Control) -> anyhow::Result<EntranceRecords> {
    let members = control.rows(&MEMBERS)?;
    let troubles = control.scan(TROUBLES.query())?.kvs;

    // A lease has the resolved address, but exists only with the overlay.
    let leases = control.network().state()?.leases;
    let leased = leases.values().filter_map(|it| Some((it.node()?, it.address())));
    let peers =
        members.values().filter_map(|it| Some((it.id, it.peer.parse::<SocketAddr>().ok()?.ip())));

    Ok(EntranceRecords {
        addresses: peers.chain(leased).collect(),
        settings: control.rows(&NODE_SETTINGS)?,
        health: control.rows(&HEALTH)?,
        troubles: TROUBLES.readable(&troubles).map(|(node, it, _)| (node, it)).collect(),
        members,
    })
}

async fn announce(program: &Path, addresses: Vec<IpAddr>) -> Result<(), String> {
    let arguments: Vec<String> = addresses.iter().map(ToString::to_string).collect();
    let outcome = smr_host::Host::get().run_hook(program, &arguments, TIMEOUT).await;

    let addresses = arguments.join(" ");
    match &outcome {
        Ok(()) => tracing::info!(addresses, "the address hook has succeeded"),
        Err(reason) => tracing::warn!(addresses, "the address hook {reason}"),
    }
    outcome.map_err(|reason| format!("the address hook `{}` {reason}", program.display()))
}
