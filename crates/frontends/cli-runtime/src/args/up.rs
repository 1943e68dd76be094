//! Arguments of `up` and `down`, and where the other verbs of Compose lead.

use clap::{Args, builder::Resettable};

use super::{ApplyArgs, SourceArgs};
use crate::settings::Seconds;

const FILE_HELP: &str = "Compose files, with or without `-f`; by default those of this directory or the nearest one above";

/// Arguments of `up`.
#[derive(Debug, Args)]
#[command(
    mut_arg("sources", |it| it.value_name("FILE").help(FILE_HELP)),
    mut_arg("timeout", |it| it.requires(Resettable::Reset)),
    mut_arg("wait", |it| it.hide(true)),
    after_help = "This is `smrctl apply . --build --wait --remove-orphans`, and also starts stopped services. With FILE, it removes orphans only if you ask."
)]
pub struct UpArgs {
    #[command(flatten)]
    pub apply: ApplyArgs,
    /// Use the images of the last build
    #[arg(long, conflicts_with = "build")]
    pub no_build: bool,
    /// Accepted as in Compose; the containers always run in the background
    #[arg(short, long, hide = true)]
    pub detach: bool,
    #[arg(long, hide = true)]
    pub force_recreate: bool,
    #[arg(long, hide = true)]
    pub scale: Vec<String>,
}

/// Arguments of `down`.
#[derive(Debug, Args)]
#[command(
    mut_arg("sources", |it| it.value_name("FILE").help(FILE_HELP)),
    after_help = "This is `smrctl remove PROJECT --wait`. With FILE, it removes only what that declares."
)]
pub struct DownArgs {
    #[command(flatten)]
    pub source: SourceArgs,
    /// Also delete the project's volumes with their data, and its stored variables
    #[arg(long, short)]
    pub volumes: bool,
    /// Do not ask before deleting data
    #[arg(long, short)]
    pub yes: bool,
    /// Maximum time to wait
    #[arg(long, value_name = "DURATION", default_value = "5m")]
    pub timeout: Seconds,
    /// Accepted as in Compose
    #[arg(long, hide = true)]
    pub remove_orphans: bool,
}

/// Returns what does the job of a verb that Compose has, or that its users try.
pub fn counterpart(verb: &str) -> Option<&'static str> {
    Some(match verb {
        "attach" => {
            "`smrctl logs -f SERVICE` follows its output, and `smrctl exec SERVICE` opens a shell"
        }
        "build" | "push" => {
            "`smrctl up` builds the images, sends them to the cluster and releases them, as does `smrctl apply . --build`"
        }
        "bridge" | "config" => {
            "`smrctl up --dry-run` checks the files, and `smrctl convert` prints what they become"
        }
        "compose" => "leave that word out, as in `smrctl up`",
        "create" | "deploy" => "`smrctl up` releases the project in this directory",
        "export" => "`smrctl cp SERVICE:PATH .` copies files out of a container",
        "history" | "releases" => "`smrctl rollout history` lists the releases of the project",
        "kill" | "pause" => "`smrctl stop` stops the project or a service, until `smrctl start`",
        "ls" | "projects" => "`smrctl status` lists the projects",
        "port" => {
            "`smrctl ps PROJECT` shows the ports, and `smrctl port-forward` reaches any other"
        }
        "publish" => "`smrctl pack push` stores a project in a registry",
        "pull" => "`smrctl restart --pull` replaces the services whose tags have a newer image",
        "rm" => "`smrctl down` removes the project, and `smrctl remove SERVICE` one service",
        "shell" | "ssh" => "`smrctl exec SERVICE` opens a shell",
        "stats" => "`smrctl top` shows the CPU and memory of each replica",
        "unpause" => "`smrctl start` starts what was stopped",
        "wait" => "`smrctl rollout status --wait` waits for the release",
        "watch" => "run `smrctl up` after each change; `smrctl ps --watch` follows the replicas",
        _ => return None,
    })
}
