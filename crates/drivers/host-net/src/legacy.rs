//! Our rules for hosts where Docker uses legacy iptables, installed by running the iptables binary.
//!
//! Legacy tables have no netlink protocol: a system call replaces a whole table, under a lock that
//! only the binary knows how to take. They are inspected only if the kernel lists them as in use.

mod listing;

use std::{collections::BTreeSet, fs, io, process::Stdio};

use smr_host::Host;
use tokio::process::Command;

pub(crate) use self::listing::parse_table;
use crate::{
    EnsureOutcome, HostError, HostPlan,
    foreign::{self, Pair},
    nft::{ChainInfo, Family, RuleInfo, Side},
    raw,
};

const DOCKER_USER: &str = "DOCKER-USER";
const FORWARD: &str = "FORWARD";

/// Returns whether the legacy table is in use.
fn in_use(names: &str, table: &str) -> bool {
    fs::read_to_string(names).is_ok_and(|names| names.lines().any(|name| name == table))
}

/// Returns whether Docker may use the legacy tables. Merely listing them leaves an empty `filter`.
fn is_dockers(names: &str) -> bool {
    in_use(names, "nat")
}

/// For each IP version: the binary, its fallback name, the file that lists the tables in use, and
/// whether it is IPv4.
const PROGRAMS: [(&str, &str, &str, bool); 2] = [
    ("iptables-legacy", "iptables", "/proc/net/ip_tables_names", true),
    ("ip6tables-legacy", "ip6tables", "/proc/net/ip6_tables_names", false),
];

pub(crate) async fn ensure(
    tag: &str,
    plan: &HostPlan,
    outcome: &mut EnsureOutcome,
) -> Result<(), HostError> {
    for (program, other, names, v4) in PROGRAMS {
        let (filter, raw) = (in_use(names, "filter"), in_use(names, raw::TABLE));
        if !filter && !raw {
            continue;
        }
        let pairs = foreign::pairs(plan, v4);
        let Some(program) = find_program(program, other).await else {
            if pairs.is_empty() || !is_dockers(names) {
                continue;
            }
            return Err(HostError::NoLegacyProgram);
        };
        if filter {
            ensure_pairs(program, tag, &pairs, outcome).await?;
        }
        if raw {
            ensure_raw(program, tag, &raw::inbound_paths(tag, plan, v4), outcome).await?;
        }
    }
    Ok(())
}

/// Sets the accept rules with this tag in the `filter` table of one IP version, if it is in use.
pub(crate) async fn ensure_filter(
    tag: &str,
    is_v4: bool,
    pairs: &[Pair<'_>],
    outcome: &mut EnsureOutcome,
) -> Result<(), HostError> {
    let (program, other, names, _) = PROGRAMS[usize::from(!is_v4)];
    if !in_use(names, "filter") {
        return Ok(());
    }
    match find_program(program, other).await {
        Some(program) => ensure_pairs(program, tag, pairs, outcome).await,
        None if pairs.is_empty() || !is_dockers(names) => Ok(()),
        None => Err(HostError::NoLegacyProgram),
    }
}

pub(crate) async fn remove(tag: &str) -> Result<(), HostError> {
    for (program, other, names, _) in PROGRAMS {
        let (filter, raw) = (in_use(names, "filter"), in_use(names, raw::TABLE));
        if !filter && !raw {
            continue;
        }
        let Some(program) = find_program(program, other).await else { continue };
        if filter {
            ensure_pairs(program, tag, &[], &mut EnsureOutcome::default()).await?;
        }
        if raw {
            ensure_raw(program, tag, &[], &mut EnsureOutcome::default()).await?;
        }
    }
    Ok(())
}

/// Returns the binary for the IPv4 `filter` table, if that legacy table is in use and the binary is
/// installed.
pub(crate) async fn filter_program() -> Option<&'static str> {
    let [(program, other, names, _), _] = PROGRAMS;
    if in_use(names, "filter") { find_program(program, other).await } else { None }
}

