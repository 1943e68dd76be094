//! Metrics in the Prometheus text format, computed on each scrape.
//!
//! Metrics derived from the keyspace are written directly instead of through the recorder, which
//! never drops a series and would report deleted containers forever.

mod summaries;

use std::{
    collections::BTreeMap,
    fmt::Write as _,
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};

use futures_util::FutureExt as _;
use metrics_exporter_prometheus::{Matcher, PrometheusBuilder, PrometheusHandle};
use smr_control::{Control, ReplicaSample, Runtime};
use smr_network::NetworkShared;
use smr_server::RenderMetrics;
use tokio::runtime::Handle;

use self::summaries::{Summaries, WithSummaries};

/// How often recorded samples are folded into their histograms.
const UPKEEP_INTERVAL: Duration = Duration::from_secs(5);

/// The recorder. A process can install only one; further nodes in it, as in tests, share it.
static RECORDER: OnceLock<Option<(PrometheusHandle, Summaries)>> = OnceLock::new();

/// Starts recording. Call this before any component starts, because they keep their metric handles.
pub(crate) fn install_recorder() {
    let recorder = RECORDER.get_or_init(|| {
        let duration = Matcher::Full(smr_proxy::DURATION_METRIC.to_owned());
        let builder =
            PrometheusBuilder::new().set_buckets_for_metric(duration, smr_proxy::DURATION_BUCKETS);
        let (exporter, summaries) = (builder.ok()?.build_recorder(), Summaries::default());
        let handle = exporter.handle();
        metrics::set_global_recorder(WithSummaries(exporter, summaries.clone())).ok()?;
        Some((handle, summaries))
    });
    // A histogram keeps every sample until it is rendered, which may be never. The task ends with
    // the runtime, which `docker swarm` replaces.
    if let Some((upkeep, _)) = recorder {
        tokio::spawn(async move {
            let mut ticker = tokio::time::interval(UPKEEP_INTERVAL);
            loop {
                ticker.tick().await;
                upkeep.run_upkeep();
            }
        });
    }
}

/// Returns a function that renders all metrics: those recorded by components and those derived from
/// the keyspace.
pub(crate) fn renderer(
    control: Control,
    network: Arc<NetworkShared>,
    runtime: Runtime,
) -> RenderMetrics {
    let recorder = RECORDER.get().cloned().flatten();
    Arc::new(move || {
        let mut text = String::new();
        if let Some((handle, summaries)) = &recorder {
            text = handle.render();
            summaries.write(Instant::now(), &mut text);
        }
        write_node_metrics(&control, &mut text);
        write_gitops_metrics(&control, &mut text);
        write_job_metrics(&control, &mut text);
        write_network_metrics(&network, &mut text);
        write_problem_metrics(&control, &runtime, &mut text);
        write_replica_metrics(&runtime.history.latest_samples(), &mut text);
        text
    })
}

/// Writes the list of `smrctl status`. A restricted worker knows too little to make it.
fn write_problem_metrics(control: &Control, runtime: &Runtime, text: &mut String) {
    if control.is_restricted_worker() {
        return;
    }
    // Local reads complete immediately.
    let Some(Ok(problems)) = runtime.alerts.problems(None).now_or_never() else { return };

    let _ = writeln!(text, "# TYPE smr_problems gauge\nsmr_problems {}", problems.len());
    if !problems.is_empty() {
        let _ = writeln!(text, "# TYPE smr_problem gauge");
    }
    for problem in problems {
        // The name of a problem can contain a path.
        let object = problem
            .object
            .to_string()
            .replace('\\', "\\\\")
            .replace('"', "\\\"")
            .replace('\n', "\\n");
        let _ = writeln!(text, "smr_problem{{object=\"{object}\",state=\"{}\"}} 1", problem.state);
    }
}

fn write_replica_metrics(samples: &[ReplicaSample], text: &mut String) {
    let mut write = |name: &str, kind: &str, value: fn(&ReplicaSample) -> f64| {
        let _ = writeln!(text, "# TYPE {name} {kind}");
        for sample @ ReplicaSample { replica, .. } in samples {
            let labels = format!(
                "object=\"{}/{}\",index=\"{}\"",
                replica.group, replica.name, replica.index
            );
            let _ = writeln!(text, "{name}{{{labels}}} {}", value(sample));
        }
    };
    if !samples.is_empty() {
        write("smr_replica_cpu_seconds_total", "counter", |it| it.cpu.as_secs_f64());
        write("smr_replica_memory_bytes", "gauge", |it| it.memory as f64);
    }
}

