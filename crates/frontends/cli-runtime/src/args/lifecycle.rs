//! Arguments of the commands that stop, start and scale replicas.

use clap::Args;

use super::{ReplicaArg, WaitArgs};
use crate::settings::Seconds;

/// Arguments of `smrctl stop`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  smrctl stop shop/web                 # all its replicas
  smrctl stop shop/web-2               # one of them")]
pub struct ReplicaStopArgs {
    #[command(flatten)]
    pub replica: ReplicaArg,
    /// Further services or replicas
    #[arg(index = 2, value_name = "MORE", value_parser = super::target)]
    pub more: Vec<smr_model::ObjectRef>,
    /// Show this text to the visitors of its routes, until `start`
    #[arg(long, value_name = "TEXT")]
    pub message: Option<String>,
    /// Do not wait for the containers to exit
    #[arg(long)]
    pub no_wait: bool,
    /// Maximum time to wait
    #[arg(long, value_name = "DURATION", default_value = "5m", conflicts_with = "no_wait")]
    pub timeout: Seconds,
}

/// Arguments of `smrctl start`.
#[derive(Debug, Args)]
pub struct ReplicaStartArgs {
    #[command(flatten)]
    pub replica: ReplicaArg,
    /// Further services or replicas
    #[arg(index = 2, value_name = "MORE", value_parser = super::target)]
    pub more: Vec<smr_model::ObjectRef>,
    #[command(flatten)]
    pub waiting: WaitArgs,
}

/// Arguments of `scale`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  smrctl scale shop/web 5 --wait")]
pub struct ScaleArgs {
    /// The service, as GROUP/NAME, or as NAME in its project's directory; `=REPLICAS` may follow
    #[arg(value_name = "SERVICE", value_parser = scaled_service,
          add = clap_complete::ArgValueCompleter::new(crate::complete::resources))]
    pub service: (smr_model::ObjectRef, Option<u32>),
    /// Number of replicas
    #[arg(value_name = "REPLICAS")]
    pub replicas: Option<u32>,
    #[command(flatten)]
    pub waiting: WaitArgs,
}

/// Parses `shop/web`, or `web=3` as in Compose.
fn scaled_service(text: &str) -> Result<(smr_model::ObjectRef, Option<u32>), String> {
    let Some((name, count)) = text.split_once('=') else { return Ok((super::target(text)?, None)) };
    let count = count.parse().map_err(|_| format!("`{count}` is not a number of replicas"))?;
    Ok((super::target(name)?, Some(count)))
}
