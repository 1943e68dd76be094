//! Arguments of `machine`. Names and flags follow docker-machine where it has them.

use std::{net::IpAddr, path::PathBuf};

use clap::{Args, Subcommand, value_parser};

use super::{EnvShell, OutputArg, RoleArg};
use crate::settings::Seconds;

/// Commands of `machine`.
#[derive(Debug, Subcommand)]
pub enum MachineCommand {
    /// Set up a host over SSH and join it to the cluster; without a context, start a new cluster
    #[command(after_help = "\
Examples:
  smrctl machine add node-1 --host root@192.0.2.7
  smrctl machine add node-2 --host ubuntu@192.0.2.8 --role worker --plan
  smrctl machine add node-3 --host lima-default -- -F ~/.lima/default/ssh.config
  smrctl machine add --file machines.toml

If the command is interrupted, run it again to continue.")]
    Add(Box<MachineAddArgs>),
    /// Set up a host or a new virtual machine as a node that is in no cluster yet
    #[command(after_help = "\
Examples:
  smrctl machine create node1 --host root@192.0.2.7
  smrctl machine create node2 --driver qemu --image debian-13-genericcloud-amd64.qcow2
  smrctl machine ssh node1 docker swarm init")]
    Create(Box<MachineCreateArgs>),
    /// List machines and their states
    #[command(visible_alias = "list")]
    Ls(MachineLsArgs),
    /// Print the addresses of machines
    Ip {
        /// Names of the machines
        #[arg(value_name = "NAME", required = true)]
        names: Vec<String>,
    },
    /// Point the `docker` command at a machine's cluster
    #[command(after_help = "\
Examples:
  eval $(smrctl machine env node1)
  eval $(smrctl machine env --unset)")]
    Env(MachineEnvArgs),
    /// Log in to a machine, or run a command on it
    Ssh(MachineSshArgs),
    /// Copy files to, from or between machines
    Scp(MachineScpArgs),
    /// Drain machines and stop their nodes; virtual machines are powered off
    Stop(MachineStopArgs),
    /// Start machines that were stopped, and end their drain
    Start(MachineNames),
    /// Drain and reboot machines, one at a time
    Restart(MachineRestartArgs),
    /// Upgrade Docker on machines, one at a time; `smrctl upgrade` upgrades smr itself
    Upgrade(MachineUpgradeArgs),
    /// Remove machines from their cluster and uninstall smr; virtual machines are deleted
    #[command(visible_alias = "remove")]
    Rm(MachineRmArgs),
}

/// How to reach a host over SSH.
#[derive(Debug, Clone, Default, Args)]
pub struct MachineSshOptions {
    /// SSH destination: USER@ADDRESS, or a host of your SSH configuration
    #[arg(long, alias = "generic-ip-address", value_name = "DESTINATION")]
    pub host: Option<String>,
    /// User to log in as, if `--host` names none
    #[arg(long, alias = "generic-ssh-user", value_name = "USER")]
    pub user: Option<String>,
    /// SSH port
    #[arg(long, alias = "generic-ssh-port", value_name = "PORT",
          value_parser = value_parser!(u16).range(1..))]
    pub port: Option<u16>,
    /// Private key to log in with; no other key is offered
    #[arg(long, alias = "generic-ssh-key", value_name = "FILE")]
    pub key: Option<PathBuf>,
    /// More options for `ssh`; they are saved with the machine
    #[arg(last = true, value_name = "SSH_OPTION")]
    pub options: Vec<String>,
}

/// The `--sudo-password-file` flag.
#[derive(Debug, Clone, Default, Args)]
pub struct SudoArg {
    /// Read the password for sudo from this file instead of asking for it
    #[arg(long, value_name = "FILE")]
    pub sudo_password_file: Option<PathBuf>,
}