/// Like [`filter_program`], for both IP versions.
pub(crate) async fn filter_programs() -> Vec<(&'static str, Family)> {
    let mut found = Vec::new();
    for (program, other, names, is_v4) in PROGRAMS {
        if in_use(names, "filter")
            && let Some(program) = find_program(program, other).await
        {
            found.push((program, if is_v4 { Family::V4 } else { Family::V6 }));
        }
    }
    found
}

/// Returns the chains and rules of the table `filter`.
pub(crate) async fn filter_table(
    program: &str,
) -> Result<(Vec<ChainInfo>, Vec<RuleInfo>), HostError> {
    Ok(parse_table(&run(program, &["-w", "10", "-t", "filter", "-S"]).await?))
}

/// Runs the program on the table `filter`, once for each list of arguments.
pub(crate) async fn change_filter(program: &str, steps: &[Vec<String>]) -> Result<(), HostError> {
    run_steps(program, "filter", steps, &mut EnsureOutcome::default()).await
}

/// Inserts rules at the start of `INPUT` if the chain denies by default. `wanted` holds each rule's
/// arguments and its comment without the prefix.
pub(crate) async fn ensure_input(
    program: &str,
    prefix: &str,
    wanted: &[(Vec<String>, String)],
) -> Result<Vec<String>, HostError> {
    let listing = run(program, &["-w", "10", "-t", "filter", "-S"]).await?;
    let mut outcome = EnsureOutcome::default();
    run_steps(program, "filter", &input_steps(&listing, prefix, wanted), &mut outcome).await?;
    Ok(outcome.changes)
}

fn input_steps(listing: &str, prefix: &str, wanted: &[(Vec<String>, String)]) -> Vec<Vec<String>> {
    const INPUT: &str = "INPUT";
    let rules: Vec<ListedRule> = listing.lines().filter_map(parse_rule).collect();
    let is_jump_target = |chain: &str| chain != FORWARD && chain != "OUTPUT";
    let refuses = listing.lines().any(|line| line == "-P INPUT DROP")
        || rules.iter().any(|it| is_jump_target(&it.chain) && it.denies() && it.rule[0] == "-j");
    let wanted = if refuses { wanted } else { &[] };
    let text = |rule: &ListedRule| Some(rule.comment.as_ref()?.strip_prefix(prefix)?.to_owned());
    let (mut kept, mut steps) = (BTreeSet::new(), Vec::new());
    let input_rules = rules.iter().filter(|rule| rule.chain == INPUT);
    for (rule, text) in input_rules.filter_map(|rule| Some((rule, text(rule)?))) {
        if !(wanted.iter().any(|(_, it)| *it == text) && kept.insert(text)) {
            steps.push([vec!["-D".to_owned(), INPUT.to_owned()], rule.rule.clone()].concat());
        }
    }
    for (words, text) in wanted.iter().filter(|(_, text)| !kept.contains(text)) {
        let comment = format!("{prefix}{text}");
        let rest = ["-m", "comment", "--comment", &comment, "-j", "ACCEPT"].map(str::to_owned);
        steps.push([vec!["-I".to_owned(), INPUT.to_owned()], words.clone(), rest.into()].concat());
    }
    steps
}

