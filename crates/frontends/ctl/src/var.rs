//! `var`: the variables that the cluster stores for a Compose project.

use std::{
    io::{self, BufRead as _, BufReader, IsTerminal as _},
    path::Path,
};

use jiff::Timestamp;
use ring::rand::{SecureRandom as _, SystemRandom};
use smr_cli_runtime::{
    args::{Output, VarCommand, VarListArgs, VarSetArgs},
    error::Error,
    output::{Table, age},
    prompt,
    settings::{Settings, stderr_is_terminal},
};
use smr_model::Feature;
use smr_wire::{Secret, VariableAssignment, VariablesPatch};

use crate::{DONE, Outcome, features::require_feature, source};

/// These select the project and its files, so they are read before its stored variables are known.
const READ_EARLIER: [&str; 3] = ["COMPOSE_PROJECT_NAME", "COMPOSE_FILE", "COMPOSE_PATH_SEPARATOR"];

/// Runs a `var` subcommand.
pub(crate) async fn run(settings: &Settings, command: VarCommand) -> Outcome {
    match command {
        VarCommand::Ls(args) => list(settings, &args).await,
        VarCommand::Set(args) => {
            let set = assignments(&args)?;
            if args.from_file.is_some() && !args.yes {
                confirm_replacing(settings, &args.project, &set).await?;
            }
            let patch = VariablesPatch { set, keep_existing: args.generate, remove: Vec::new() };
            change(settings, &args.project, &patch, args.output.output).await
        }
        VarCommand::Rm(args) => {
            let patch = VariablesPatch { remove: args.names, ..VariablesPatch::default() };
            change(settings, &args.project, &patch, args.output.output).await
        }
    }
}

async fn list(settings: &Settings, args: &VarListArgs) -> Outcome {
    let (client, printer) = (settings.client()?, settings.printer);
    require_feature(&client, Feature::SafeDefaults, "var ls").await?;
    let mut found = client.variables(&args.project).await?;
    found.items.sort_by(|one, other| one.name.cmp(&other.name));

    match args.output.output {
        Output::Json => printer.json(&found)?,
        Output::Yaml => printer.yaml(&found)?,
        Output::Name => printer.lines(found.items.iter().map(|it| &it.name))?,
        Output::Table | Output::Wide => {
            let mut table = Table::new(["NAME", "CHANGED"]);
            for variable in found.items {
                table.plain_row([variable.name, age(variable.changed, Timestamp::now())]);
            }
            printer.table(&table)?;
        }
    }
    Ok(DONE)
}

/// Asks on a terminal before other values replace stored ones, which may have no other copy.
async fn confirm_replacing(
    settings: &Settings,
    project: &str,
    set: &[VariableAssignment],
) -> Result<(), Error> {
    if !io::stdin().is_terminal() || !stderr_is_terminal() {
        return Ok(());
    }
    let client = settings.client()?;
    require_feature(&client, Feature::SafeDefaults, "var").await?;
    let stored = client.variable_values(project).await?.pairs();

    let differs = |new: &&VariableAssignment| {
        stored.iter().any(|(name, value)| *name == new.name && value != new.value.expose())
    };
    let names: Vec<&str> = set.iter().filter(differs).map(|it| it.name.as_str()).collect();
    if names.is_empty() {
        return Ok(());
    }
    let question =
        format!("`{project}` stores other values of {}. Replace them?", names.join(", "));
    prompt::confirm(settings.printer, &question)
}

async fn change(
    settings: &Settings,
    project: &str,
    patch: &VariablesPatch,
    output: Output,
) -> Outcome {
    let (client, printer) = (settings.client()?, settings.printer);
    require_feature(&client, Feature::SafeDefaults, "var").await?;
    let done = client.patch_variables(project, patch).await?;

    match output {
        Output::Json => printer.json(&done)?,
        Output::Yaml => printer.yaml(&done)?,
        Output::Name => printer.lines(&done.changed)?,
        Output::Table | Output::Wide if done.changed.is_empty() => {
            printer.line(format_args!("{project}: unchanged"))?;
        }
        Output::Table | Output::Wide => {
            let names = done.changed.join(", ");
            let verb = if patch.remove.is_empty() { "changed" } else { "removed" };
            let them = if done.changed.len() == 1 { "it" } else { "them" };
            printer.line(format_args!(
                "{project}: {names} {verb}; the next apply or sync releases {them}"
            ))?;
        }
    }

    if !done.is_deployed && !patch.set.is_empty() {
        printer.note(format_args!("note: no project `{project}` is deployed yet"));
    }
    for name in patch.set.iter().map(|it| it.name.as_str()).filter(|it| READ_EARLIER.contains(it)) {
        printer.note(format_args!(
            "warning: a stored `{name}` selects neither the project nor its files; a checkout without `.env` \
             needs `name:` in the Compose file, and the files as arguments"
        ));
    }
    Ok(DONE)
}

