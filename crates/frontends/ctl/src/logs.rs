//! `logs` and `trace`.

mod history;

use futures_util::StreamExt as _;
use jiff::Timestamp;
use smr_cli_runtime::{
    args::{ContainerPart, LogsArgs, TraceArgs},
    settings::Settings,
};
use smr_client::{Client, LogSource};
use smr_wire::LogQuery;

use super::{DONE, Outcome, replica::with_replica};

/// Maximum number of log chunks per write.
const MAX_CHUNKS_PER_WRITE: usize = 4096;

/// Prints a container's log, keeping standard output and standard error separate.
pub(crate) async fn logs(settings: &Settings, args: LogsArgs) -> Outcome {
    if let Some(code) = history::print(settings, &args).await? {
        return Ok(code);
    }
    let query = LogQuery {
        run: None,
        removed: false,
        job: None,
        container: container_param(args.container),
        previous: args.previous,
        follow: args.follow,
        tail: args.tail,
        since: args.since.map(|since| since.seconds(Timestamp::now())),
        until: args.until.map(|until| until.seconds(Timestamp::now())),
        find: args.grep,
        timestamps: args.timestamps,
    };
    let open = async |client: &Client, group: &str, replica: &str| {
        let log = client.logs(group, replica, &query).await;
        log.map_err(|err| err.with_flag_names(&[("find", "--grep", None)]))
    };
    let log = with_replica(settings, &args.replica.replica, open).await?;
    print(settings, log).await
}

/// Prints a log until it ends.
pub(crate) async fn print(
    settings: &Settings,
    log: impl futures_util::Stream<Item = Result<smr_client::LogChunk, smr_client::Error>> + Unpin,
) -> Outcome {
    // Batch the chunks that are already available into one write.
    let mut log = log.ready_chunks(MAX_CHUNKS_PER_WRITE);
    while let Some(chunks) = log.next().await {
        let mut out = Vec::new();
        for chunk in chunks {
            match chunk {
                Ok(chunk) if chunk.source == LogSource::Stdout => out.extend(chunk.bytes),
                other => {
                    settings.printer.bytes(&out)?;
                    out.clear();
                    settings.printer.error_bytes(&other?.bytes);
                }
            }
        }
        settings.printer.bytes(&out)?;
    }
    Ok(DONE)
}

/// Prints the steps that the node took to reconcile a replica.
pub(crate) async fn trace(settings: &Settings, args: TraceArgs) -> Outcome {
    let query = LogQuery {
        container: container_param(args.container),
        follow: args.follow,
        tail: args.tail,
        ..LogQuery::default()
    };
    let mut log = with_replica(settings, &args.replica.replica, async |client, group, replica| {
        client.debug(group, replica, &query).await
    })
    .await?;
    while let Some(chunk) = log.next().await {
        settings.printer.bytes(&chunk?)?;
    }
    Ok(DONE)
}

fn container_param(part: ContainerPart) -> Option<String> {
    match part {
        ContainerPart::Main => None,
        ContainerPart::Init => Some("init".to_owned()),
    }
}
