//! `recover`: turns a surviving node into a single-node cluster after the others are lost.

mod query;

use std::io::{self, IsTerminal as _};

use smr_cli_runtime::{
    args::RecoverArgs,
    error::{Error, count},
    output::Table,
    prompt,
    settings::Settings,
};
use smr_config::Config;

use self::query::MemberResponse;
pub(super) use self::query::{MemberQuery, query_members};
use super::super::{DONE, Outcome, block_on, node};
use crate::{
    hooks::{Failure, Hooks, StoredNodeState},
    lock_file::DataDirLock,
};

/// Runs `recover --survivor`.
pub(crate) fn run(settings: &Settings, args: &RecoverArgs, hooks: Hooks) -> Outcome {
    let config = node::load_with_data(settings, &args.config, args.data_dir.as_deref())?;
    let dir = &config.data.dir;
    let failed = |source: Failure| Error::NotRecovered { dir: dir.clone(), source };
    // Hold the lock so that the node cannot start while its data is read and changed.
    let _held = match dir.exists() {
        true => Some(DataDirLock::acquire(dir)?),
        false => None,
    };
    let stored = (hooks.read_stored_state)(&config).map_err(failed)?;
    let responses = block_on(query_members(settings, &config, &stored, &args.ask))?;
    let printer = settings.printer;
    printer.table(&table(&stored, &responses))?;
    printer.line("")?;
    let verdict = verdict(&stored, &responses);
    printer.lines(&verdict.lines)?;
    if let Some(reason) = verdict.refusal
        && !args.force
    {
        return Err(failed(reason.into()));
    }
    if !args.yes {
        confirm(settings, &config, &stored)?;
    }
    let previous_log = (hooks.recover)(&config).map_err(failed)?;
    printer.line(format_args!("{} is the only manager of its cluster now", stored.name))?;
    printer.line(format_args!("the previous log is kept in {}", previous_log.display()))?;
    printer.note(
        "start it with `smr start`; restricted workers then follow it, and the other members are removed and must rejoin with empty data directories",
    );
    let lost = stored.members.iter().filter(|member| member.id != stored.id);
    let lost: Vec<String> = lost.map(|member| format!("node {}", member.id)).collect();
    if !lost.is_empty() {
        super::note_revocations(settings, &lost.join(", "));
    }
    Ok(DONE)
}

fn confirm(settings: &Settings, config: &Config, stored: &StoredNodeState) -> Result<(), Error> {
    if !io::stdin().is_terminal() {
        return Err(Error::usage(
            format!("nothing was changed in `{}`", config.data.dir.display()),
            "add `--yes` to continue with only this node",
        ));
    }
    let question =
        format!("Permanently remove all other members and continue with only {}?", stored.name);
    prompt::confirm(settings.printer, &question)
}

/// Builds a table of each member's known state.
fn table(stored: &StoredNodeState, responses: &[MemberQuery]) -> Table {
    let mut table =
        Table::new(["ID", "NAME", "VOTE", "ADDRESS", "STATE", "TERM", "LOG", "REVISION"]);
    let vote = |id| if stored.voters.contains(&id) { "yes" } else { "no" }.to_owned();
    let own = stored.members.iter().find(|member| member.id == stored.id);
    table.plain_row([
        stored.id.to_string(),
        stored.name.clone(),
        vote(stored.id),
        own.map(|own| own.address.clone()).filter(|it| !it.is_empty()).unwrap_or("-".to_owned()),
        format!("stopped, this node, started {} times", stored.epoch),
        stored.last_log_term.to_string(),
        stored.last_log_index.to_string(),
        "-".to_owned(),
    ]);
    for member in responses {
        let id = member.id.map_or("?".to_owned(), |id| id.to_string());
        let vote = member.id.map_or("?".to_owned(), vote);
        let dash = || "-".to_owned();
        table.plain_row(match &member.answer {
            MemberResponse::Status { name, term, applied, revision, .. } => [
                id,
                name.clone(),
                vote,
                member.address.clone(),
                if member.is_in_cluster(&stored.cluster) { "runs" } else { "in another cluster" }
                    .to_owned(),
                term.to_string(),
                format!("{applied} or more"),
                revision.to_string(),
            ],
            MemberResponse::Unreachable(why) => [
                id,
                dash(),
                vote,
                member.address.clone(),
                format!("cannot be queried: {why}"),
                dash(),
                dash(),
                dash(),
            ],
        });
    }
    table
}

