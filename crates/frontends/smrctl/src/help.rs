//! The list of commands in `--help`, grouped by task.

use clap::Command;

/// A heading, and the names of its commands, separated by spaces.
pub type Group = (&'static str, &'static str);

const HEAD: &str = "{about-with-newline}\n{usage-heading} {usage}\n\n";
const FOOT: &str = "Options:\n{options}{after-help}";

const GROUPS: &[Group] = &[
    ("Set up", "machine context env registry completion commands"),
    ("Deploy", "up down apply diff plan edit remove rollout rollback job var gitops image"),
    ("Inspect", "status ps list get inspect logs events top audit trace alerts dashboard"),
    ("Control containers", "start stop restart scale exec run cp port-forward"),
    (
        "Manage the cluster",
        "node cluster health net volume operation token user cert acme upgrade version",
    ),
    ("Write definitions", "explain schema template convert import pack"),
];

/// What a first week needs.
const FIRST_WEEK: &[Group] = &[
    ("Deploy", "machine up rollback down"),
    ("Look", "status ps logs dashboard"),
    ("Operate", "exec restart volume node"),
    ("More", "apply commands"),
];

/// Commands that repeat others. They work, and are completed and in the reference.
const DOUBLES: [&str; 3] = ["nodes", "images", "containers"];

/// Lists the subcommands under headings, beginning with the groups in `first`. A command appears in
/// the first group that names it, or else under "Other".
pub fn grouped(command: Command, first: &[Group]) -> Command {
    let is_listed = |it: &&Command| !it.is_hide_set() && !DOUBLES.contains(&it.get_name());
    let mut rest: Vec<&Command> = command.get_subcommands().filter(is_listed).collect();
    let mut template = String::from(HEAD);
    for (heading, names) in first.iter().chain(GROUPS) {
        let take = |name| Some(rest.remove(rest.iter().position(|it| it.get_name() == name)?));
        let members: Vec<&Command> = names.split(' ').filter_map(take).collect();
        template.push_str(&section(heading, &members));
    }
    template.push_str(&section("Other", &rest));
    command.help_template(template + FOOT)
}

/// Lists only the commands of a first week.
pub fn short(command: Command) -> Command {
    let members = |names: &str| {
        names.split(' ').filter_map(|it| command.find_subcommand(it)).collect::<Vec<_>>()
    };
    let sections: String =
        FIRST_WEEK.iter().map(|(heading, names)| section(heading, &members(names))).collect();
    command.help_template([HEAD, &sections, FOOT].concat())
}

/// Lets clap align and wrap one group, as the subcommands of a command of their own.
fn section(heading: &str, members: &[&Command]) -> String {
    if members.is_empty() {
        return String::new();
    }
    let summaries = members.iter().map(|it| {
        Command::new(it.get_name().to_owned())
            .about(it.get_about().cloned().unwrap_or_default())
            .visible_aliases(it.get_visible_aliases().map(str::to_owned))
    });
    let mut list = Command::new("group")
        .subcommands(summaries)
        .disable_help_subcommand(true)
        .help_template(format!("{heading}:\n{{subcommands}}"));
    format!("{}\n", list.render_help())
}
