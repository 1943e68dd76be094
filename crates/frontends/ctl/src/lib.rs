//! The commands of `smrctl`, which manage a cluster through a node's control API.
//!
//! Start reading at [`client`], which dispatches every command. Commands receive settings and
//! parsed arguments, both defined in `cli-runtime`, and never read the command line.
#![allow(
    clippy::match_bool,
    reason = "a `match` with two short arms is easier to read than `if` and `else`"
)]

mod acme;
mod alerts;
mod apply;
mod audit;
mod cert;
mod cluster;
pub mod context;
mod convert;
mod cp;
mod dashboard;
mod edit;
pub mod env;
pub mod events;
mod exec;
mod explain;
mod features;
mod gitops;
mod hand_back;
mod host_engine;
mod image;
mod import;
mod inspect;
mod inventory;
mod job;
pub mod lifecycle;
mod list;
mod logs;
mod names;
mod net;
pub mod nodes;
mod operation;
mod pack;
mod placement;
mod port_forward;
mod projects;
mod ps;
mod question;
mod registry;
mod release_plan;
mod releases;
mod remove;
mod replica;
mod rollback;
mod rollout;
mod routes;
mod screen;
mod selection;
mod source;
pub mod status;
pub mod take_over;
mod template;
mod token;
mod top;
mod up;
pub mod upgrade;
pub mod user;
mod var;
pub mod version;
mod volume;
mod wait_state;
mod waiting;
mod words;

use futures_util::future::Either;
use smr_cli_runtime::{
    args::{ClientCommand, ContainersCommand, GetTarget, SourceArgs},
    complete,
    error::Error,
    outcome::{DONE, Outcome, block_on, with_progress_note},
    output::pairs,
    settings::Settings,
};
use smr_model::{Kind, ObjectKey, ObjectRef};
use smr_wire::GitopsAction;