/// Returns evidence from the members' responses that the cluster still works without the stopped
/// node.
pub(super) fn quorum_evidence(
    stored: &StoredNodeState,
    responses: &[MemberQuery],
) -> Option<String> {
    let of_cluster = || responses.iter().filter(|it| it.is_in_cluster(&stored.cluster));
    let voters =
        of_cluster().filter(|it| it.id.is_some_and(|id| stored.voters.contains(&id))).count();
    if voters > stored.voters.len() / 2 {
        return Some(format!(
            "{voters} of {} voters are responding, so quorum is not lost",
            stored.voters.len()
        ));
    }
    // The voter set may have changed since. Ignore members that name this node as the leader: their
    // view is stale.
    let with_leader =
        of_cluster().find(|it| it.leader().is_some_and(|leader| leader != stored.id))?;
    Some(format!("{} is responding and has a leader, so quorum is not lost", with_leader.name()))
}

struct Verdict {
    lines: Vec<String>,
    /// The reason not to recover from this node, if any.
    refusal: Option<String>,
}

fn verdict(stored: &StoredNodeState, responses: &[MemberQuery]) -> Verdict {
    let is_voter = |id: u64| stored.voters.contains(&id);
    let responding: Vec<&MemberQuery> = responses
        .iter()
        .filter(|it| it.is_in_cluster(&stored.cluster) && it.id.is_some_and(is_voter))
        .collect();
    let unreachable: Vec<String> = stored
        .voters
        .iter()
        .filter(|id| **id != stored.id && !responding.iter().any(|it| it.id == Some(**id)))
        .map(u64::to_string)
        .collect();
    let majority = stored.voters.len() / 2 + 1;
    let best = responding
        .iter()
        .filter(|it| it.applied() > stored.last_log_index)
        .max_by_key(|it| it.applied());

    let mut lines = vec![format!(
        "{} voters, quorum {majority}; {} besides this node.",
        stored.voters.len(),
        match responding.len() {
            0 => "none responding".to_owned(),
            1 => "1 responding".to_owned(),
            number => format!("{number} responding"),
        }
    )];
    lines.push(match best {
        Some(best) => format!(
            "Best known candidate: {}, which has entry {}; this node's log ends at {}.",
            best.name(),
            best.applied(),
            stored.last_log_index
        ),
        None => "Best known candidate: this node.".to_owned(),
    });

    if !unreachable.is_empty() {
        lines.push(format!(
            "May be lost: writes after entry {} that were committed without this node, if {} had them. If any of \
             these nodes still has its disk, also run `smr recover --survivor` there, and choose the node with the \
             highest term and log index.",
            stored.last_log_index,
            unreachable.join(", ")
        ));
        lines.push(format!(
            "Make sure that {} cannot run or restart with their current data: that would create two clusters with the \
             same identity.",
            unreachable.join(", ")
        ));
    }

    let uncommitted = stored.last_log_index.saturating_sub(stored.committed_index);
    if uncommitted > 0 {
        lines.push(format!(
            "Kept, but possibly never acknowledged: {} after entry {}.",
            match uncommitted {
                1 => "1 entry".to_owned(),
                more => format!("{more} entries"),
            },
            stored.committed_index
        ));
    }

    let refusal = if let Some(why) = quorum_evidence(stored, responses) {
        Some(format!(
            "{why}; start this node with `smr start`, or remove it with `smrctl node rm {}`",
            stored.id
        ))
    } else if is_voter(stored.id) && responding.len() + 1 >= majority {
        Some(match responding.len() {
            0 => "this node is the only voter in its cluster; start it with `smr start`".to_owned(),
            number => format!(
                "this node has a quorum together with {} that {}; start it with `smr start`",
                count(number, "voter"),
                if number == 1 { "responds" } else { "respond" }
            ),
        })
    } else {
        best.map(|best| {
            format!(
                "{} is more up to date than this node; stop it and run `smr recover --survivor` there, or use \
                 `--force` to discard the writes that this node lacks",
                best.name()
            )
        })
    };
    Verdict { lines, refusal }
}

#[cfg(test)]
mod tests;