fn assignments(args: &VarSetArgs) -> Result<Vec<VariableAssignment>, Error> {
    // The shell's history and the list of processes would have the value.
    let has_value = args.names.iter().any(|name| name.contains('='));
    if has_value || (args.names.len() > 1 && !args.generate) {
        return Err(Error::usage(
            "a value cannot be an argument",
            "give one name, and type its value or pass it on standard input; or use `--from-file`",
        ));
    }

    let mut pairs = args.from_file.as_deref().map(read_file).transpose()?.unwrap_or_default();
    for name in &args.names {
        pairs.push((name.clone(), if args.generate { random_value() } else { read_value(name)? }));
    }
    let assign =
        |(name, value): (String, String)| VariableAssignment { name, value: Secret::new(value) };
    Ok(pairs.into_iter().map(assign).collect())
}

fn read_file(path: &Path) -> Result<Vec<(String, String)>, Error> {
    let file =
        if path == Path::new("-") { smr_pack::read_stdin()? } else { smr_pack::read_file(path)? };
    let name = file.file.clone();

    let pairs = smr_pack::read_variables(file, source::environment())?;
    if pairs.is_empty() {
        let message = format!("`{name}` has no variables");
        return Err(Error::usage(message, "write one `NAME=VALUE` on each line"));
    }
    Ok(pairs)
}

fn read_value(name: &str) -> Result<String, Error> {
    let text = if io::stdin().is_terminal() {
        let failed = |source| Error::Terminal { what: "the terminal", source };
        let terminal = prompt::terminal().map_err(failed)?;
        let answer = prompt::ask(&terminal, &format!("{name}: "), true, |from| {
            let mut line = String::new();
            BufReader::new(from).read_line(&mut line)?;
            Ok(line)
        });
        answer.map_err(failed)?
    } else {
        prompt::read_input()?
    };
    value_of(name, &text)
}

/// Drops the line break that `echo` and editors add. A command that fails before a pipe prints nothing,
/// and that must not empty a password.
fn value_of(name: &str, text: &str) -> Result<String, Error> {
    let value = text.strip_suffix("\r\n").or_else(|| text.strip_suffix('\n')).unwrap_or(text);
    if value.is_empty() {
        return Err(Error::usage(
            format!("no value was given for `{name}`"),
            format!("to store an empty one, pass the line `{name}=` to `--from-file -`"),
        ));
    }
    Ok(value.to_owned())
}

/// Returns 256 random bits as hex digits, which need no quoting in a URL or a shell.
fn random_value() -> String {
    let mut bytes = [0_u8; 32];
    SystemRandom::new().fill(&mut bytes).expect("the kernel provides random bytes");
    hex::encode(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(names: &[&str], generate: bool) -> Result<Vec<VariableAssignment>, Error> {
        assignments(&VarSetArgs {
            project: "shop".to_owned(),
            names: names.iter().map(|&name| name.to_owned()).collect(),
            from_file: None,
            generate,
            yes: false,
            output: Default::default(),
        })
    }

    #[test]
    fn a_value_is_never_an_argument_and_is_not_repeated() {
        for names in [&["A=hunter2"][..], &["A", "hunter2"]] {
            assert_eq!(set(names, false).unwrap_err().to_string(), "a value cannot be an argument");
        }
        let generated = set(&["A", "B"], true).unwrap();
        assert_eq!(generated[0].value.expose().len(), 64);
        assert_ne!(generated[0].value, generated[1].value);
    }

    #[test]
    fn a_value_loses_one_line_break_and_is_not_empty() {
        assert_eq!(value_of("A", " a\nb\n\n").unwrap(), " a\nb\n");
        assert_eq!(value_of("A", "a\r\n").unwrap(), "a");
        assert!(value_of("A", "").is_err() && value_of("A", "\n").is_err());
    }
}
