//! `machine add` and `machine create --driver ssh`: from a bare host to a ready node.
//!
//! `setup.rs` has the steps for one host. This file decides whether the hosts join a cluster or
//! start one, and sets up several hosts in parallel.

mod address;
mod cluster;
mod look;
mod program;
mod remote;
pub(crate) mod request;
mod setup;

use std::{
    sync::{Mutex, PoisonError},
    thread,
};

use smr_cli_runtime::{
    args::{MachineAddArgs, MachineCreateArgs, MachineSetupArgs},
    error::{Error, count},
    outcome::{DONE, Outcome},
    settings::Settings,
};
use smr_model::NodeRole;

pub use self::remote::{issue_context, run_plan};
use self::{
    cluster::Cluster,
    program::Programs,
    request::Request,
    setup::{Setup, Target},
};
use crate::{inventory_file, record::Machine};

/// How many hosts are set up at the same time.
const PARALLEL_HOSTS: usize = 8;

/// Makes a machine a standalone node, and saves its record.
pub fn provision(
    settings: &Settings,
    machine: Machine,
    setup: &MachineSetupArgs,
) -> Result<Machine, Error> {
    let request = Request::new(machine, NodeRole::Voter, setup.clone())?;
    Setup::begin(settings, &request, Target::Standalone, &Programs::new(settings.printer))?.run()
}

/// Runs `machine create --driver ssh`.
pub(crate) fn create(settings: &Settings, args: &MachineCreateArgs) -> Outcome {
    if args.qemu.image.is_some() {
        return Err(Error::usage("`--image` is for virtual machines", "add `--driver qemu`"));
    }
    provision(settings, request::machine(&args.name, &args.ssh)?, &args.setup).map(|_| DONE)
}

/// Runs `machine add`.
pub(crate) fn run(settings: &Settings, args: &MachineAddArgs) -> Outcome {
    let requests = match &args.file {
        Some(file) => inventory_file::read(file, args)?,
        None => {
            let machine = request::machine(args.name.as_deref().unwrap_or_default(), &args.ssh)?;
            vec![Request::new(machine, args.role.into(), args.setup.clone())?]
        }
    };
    let programs = Programs::new(settings.printer);
    let add = |request, target| {
        let setup = Setup::begin(settings, request, target, &programs)?;
        if args.plan { settings.printer.lines(setup.describe()?) } else { setup.run().map(|_| ()) }
    };
    let mut rest = &requests[..];
    let mut cluster = Cluster::current(settings).map_err(|err| explain_rejection(settings, err))?;
    if cluster.is_none() {
        // Stop if the first host fails. It may already have started the cluster, so continuing with
        // the next host could start a second one.
        check_first(settings, &requests[0])?;
        add(&requests[0], Target::NewCluster)?;
        rest = &rest[1..];
        cluster = Cluster::current(settings)?;
    }
    let mut target =
        Target::PlannedCluster(settings.context.as_ref().unwrap_or(&requests[0].machine.name));
    if let Some(cluster) = &cluster {
        cluster.check_role()?;
        target = Target::Cluster(cluster);
    }
    let failed = if let ([request], None) = (rest, &args.file) {
        add(request, target).map(|()| Vec::new())?
    } else {
        add_many(settings, rest, target, &programs, args.plan)
    };

    if let Some(cluster) = cluster.as_ref().filter(|_| !args.plan) {
        let names: Vec<&str> = requests.iter().map(|request| &*request.machine.name).collect();
        cluster.introduce(settings, &names)?;
    }
    if failed.is_empty() {
        return Ok(DONE);
    }
    Err(Error::machine(
        format!(
            "{} of {} failed: {}",
            failed.len(),
            count(requests.len(), "machine"),
            failed.join(", ")
        ),
        "fix the errors above and run the same command again; it does not change machines that are ready",
    ))
}

/// Adds the way back in to the error of a context that the cluster rejects. Nobody else may be able to issue
/// another, but without a context, `machine add` gets one from a manager over SSH.
fn explain_rejection(settings: &Settings, error: Error) -> Error {
    let is_rejected = matches!(&error, Error::Client(cause)
        if matches!(cause, smr_client::Error::Tls { .. } | smr_client::Error::Credentials(_))
            || cause.code() == Some(smr_wire::Code::Unauthenticated));
    let Some(context) = settings.context().ok().filter(|_| is_rejected) else { return error };

    let name = context.name();
    let causes = std::iter::successors(Some(&error as &dyn std::error::Error), |it| it.source());
    Error::Machine {
        message: format!("the cluster does not accept the context `{name}`"),
        lines: causes.map(ToString::to_string).collect(),
        hint: Some(format!(
            "for a new one, run `smrctl context remove {name}`, and then `smrctl --context {name} machine add NAME \
             --host USER@ADDRESS` for a machine that is a manager of that cluster already"
        )),
    }
}

/// Checks that a machine can be the first node of a new cluster.
fn check_first(settings: &Settings, request: &Request) -> Result<(), Error> {
    let name = &request.machine.name;
    if request.role == NodeRole::Worker {
        return Err(Error::usage(
            format!(
                "there is no context, so `{name}` would begin a cluster, which a worker cannot"
            ),
            "add a voter first, or select a cluster with `smrctl context switch`",
        ));
    }
    if let Some(context) = &settings.context {
        // The name is checked before a host is changed.
        smr_pki::Context::new(context, "localhost", "".into())?;
        settings.printer.note(format_args!(
            "note: the context `{context}` is new, so `{name}` begins a separate cluster, unless it has one"
        ));
    } else if settings.contexts.contains(name) {
        return Err(Error::machine(
            format!("the context `{name}` exists, but no context is active"),
            format!(
                "run `smrctl context switch {name}` to use its cluster, or choose another name"
            ),
        ));
    }
    Ok(())
}

/// Adds machines, reports each failure when it happens, and returns the names of those that failed.
fn add_many(
    settings: &Settings,
    requests: &[Request],
    target: Target<'_>,
    programs: &Programs,
    is_plan: bool,
) -> Vec<String> {
    let failed = Mutex::new(Vec::new());
    let report = |name: &str, err: Error| {
        settings.printer.error_text(&format!("{name}: {}", err.report()));
        failed.lock().unwrap_or_else(PoisonError::into_inner).push(name.to_owned());
    };
    // `ssh` and `sudo` may prompt the user, so log in to the hosts one at a time before the
    // parallel setup begins.
    let mut setups = Vec::new();
    for request in requests {
        let begun = Setup::begin(settings, request, target, programs).and_then(|setup| {
            if is_plan {
                return settings.printer.lines(setup.describe()?);
            }
            setup.connection.become_root()?;
            setups.push(setup);
            Ok(())
        });
        begun.unwrap_or_else(|err| report(&request.machine.name, err));
    }
    let queue = Mutex::new(setups.into_iter());
    let next = || queue.lock().unwrap_or_else(PoisonError::into_inner).next();
    thread::scope(|scope| {
        for _ in 0..PARALLEL_HOSTS.min(requests.len()) {
            scope.spawn(|| {
                while let Some(setup) = next() {
                    if let Err(err) = setup.run() {
                        report(&setup.connection.machine().name, err);
                    }
                }
            });
        }
    });
    failed.into_inner().unwrap_or_else(PoisonError::into_inner)
}