async fn ensure_raw(
    program: &str,
    tag: &str,
    paths: &[raw::InboundPath<'_>],
    outcome: &mut EnsureOutcome,
) -> Result<(), HostError> {
    let listing = run(program, &["-w", "10", "-t", raw::TABLE, "-S", raw::CHAIN]).await?;
    let rules: Vec<ListedRule> = listing.lines().filter_map(parse_rule).collect();
    let plain: Vec<_> = rules.iter().map(|rule| (rule.comment.as_deref(), rule.denies())).collect();
    let (outdated, missing) = raw::compare(&plain, tag, paths);
    let delete = outdated.iter().map(|index| {
        let rule = &rules[*index];
        [vec!["-D".to_owned(), rule.chain.clone()], rule.rule.clone()].concat()
    });
    let add = missing.iter().map(|path| {
        let subnet = path.subnet.to_string();
        let from = path.from.iptables_args(Side::From);
        let words = [
            "-I",
            raw::CHAIN,
            &from[0],
            &from[1],
            "-d",
            &subnet,
            "-m",
            "comment",
            "--comment",
            &path.comment,
            "-j",
            "ACCEPT",
        ];
        words.map(str::to_owned).to_vec()
    });
    let steps: Vec<Vec<String>> = delete.chain(add).collect();
    run_steps(program, raw::TABLE, &steps, outcome).await
}

/// Returns the name of the legacy binary on this host.
async fn find_program(program: &'static str, other: &'static str) -> Option<&'static str> {
    if run(program, &["-V"]).await.is_ok() {
        return Some(program);
    }
    // Old distributions install the legacy binary under the plain name.
    run(other, &["-V"]).await.is_ok_and(|version| !version.contains("nf_tables")).then_some(other)
}

/// A rule from `iptables -S`, in the form of the command that would add it.
#[derive(Debug, Clone, PartialEq, Eq)]
struct ListedRule {
    chain: String,
    rule: Vec<String>,
    comment: Option<String>,
}

impl ListedRule {
    /// Returns whether the rule drops or rejects.
    fn denies(&self) -> bool {
        self.rule
            .windows(2)
            .any(|words| words[0] == "-j" && (words[1] == "DROP" || words[1] == "REJECT"))
    }

    /// Returns whether the rule is terminal: it has a verdict and no condition.
    fn is_terminal(&self) -> bool {
        matches!(self.rule.as_slice(), [_, verdict] if ["ACCEPT", "DROP", "REJECT", "RETURN"].contains(&verdict.as_str()))
    }
}

