//! `smrmgr prepare`: turns flags into a plan, and prints the progress as text or JSON lines.

use std::{
    fs::File,
    io::{self, Read as _},
    path::Path,
};

use smr_cli_runtime::{
    args::{PrepareArgs, RoleArg, UpgradeScope},
    error::{Error, exit},
    prompt::read_input,
    settings::Settings,
};
use smr_prepare::{
    Installer,
    protocol::{Code, Facts, Line, MAX_PLAN_BYTES, Plan, Task},
};

use super::{config_file, install, service};
use crate::{DONE, Outcome};

struct Manager;

impl Installer for Manager {
    fn install_program(&self) -> Result<(), Error> {
        install::install_files(Path::new("/usr/local/bin")).map(drop)
    }

    fn install_service(&self) -> Result<(), Error> {
        service::install_unit(Path::new(install::UNIT_DIR))
    }

    fn replace_config(&self, path: &Path, text: &str) -> io::Result<()> {
        config_file::replace(path, text)
    }
}

pub(super) fn run(settings: &Settings, args: &PrepareArgs) -> Outcome {
    // Ignore output errors: the run must still clean up if its connection is lost.
    let json = &mut |line: Line| drop(settings.printer.line(line.to_json()));
    let result = match &args.plan {
        Some(path) => {
            smr_prepare::take_plan(path).and_then(|plan| smr_prepare::run(&plan, &Manager, json))
        }
        None if args.answer_probes => smr_prepare::answer_probes(json),
        None => return run_flags(settings, args),
    };
    let Err(failure) = result else { return Ok(DONE) };
    json(Line::Failure(failure));
    Ok(exit::REFUSED)
}

fn run_flags(settings: &Settings, args: &PrepareArgs) -> Outcome {
    let plan = plan(args)?;
    let print = |text: &str| drop(settings.printer.line(text));
    let result = smr_prepare::run(&plan, &Manager, &mut |line| match line {
        Line::Step(step) => print(&step),
        Line::Note(note) => settings.printer.note(format_args!("note: {note}")),
        Line::Output(text) if !text.is_empty() => settings.printer.note(format_args!("  {text}")),
        Line::Facts(facts) => print(&summary(&facts)),
        Line::Done { changed: false } => print("nothing was changed"),
        _ => {}
    });
    match result {
        Ok(()) => Ok(DONE),
        Err(it) if it.code == Code::InvalidPlan && !it.hint.is_empty() => {
            Err(Error::usage(it.message, it.hint))
        }
        Err(it) => Err(Error::machine(it.message, it.hint)),
    }
}

fn plan(args: &PrepareArgs) -> Result<Plan, Error> {
    let mut plan = Plan {
        task: match args.upgrade {
            Some(UpgradeScope::Docker) => Task::UpgradeDocker,
            Some(UpgradeScope::System) => Task::UpgradeSystem,
            None if args.open_firewall => Task::OpenFirewall,
            None if args.start || args.token_file.is_some() => Task::Start,
            None => Task::Prepare,
        },
        name: args.name.clone().unwrap_or_default(),
        worker: matches!(args.role, Some(RoleArg::Worker)),
        user: args.user.clone().unwrap_or_default(),
        docker_group: args.user.is_some(),
        docker_context: args.docker_context,
        fix: args.fix,
        docker_repository: args.docker_repository.clone(),
        address: args.address,
        join: args.join.clone(),
        ..Plan::default()
    };
    for label in &args.label {
        let invalid = || Error::usage(format!("`{label}` is not a label"), "write `KEY=VALUE`");
        let (key, value) = label.split_once('=').ok_or_else(invalid)?;
        plan.labels.insert(key.to_owned(), value.to_owned());
    }
    if let Some(path) = &args.token_file {
        plan.token = read_token(path)?;
    }
    Ok(plan)
}

/// Reads a join token. Its file may have been deleted once the node has joined.
fn read_token(path: &Path) -> Result<Option<String>, Error> {
    if path == Path::new("-") {
        return read_input().map(Some);
    }
    let mut token = String::new();
    match File::open(path).and_then(|file| file.take(MAX_PLAN_BYTES).read_to_string(&mut token)) {
        Ok(_) => Ok(Some(token)),
        Err(err) if err.kind() == io::ErrorKind::NotFound && smr_prepare::has_node() => Ok(None),
        Err(source) => Err(Error::Read { path: path.to_owned(), source }),
    }
}

fn summary(facts: &Facts) -> String {
    let mut text = format!("{} with Docker {}", facts.system, facts.docker);
    match &facts.node {
        Some(node) => text += &format!(" is node {} of cluster {}", node.name, node.cluster),
        None => {
            text += " is ready for a node; `--start` begins a cluster, `--token-file` joins one"
        }
    }
    if !facts.firewall_commands.is_empty() {
        text += "\nthe host's firewall blocks ports of the node; to open them, run as root:\n  ";
        text += &facts.firewall_commands.join("\n  ");
    }
    if facts.needs_reboot {
        text += "\nthe host needs a reboot";
    }
    text
}