/// Runs a client command.
pub fn client(settings: &Settings, mut command: ClientCommand) -> Outcome {
    sources_of(&mut command).map(SourceArgs::or_project).transpose()?;

    match command {
        ClientCommand::Up(args) => block_on(up::up(settings, *args)),
        ClientCommand::Down(args) => block_on(up::down(settings, args)),
        ClientCommand::Context(args) => context::run(settings, args),
        ClientCommand::Env(args) => env::run(settings, &args),
        ClientCommand::Explain(args) if args.path.contains('/') => {
            block_on(placement::explain(settings, &args.path, args.output.output))
        }
        ClientCommand::Explain(args) => explain::explain(settings, &args.path),
        ClientCommand::Pack(args) => block_on(pack::run(settings, args)),
        ClientCommand::Plan(args) => block_on(placement::plan(settings, args)),
        ClientCommand::Job(command) => block_on(job::run(settings, command)),
        ClientCommand::Operation(command) => block_on(operation::run(settings, command)),
        ClientCommand::Rollout(command) => block_on(rollout::run(settings, command)),
        ClientCommand::Rollback(args) => block_on(rollback::run(settings, &args)),
        ClientCommand::Var(command) => block_on(var::run(settings, command)),
        ClientCommand::Cert(command) => block_on(cert::run(settings, command)),
        ClientCommand::Acme(command) => block_on(acme::run(settings, command)),
        ClientCommand::Schema => explain::schema(settings),
        ClientCommand::Completion(args) => complete::script(settings, args.shell),
        ClientCommand::Apply(args) => block_on(apply::run(settings, args)),
        ClientCommand::Remove(args) => block_on(remove::run(settings, args)),
        ClientCommand::Diff(args) => block_on(apply::diff(settings, args)),
        ClientCommand::Template(args) => block_on(template::run(settings, args)),
        ClientCommand::Convert(args) => block_on(convert::run(settings, args)),
        ClientCommand::Import(command) => block_on(import::run(settings, command)),
        ClientCommand::Ps(args)
            if args.resource.kind == Kind::Containers || args.resource.name.is_some() =>
        {
            let only = Some(&args.resource).filter(|it| it.name.is_some());
            block_on(ps::replicas(settings, only, &args.view))
        }
        ClientCommand::Ps(args) if args.resource.kind == Kind::Gitops => {
            block_on(gitops::list(settings, args.view.output.output))
        }
        ClientCommand::Gitops(args) => block_on(match args.command {
            None => Either::Left(gitops::list(settings, args.output.output)),
            Some(command) => Either::Right(gitops::run(settings, command)),
        }),
        ClientCommand::Sync(args) => {
            block_on(gitops::request_action(settings, &args, GitopsAction::Sync))
        }
        ClientCommand::Refresh(args) => {
            block_on(gitops::request_action(settings, &args, GitopsAction::Refresh))
        }
        ClientCommand::Commit(args) => block_on(gitops::commit(settings, args)),
        ClientCommand::Ps(args) if inventory::shows_node_states(&args) => {
            block_on(inventory::list(settings, args.resource.kind))
        }
        ClientCommand::Ps(args) => block_on(list::run(
            settings,
            Some(args.resource.kind),
            None,
            None,
            args.view.output.output,
        )),
        ClientCommand::Containers(args) => match args.command {
            None => block_on(ps::replicas(settings, None, &args.view)),
            Some(ContainersCommand::Images(output)) => {
                block_on(ps::images(settings, output.output))
            }
            Some(ContainersCommand::Restart(args)) => block_on(lifecycle::restart(settings, &args)),
        },
        ClientCommand::List(args) => {
            block_on(list::run(settings, args.kind, args.selector, args.prefix, args.output.output))
        }
        ClientCommand::Get(args) => match &args.resource {
            GetTarget::Object(resource) => block_on(inspect::get(settings, resource, &args)),
            GetTarget::Routes => block_on(routes::list(settings, args.output)),
        },
        ClientCommand::Inspect(args) => block_on(inspect::inspect(settings, args)),
        ClientCommand::Audit(args) => block_on(audit::run(settings, args)),
        ClientCommand::Edit(args) => block_on(edit::run(settings, &args.resource.resource)),
        ClientCommand::Restart(args) => block_on(lifecycle::restart(settings, &args)),
        ClientCommand::Scale(args) => block_on(lifecycle::scale(settings, &args)),
        ClientCommand::Logs(args) => block_on(logs::logs(settings, args)),
        ClientCommand::Trace(args) => block_on(logs::trace(settings, args)),
        ClientCommand::Cp(args) => block_on(cp::run(settings, args)),
        ClientCommand::PortForward(args) => block_on(port_forward::run(settings, args)),
        ClientCommand::Exec(args) => block_on(exec::exec(settings, &args)),
        ClientCommand::Run(args) => block_on(exec::run(settings, args)),
        ClientCommand::Events(args) => block_on(events::run(settings, args)),
        ClientCommand::Top(args) => block_on(top::run(settings, args)),
        ClientCommand::Alerts(args) => block_on(alerts::run(settings, args)),
        ClientCommand::Images(args) if args.check => {
            block_on(image::check::run(settings, args.output.output))
        }
        ClientCommand::Images(args) => block_on(ps::images(settings, args.output.output)),
        ClientCommand::Image(command) => block_on(image::run(settings, command)),
        ClientCommand::Registry(command) => block_on(registry::run(settings, command)),
        ClientCommand::Node(args) => block_on(match args.command {
            None => Either::Left(nodes::list(settings, args.output.output)),
            Some(command) => Either::Right(nodes::run(settings, command)),
        }),
        ClientCommand::Nodes(args) => block_on(nodes::list(settings, args.output.output)),
        ClientCommand::Cluster(command) => block_on(cluster::run(settings, command)),
        ClientCommand::Net(command) => block_on(net::run(settings, command)),
        ClientCommand::Volume(command) => block_on(volume::run(settings, command)),
        ClientCommand::Token(command) => block_on(token::run(settings, command)),
        ClientCommand::Dashboard(args) => block_on(dashboard::run(settings, args)),
        ClientCommand::Health(output) => block_on(version::health(settings, output.output)),
        ClientCommand::Version(args) => block_on(version::run(settings, args)),
    }
}

/// Returns the sources of a command that reads files.
fn sources_of(command: &mut ClientCommand) -> Option<&mut SourceArgs> {
    match command {
        ClientCommand::Up(args) => Some(&mut args.apply.source),
        ClientCommand::Down(args) => Some(&mut args.source),
        ClientCommand::Apply(args) => Some(&mut args.source),
        ClientCommand::Diff(args) => Some(&mut args.source),
        ClientCommand::Plan(args) => Some(&mut args.source),
        ClientCommand::Template(args) => Some(&mut args.source),
        ClientCommand::Convert(args) => Some(&mut args.source),
        _ => None,
    }
}

/// Resolves a resource argument to an object key.
pub(crate) fn object_key(settings: &Settings, resource: &ObjectRef) -> Result<ObjectKey, Error> {
    resource.key(&settings.group).ok_or_else(|| {
        Error::usage(
            format!("`{}` is a kind, not an object", resource.kind),
            format!(
                "use `{}/GROUP/NAME`; `smrctl list {}` lists the objects",
                resource.kind, resource.kind
            ),
        )
    })
}

/// Resolves a replica argument to its group and generated name.
pub(crate) fn replica_name(
    settings: &Settings,
    resource: &ObjectRef,
) -> Result<(String, String), Error> {
    let key = object_key(settings, resource)?;
    if key.kind != Kind::Containers {
        return Err(Error::usage(
            format!("`{key}` has no containers"),
            "specify a replica as shown by `smrctl ps`: `containers/GROUP/NAME-INDEX`",
        ));
    }
    // The seventh segment of a canonical key names the replica.
    Ok((key.group, resource.field.clone().unwrap_or(key.name)))
}