async fn ensure_pairs(
    program: &str,
    tag: &str,
    pairs: &[Pair<'_>],
    outcome: &mut EnsureOutcome,
) -> Result<(), HostError> {
    let listing = run(program, &["-w", "10", "-t", "filter", "-S"]).await?;
    run_steps(program, "filter", &steps(&listing, tag, pairs), outcome).await
}

async fn run_steps(
    program: &str,
    table: &str,
    steps: &[Vec<String>],
    outcome: &mut EnsureOutcome,
) -> Result<(), HostError> {
    for step in steps {
        let mut arguments = vec!["-w", "10", "-t", table];
        arguments.extend(step.iter().map(String::as_str));
        run(program, &arguments).await?;
        outcome.changes.push(format!("{program} -t {table} {}", step.join(" ")));
    }
    Ok(())
}

/// Returns the commands that bring the table to the desired state; empty if it already is.
fn steps(listing: &str, tag: &str, pairs: &[Pair<'_>]) -> Vec<Vec<String>> {
    let rules: Vec<ListedRule> = listing.lines().filter_map(parse_rule).collect();
    let is_ours = |rule: &ListedRule| {
        rule.comment.as_deref().is_some_and(|text| text.starts_with(&foreign::comment_prefix(tag)))
    };
    let has_user = listing.lines().any(|line| line == format!("-N {DOCKER_USER}"));
    let drops =
        listing.lines().any(|line| line.starts_with("-P FORWARD") && !line.ends_with("ACCEPT"));
    let used = rules.iter().any(|rule| rule.chain == FORWARD && !is_ours(rule));
    let target = match has_user {
        true => Some(DOCKER_USER),
        false if drops || used => Some(FORWARD),
        false => None,
    };
    let comments: Vec<String> = pairs.iter().map(|pair| foreign::comment(tag, *pair)).collect();
    let (mut kept, mut steps) = (BTreeSet::new(), Vec::new());
    let (mut position, mut index, mut past_terminal) = (None, 0, false);
    for rule in &rules {
        let in_target = target == Some(rule.chain.as_str());
        index += usize::from(in_target);
        if in_target && rule.is_terminal() && !past_terminal {
            (past_terminal, position) = (true, Some(index));
        }
        if !is_ours(rule) {
            continue;
        }
        let text = rule.comment.clone().unwrap_or_default();
        if !(in_target && !past_terminal && comments.contains(&text) && kept.insert(text)) {
            let mut step = vec!["-D".to_owned(), rule.chain.clone()];
            step.extend(rule.rule.iter().cloned());
            steps.push(step);
            // Deletions run first, so later rules move up.
            if in_target && !past_terminal {
                index -= 1;
            }
        }
    }
    let Some(target) = target else { return steps };
    let position = position.unwrap_or(if target == FORWARD { 1 } else { index + 1 });
    for (pair, comment) in
        pairs.iter().zip(&comments).filter(|(_, comment)| !kept.contains(*comment))
    {
        let (from, to) = (pair.0.iptables_args(Side::From), pair.1.iptables_args(Side::To));
        let insert = ["-I", target, &position.to_string()].map(str::to_owned).to_vec();
        let accept = ["-m", "comment", "--comment", comment, "-j", "ACCEPT"].map(str::to_owned);
        steps.push([insert, from, to, accept.to_vec()].concat());
    }
    steps
}

fn parse_rule(line: &str) -> Option<ListedRule> {
    let words = split_args(line);
    let [command, chain, rule @ ..] = words.as_slice() else { return None };
    if command != "-A" {
        return None;
    }
    let comment = rule
        .iter()
        .position(|word| word == "--comment")
        .and_then(|index| rule.get(index + 1))
        .cloned();
    Some(ListedRule { chain: chain.clone(), rule: rule.to_vec(), comment })
}

/// Splits a line of the listing: words may be in double quotes, with a backslash before quotes inside.
fn split_args(line: &str) -> Vec<String> {
    let (mut words, mut word, mut quoted, mut had_quotes) =
        (Vec::new(), String::new(), false, false);
    let mut characters = line.chars();
    while let Some(character) = characters.next() {
        match character {
            '"' => (quoted, had_quotes) = (!quoted, true),
            '\\' if quoted => word.extend(characters.next()),
            ' ' if !quoted => {
                if had_quotes || !word.is_empty() {
                    words.push(std::mem::take(&mut word));
                }
                had_quotes = false;
            }
            character => word.push(character),
        }
    }
    if had_quotes || !word.is_empty() {
        words.push(word);
    }
    words
}

async fn run(program: &str, arguments: &[&str]) -> Result<String, HostError> {
    let failed = |output: String| HostError::Legacy {
        command: format!("{program} {}", arguments.join(" ")),
        output,
    };
    let mut command = Command::new(program);
    command.args(arguments).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let output =
        async { Host::get().spawn(command.kill_on_drop(true))?.wait_with_output().await }.await;
    match output {
        Ok(output) if output.status.success() => {
            Ok(String::from_utf8_lossy(&output.stdout).into_owned())
        }
        Ok(output) => Err(failed(String::from_utf8_lossy(&output.stderr).trim().to_owned())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Err(HostError::NoLegacyProgram),
        Err(error) => Err(failed(error.to_string())),
    }
}

#[cfg(test)]
mod tests {
    use super::{super::foreign::RuleMatch, *};

    const DOCKER: &str = "-P INPUT ACCEPT\n-P FORWARD DROP\n-N DOCKER-USER\n-A FORWARD -j DOCKER-USER\n\
        -A DOCKER-USER -s 1.2.3.4/32 -m comment --comment \"my \\\"rule\\\"\" -j DROP\n-A DOCKER-USER -j RETURN";

    fn pair(from: &'static str, to: &'static str) -> Pair<'static> {
        (RuleMatch::Interface(from), RuleMatch::Interface(to))
    }

    fn text(steps: Vec<Vec<String>>) -> Vec<String> {
        steps.into_iter().map(|step| step.join(" ")).collect()
    }

    #[test]
    fn rules_go_behind_the_operators_and_before_the_return() {
        let range = RuleMatch::Network("10.10.0.0/16".parse().unwrap());
        let ways = [pair("smr0", "br0"), (range, RuleMatch::Interface("br0"))];
        let steps = text(steps(DOCKER, "smr", &ways));
        assert_eq!(
            steps,
            [
                "-I DOCKER-USER 2 -i smr0 -o br0 -m comment --comment smr: smr0 to br0 -j ACCEPT",
                "-I DOCKER-USER 2 -s 10.10.0.0/16 -o br0 -m comment --comment smr: 10.10.0.0/16 to br0 -j ACCEPT"
            ]
        );
    }

    #[test]
    fn correct_rules_are_kept_and_outdated_ones_removed() {
        let listing = DOCKER.replace(
            "-A DOCKER-USER -j RETURN",
            "-A DOCKER-USER -i smr0 -o old -m comment --comment \"smr: smr0 to old\" -j ACCEPT\n\
             -A DOCKER-USER -i smr0 -o br0 -m comment --comment \"smr: smr0 to br0\" -j ACCEPT\n-A DOCKER-USER -j RETURN",
        );
        let pairs = [pair("smr0", "br0"), pair("br0", "smr0")];
        assert_eq!(
            text(steps(&listing, "smr", &pairs)),
            [
                "-D DOCKER-USER -i smr0 -o old -m comment --comment smr: smr0 to old -j ACCEPT",
                "-I DOCKER-USER 3 -i br0 -o smr0 -m comment --comment smr: br0 to smr0 -j ACCEPT"
            ]
        );
        assert_eq!(steps(&listing, "smr", &[]).len(), 2);
    }

    #[test]
    fn a_host_without_docker_and_without_rules_needs_none() {
        assert_eq!(steps("-P FORWARD ACCEPT", "smr", &[pair("a", "b")]).len(), 0);
        let dropping = text(steps("-P FORWARD DROP", "smr", &[pair("a", "b")]));
        assert!(dropping[0].starts_with("-I FORWARD 1 -i a -o b"));
    }

    #[test]
    fn containers_are_allowed_only_through_rejecting_chains() {
        let words = ["-s", "172.18.0.0/16"].map(str::to_owned).to_vec();
        let wanted = [(words, "dns".to_owned())];
        let steps = |listing: &str| text(input_steps(listing, "smr input: ", &wanted));
        assert!(steps("-P INPUT ACCEPT\n-P FORWARD DROP\n-A FORWARD -j DROP").is_empty());
        let add = "-I INPUT -s 172.18.0.0/16 -m comment --comment smr input: dns -j ACCEPT";
        assert_eq!(steps("-P INPUT DROP"), [add]);
        assert_eq!(steps("-P INPUT ACCEPT\n-A nixos-fw-refuse -j DROP"), [add]);
        let there = "-A INPUT -s 172.18.0.0/16 -m comment --comment \"smr input: dns\" -j ACCEPT";
        assert!(steps(&format!("-P INPUT DROP\n{there}")).is_empty());
        let gone = text(input_steps(&format!("-P INPUT ACCEPT\n{there}"), "smr input: ", &wanted));
        assert!(gone.len() == 1 && gone[0].starts_with("-D INPUT -s"), "{gone:?}");
    }

    #[test]
    fn a_jump_is_not_a_verdict() {
        let listing = "-P FORWARD DROP\n-A FORWARD -j OTHER\n-A FORWARD -i a -o b -m comment --comment \"smr: a to b\" -j ACCEPT";
        assert_eq!(text(steps(listing, "smr", &[pair("a", "b")])), Vec::<String>::new());
    }

    #[test]
    fn a_quoted_string_is_one_token() {
        assert_eq!(
            split_args(r#"-A X --comment "a \"b\" c" -j DROP"#),
            ["-A", "X", "--comment", r#"a "b" c"#, "-j", "DROP"]
        );
    }
}
