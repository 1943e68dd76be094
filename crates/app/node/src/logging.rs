//! Logging to standard error, as text or JSON.

use std::{
    collections::HashMap,
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

use smr_config::{LogFormat, Telemetry};
use tracing::{Event, Level, Subscriber, callsite::Identifier};
use tracing_subscriber::{
    EnvFilter, Layer,
    layer::{Context, SubscriberExt as _},
    util::SubscriberInitExt as _,
};

/// Environment variable that overrides the configured level, in `tracing`'s filter syntax.
const LEVEL_VARIABLE: &str = "SMR_LOG";

/// Libraries that log payloads, such as environments, files and keystrokes, below `info`. They are
/// capped at `info` regardless of the configuration.
const PAYLOAD_LOGGERS: [&str; 8] =
    ["bollard", "tungstenite", "tokio_tungstenite", "h2", "hyper", "hyper_util", "rustls", "sled"];

/// Initializes logging. Libraries log at `warn` and above, except two that log only errors:
/// openraft warns about every election it does not take part in, and netlink about each entry of an interrupted list.
pub(crate) fn start(telemetry: &Telemetry) {
    let level = telemetry.log_level.as_str();
    // Targets match by prefix, so this covers every crate of the product.
    let own_directive = format!("smr_={level}");
    let mut filter = EnvFilter::try_from_env(LEVEL_VARIABLE).unwrap_or_else(|_| {
        EnvFilter::new(format!("warn,openraft=error,netlink_proto=error,{own_directive}"))
    });
    for library in PAYLOAD_LOGGERS {
        let floor = format!("{library}=info");
        filter = filter.add_directive(floor.parse().expect("a constant directive is valid"));
    }
    let registry = tracing_subscriber::registry().with(filter).with(RaftRateLimit::default());
    let writer = std::io::stderr;
    // A second call in the same process, as in tests, keeps the first logger.
    let _ = match telemetry.log_format {
        LogFormat::Text => registry
            .with(
                tracing_subscriber::fmt::layer()
                    .with_writer(writer)
                    .with_ansi(std::io::IsTerminal::is_terminal(&std::io::stderr())),
            )
            .try_init(),
        LogFormat::Json => {
            registry.with(tracing_subscriber::fmt::layer().json().with_writer(writer)).try_init()
        }
    };
}

/// Limits each openraft error message to once a minute. While a node is down, openraft logs one for
/// every client read.
#[derive(Default)]
struct RaftRateLimit(Mutex<HashMap<Identifier, Instant>>);

impl<S: Subscriber> Layer<S> for RaftRateLimit {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        let metadata = event.metadata();
        if *metadata.level() != Level::ERROR || !metadata.target().starts_with("openraft") {
            return true;
        }
        let mut logged = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let is_due = logged
            .get(&metadata.callsite())
            .is_none_or(|at| at.elapsed() >= Duration::from_mins(1));
        if is_due {
            logged.insert(metadata.callsite(), Instant::now());
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    };

    use super::*;

    struct Count(Arc<AtomicUsize>);

    impl<S: Subscriber> Layer<S> for Count {
        fn on_event(&self, _: &Event<'_>, _: Context<'_, S>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn only_repeated_errors_of_openraft_are_dropped() {
        let count = Arc::new(AtomicUsize::new(0));
        let layers = tracing_subscriber::registry().with(RaftRateLimit::default());
        tracing::subscriber::with_default(layers.with(Count(Arc::clone(&count))), || {
            for _ in 0..10 {
                tracing::error!(target: "openraft::core", "timeout");
                tracing::error!(target: "smr_node", "ours");
            }
        });
        assert_eq!(count.load(Ordering::Relaxed), 11);
    }
}