/// How to set up a host.
#[derive(Debug, Clone, Default, Args)]
pub struct MachineSetupArgs {
    /// Address at which other nodes reach the host; detected by default
    #[arg(long, value_name = "IP")]
    pub address: Option<IpAddr>,
    /// Label of the node; may be repeated
    #[arg(long = "label", value_name = "KEY=VALUE")]
    pub labels: Vec<String>,
    /// Has no effect, because workers are always restricted
    #[arg(long, value_name = "TRUST", value_parser = ["restricted"], hide_possible_values = true)]
    pub workers: Option<String>,
    /// Linux binary, release archive or release directory; needed if neither this binary nor a node
    /// suits the host
    #[arg(long, value_name = "FILE|DIR")]
    pub program: Option<PathBuf>,
    /// Repository with `docker-ce`, for distributions that have no Docker package
    #[arg(long, value_name = "URL")]
    pub docker_repository: Option<String>,
    /// Also open the node's ports in the host's firewall, enable memory limits on a Raspberry Pi, and
    /// add a user whose sudo needs a password to the group `docker`, which amounts to root without one
    #[arg(long)]
    pub fix: bool,
    #[command(flatten)]
    pub sudo: SudoArg,
}

/// Arguments of `machine add`.
#[derive(Debug, Args)]
pub struct MachineAddArgs {
    /// Name of the machine and its node
    #[arg(value_name = "NAME", required_unless_present = "file")]
    pub name: Option<String>,
    #[command(flatten)]
    pub ssh: MachineSshOptions,
    /// Add the machines in this TOML file: `[[machine]]` with name, host, address, role, labels and
    /// program
    #[arg(long, value_name = "FILE", conflicts_with_all = ["name", "host", "address"])]
    pub file: Option<PathBuf>,
    /// Role of the node
    #[arg(long, value_enum, value_name = "ROLE", default_value = "manager")]
    pub role: RoleArg,
    /// Inspect the host and show the steps, without changing anything
    #[arg(long, alias = "dry-run")]
    pub plan: bool,
    #[command(flatten)]
    pub setup: MachineSetupArgs,
}

/// What manages a machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MachineDriver {
    /// An existing host.
    Ssh,
    /// A virtual machine on this computer.
    Qemu,
}

fn driver(text: &str) -> Result<MachineDriver, &'static str> {
    match text {
        "ssh" | "generic" => Ok(MachineDriver::Ssh),
        "qemu" => Ok(MachineDriver::Qemu),
        _ => Err(
            "use `--driver qemu --image FILE` for a virtual machine on this computer, or create the \
            machine with its own tool and use `--driver ssh --host USER@ADDRESS`",
        ),
    }
}

/// Arguments of `machine create`.
#[derive(Debug, Args)]
pub struct MachineCreateArgs {
    /// Name of the machine and its node
    #[arg(value_name = "NAME")]
    pub name: String,
    /// `ssh` for an existing host, `qemu` for a new virtual machine on this computer
    #[arg(short, long, value_name = "DRIVER", default_value = "ssh", value_parser = driver)]
    pub driver: MachineDriver,
    #[command(flatten)]
    pub ssh: MachineSshOptions,
    #[command(flatten)]
    pub setup: MachineSetupArgs,
    /// Accepted so that docker-machine's line for Hyper-V gets the message about drivers
    #[arg(long, value_name = "NAME", hide = true)]
    pub hyperv_virtual_switch: Option<String>,
    #[command(flatten)]
    pub qemu: QemuArgs,
}

/// Arguments of the `qemu` driver.
#[derive(Debug, Args)]
#[command(next_help_heading = "Options of the qemu driver")]
pub struct QemuArgs {
    /// Disk image with cloud-init, in qcow2 or raw format; it is copied and stays unchanged
    #[arg(long, value_name = "FILE", conflicts_with_all = ["host", "user", "port", "key", "address"])]
    pub image: Option<PathBuf>,
    /// Number of processors
    #[arg(long, value_name = "N", default_value_t = 2, requires = "image",
          value_parser = value_parser!(u32).range(1..=255))]
    pub cpus: u32,
    /// Memory in MiB
    #[arg(long, value_name = "MIB", default_value_t = 2048, requires = "image",
          value_parser = value_parser!(u32).range(512..=1 << 22))]
    pub memory: u32,
    /// Size of the disk in GiB; it takes only the space that is used
    #[arg(long, value_name = "GIB", default_value_t = 20, requires = "image",
          value_parser = value_parser!(u32).range(4..=1 << 16))]
    pub disk_size: u32,
    /// Maximum time to wait for the first boot
    #[arg(long, value_name = "DURATION", default_value = "15m", requires = "image")]
    pub timeout: Seconds,
}