fn write_network_metrics(network: &NetworkShared, text: &mut String) {
    let peers = network.peers(&BTreeMap::new());
    let kinds = [
        ("smr_overlay_peer_up", "gauge"),
        ("smr_overlay_received_bytes_total", "counter"),
        ("smr_overlay_sent_bytes_total", "counter"),
        ("smr_overlay_loss_ratio", "gauge"),
    ];
    let mut values: [Vec<(String, f64)>; 4] = Default::default();
    for peer in &peers {
        let label = peer.node.map_or_else(|| peer.public_key.clone(), |node| node.to_string());
        let up = f64::from(u8::from(peer.alive == Some(true)));
        let of_peer = [up, peer.rx_bytes as f64, peer.tx_bytes as f64, peer.loss_percent / 100.0];
        for (lines, value) in values.iter_mut().zip(of_peer) {
            lines.push((label.clone(), value));
        }
    }
    for ((name, kind), lines) in kinds.into_iter().zip(values).filter(|(_, it)| !it.is_empty()) {
        let _ = writeln!(text, "# TYPE {name} {kind}");
        for (label, value) in lines {
            let _ = writeln!(text, "{name}{{peer=\"{label}\"}} {value}");
        }
    }
    network.counters(text);
}

/// Writes the sync state of each repository.
fn write_gitops_metrics(control: &Control, text: &mut String) {
    // Local reads complete immediately.
    let Some(Ok(list)) = control.with_stale_reads(true).projects().gitops(None).now_or_never()
    else {
        return;
    };
    let names = ["smr_gitops_state", "smr_gitops_last_sync_timestamp_seconds"];
    for name in names.into_iter().filter(|_| !list.items.is_empty()) {
        let _ = writeln!(text, "# TYPE {name} gauge");
        for view in &list.items {
            let label = format!("gitops=\"{}/{}\"", view.key.group, view.key.name);
            let state = view.status.state.as_str();
            let synced = view.status.synced.as_ref().map(|synced| synced.time.as_second());
            let _ = match synced {
                _ if name == names[0] => writeln!(text, "{name}{{{label},state=\"{state}\"}} 1"),
                Some(time) => writeln!(text, "{name}{{{label}}} {time}"),
                None => Ok(()),
            };
        }
    }
}

/// Writes when each job last succeeded, and the age of each replica's backup and standby.
fn write_job_metrics(control: &Control, text: &mut String) {
    let control = control.with_stale_reads(true);
    let Some(Ok(list)) = control.data().jobs().now_or_never() else { return };
    let (mut jobs, mut backups, now) =
        (String::new(), String::new(), jiff::Timestamp::now().as_second());
    for smr_wire::JobView { key, state } in list.items.iter().filter(|it| !it.state.cron.is_empty())
    {
        let time = state.last_success.map_or(0, jiff::Timestamp::as_second);
        let _ = writeln!(jobs, "smr_job_last_success_seconds{{name=\"{key}\"}} {time}");
        for (index, time) in
            state.successes.iter().filter(|_| key.job == smr_model::DataJob::Backup.name())
        {
            let labels = format!("object=\"{}/{}\",index=\"{index}\"", key.group, key.name);
            let _ =
                writeln!(backups, "smr_backup_age_seconds{{{labels}}} {}", now - time.as_second());
        }
    }
    let mut standbys = String::new();
    for copy in control.data().copy_views().unwrap_or_default() {
        let Some(time) = copy.as_of.filter(|_| copy.state == "standby") else { continue };
        let labels =
            format!("group=\"{}\",replica=\"{}\",node=\"{}\"", copy.group, copy.replica, copy.node);
        let _ =
            writeln!(standbys, "smr_standby_age_seconds{{{labels}}} {}", now - time.as_second());
    }
    for (name, lines) in [
        ("smr_job_last_success_seconds", jobs),
        ("smr_backup_age_seconds", backups),
        ("smr_standby_age_seconds", standbys),
    ] {
        if !lines.is_empty() {
            let _ = write!(text, "# TYPE {name} gauge\n{lines}");
        }
    }
}

fn write_node_metrics(control: &Control, text: &mut String) {
    let version = smr_wire::program_version();
    let _ = writeln!(text, "# TYPE smr_version gauge\nsmr_version{{smr_version=\"{version}\"}} 1");
    let status = control.store().status();
    for (name, value) in [
        ("smr_store_revision", status.revision),
        ("smr_store_applied_index", status.applied_index),
        ("smr_store_syncs_total", status.syncs),
        ("smr_store_watches", status.watches as u64),
        ("smr_async_tasks", Handle::current().metrics().num_alive_tasks() as u64),
    ] {
        let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
        let _ = writeln!(text, "# TYPE {name} {kind}\n{name} {value}");
    }
    // Local reads complete immediately.
    let Some(Ok((_, statuses))) = control.replicas().statuses().now_or_never() else { return };
    let mut states: BTreeMap<&str, u64> = BTreeMap::new();
    let _ = writeln!(text, "# TYPE containers gauge");
    // A moving replica has a status on two nodes, and a series must not appear twice.
    let series: std::collections::BTreeSet<_> =
        statuses.iter().map(|it| (it.key.generated_name(), it.state.as_str())).collect();
    for (name, state) in series {
        *states.entry(state).or_default() += 1;
        let _ = writeln!(text, "containers{{container=\"{name}\",status=\"{state}\"}} 1");
    }
    let _ = writeln!(text, "# TYPE smr_replicas gauge");
    for (state, count) in states {
        let _ = writeln!(text, "smr_replicas{{state=\"{state}\"}} {count}");
    }
}