/// Arguments of `machine ls`.
#[derive(Debug, Args)]
pub struct MachineLsArgs {
    /// Print only names
    #[arg(long, short)]
    pub quiet: bool,
    /// Show only machines with this `name`, `driver`, `state` or `swarm`; may be repeated
    #[arg(long = "filter", value_name = "KEY=VALUE")]
    pub filters: Vec<String>,
    /// Maximum time to wait for a machine
    #[arg(long, short, value_name = "DURATION", default_value = "10s")]
    pub timeout: Seconds,
    #[command(flatten)]
    pub output: OutputArg,
}

/// Arguments of `machine env`.
#[derive(Debug, Args)]
pub struct MachineEnvArgs {
    /// Name of the machine
    #[arg(value_name = "NAME", required_unless_present = "unset")]
    pub name: Option<String>,
    /// Point `docker` back at what it used before
    #[arg(long, short, conflicts_with = "name")]
    pub unset: bool,
    /// Point `docker` at the machine's own engine, through SSH, instead of the cluster
    #[arg(long, conflicts_with = "unset")]
    pub engine: bool,
    /// Syntax of the output; by default that of `SHELL`
    #[arg(long, value_name = "SHELL")]
    pub shell: Option<EnvShell>,
    #[command(flatten)]
    pub sudo: SudoArg,
}

/// Arguments of `machine ssh`.
#[derive(Debug, Args)]
pub struct MachineSshArgs {
    /// Name of the machine
    #[arg(value_name = "NAME")]
    pub name: String,
    /// Options for `ssh`, then the command; without a command, a shell is opened
    #[arg(value_name = "COMMAND", trailing_var_arg = true, allow_hyphen_values = true)]
    pub command: Vec<String>,
}

/// Arguments of `machine scp`.
#[derive(Debug, Args)]
pub struct MachineScpArgs {
    /// Sources, then the destination: each a local path or NAME:PATH
    #[arg(value_name = "PATH", num_args = 2.., required = true, value_hint = clap::ValueHint::AnyPath)]
    pub paths: Vec<String>,
    /// Accepted for compatibility: directories are always copied
    #[arg(long, short, hide = true)]
    pub recursive: bool,
    /// Show no progress
    #[arg(long, short)]
    pub quiet: bool,
}

/// The machines that a command acts on.
#[derive(Debug, Args)]
pub struct MachineNames {
    /// Names of the machines
    #[arg(value_name = "NAME", required = true)]
    pub names: Vec<String>,
    /// Maximum time for each step, such as a drain or a boot
    #[arg(long, value_name = "DURATION", default_value = "10m")]
    pub timeout: Seconds,
    #[command(flatten)]
    pub sudo: SudoArg,
}

/// Arguments of `machine stop`.
#[derive(Debug, Args)]
#[command(after_help = "To stop a whole cluster, name all its machines in one command.")]
pub struct MachineStopArgs {
    #[command(flatten)]
    pub machines: MachineNames,
    /// Also power off hosts; only their console or power button can start them again
    #[arg(long)]
    pub power_off: bool,
    /// Stop even if the remaining nodes lose their quorum, or the machine cannot be drained
    #[arg(long, short)]
    pub force: bool,
}

/// Arguments of `machine restart`.
#[derive(Debug, Args)]
pub struct MachineRestartArgs {
    #[command(flatten)]
    pub machines: MachineNames,
    /// Continue even if the cluster is degraded, or has no quorum while the machine is down
    #[arg(long, short)]
    pub force: bool,
}

/// Arguments of `machine upgrade`.
#[derive(Debug, Args)]
#[command(mut_arg("names", |names| names.required(false).help("Names of the machines; all by default")))]
pub struct MachineUpgradeArgs {
    #[command(flatten)]
    pub restart: MachineRestartArgs,
    /// Upgrade all packages, and reboot if they require it
    #[arg(long)]
    pub system: bool,
}

/// Arguments of `machine rm`.
#[derive(Debug, Args)]
#[command(after_help = "To remove a whole cluster, name all its machines in one command.")]
pub struct MachineRmArgs {
    #[command(flatten)]
    pub machines: MachineNames,
    /// Also delete the volumes, including all their data
    #[arg(long)]
    pub volumes: bool,
    /// First move the replicas with data to other machines
    #[arg(long)]
    pub move_volumes: bool,
    /// Remove even a machine that does not respond, or that has the only copy of a replica's data
    #[arg(long, short)]
    pub force: bool,
    /// Do not ask for confirmation
    #[arg(long, short)]
    pub yes: bool,
}
