//! Queries the other members for their state.

use std::{error::Error as _, time::Duration};

use futures_util::future::join_all;
use smr_cli_runtime::{error::Error, settings::Settings};
use smr_client::{Client, Options};
use smr_config::Config;
use smr_pki::{Context, ContextStore};

use crate::hooks::StoredNodeState;

/// Short timeouts, so that an unresponsive member does not delay the command.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The result of querying a member or a user-supplied address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::backup) struct MemberQuery {
    /// The node id, if known.
    pub(super) id: Option<u64>,
    /// The queried address.
    pub(super) address: String,
    pub(super) answer: MemberResponse,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum MemberResponse {
    Status {
        cluster: String,
        name: String,
        /// The leader, if the member sees one that has a quorum.
        leader: Option<u64>,
        term: u64,
        applied: u64,
        revision: u64,
    },
    Unreachable(String),
}

impl MemberQuery {
    /// Returns whether the node responded as a member of cluster `wanted`. If that id was lost (is
    /// empty), a valid certificate is enough.
    pub(super) fn is_in_cluster(&self, wanted: &str) -> bool {
        matches!(&self.answer, MemberResponse::Status { cluster, .. } if wanted.is_empty() || cluster == wanted)
    }

    /// Returns the leader that the member sees.
    pub(super) fn leader(&self) -> Option<u64> {
        match &self.answer {
            MemberResponse::Status { leader, .. } => *leader,
            MemberResponse::Unreachable(_) => None,
        }
    }

    /// Returns the last log index that the member is known to have.
    pub(super) fn applied(&self) -> u64 {
        match &self.answer {
            MemberResponse::Status { applied, .. } => *applied,
            MemberResponse::Unreachable(_) => 0,
        }
    }

    /// Returns the member's name, or else its id or address.
    pub(in crate::backup) fn name(&self) -> String {
        match (&self.answer, self.id) {
            (MemberResponse::Status { name, .. }, _) => name.clone(),
            (_, Some(id)) => format!("node {id}"),
            _ => self.address.clone(),
        }
    }
}

/// Queries all other members and the addresses in `extra_urls` concurrently.
pub(in crate::backup) async fn query_members(
    settings: &Settings,
    config: &Config,
    stored: &StoredNodeState,
    extra_urls: &[String],
) -> Result<Vec<MemberQuery>, Error> {
    let context = context(settings, config, stored);
    let port = config.api.listen.first().map_or(1443, std::net::SocketAddr::port);
    let members = stored.members.iter().filter(|member| member.id != stored.id);
    let members = members.map(|member| (Some(member.id), api_url(&member.address, port)));
    let extra = extra_urls.iter().map(|url| (None, url.clone()));
    let queries = members.chain(extra).map(|(id, url)| {
        let context = context.as_ref();
        async move {
            let answer = match context {
                _ if url.is_empty() => {
                    Err("its address is unknown; specify it with `--ask`".into())
                }
                Ok(context) => query_member(context, &url).await,
                Err(why) => Err(why.clone()),
            };
            match answer {
                Ok((node, answer)) => MemberQuery { id: Some(node), address: url, answer },
                Err(why) => {
                    MemberQuery { id, address: url, answer: MemberResponse::Unreachable(why) }
                }
            }
        }
    });
    let mut responses = join_all(queries).await;
    // Do not list a member as unreachable at its old address if it responded at another one.
    let responded: Vec<u64> = responses
        .iter()
        .filter(|it| matches!(it.answer, MemberResponse::Status { .. }))
        .filter_map(|it| it.id)
        .collect();
    responses.retain(|it| {
        matches!(it.answer, MemberResponse::Status { .. })
            || it.id.is_none_or(|id| !responded.contains(&id))
    });
    responses.sort_by_key(|it| it.id);
    responses.dedup_by_key(|it| (it.id, it.id.is_none().then(|| it.address.clone())));
    Ok(responses)
}

/// Guesses a member's control API URL, assuming that it uses the same port as this node.
fn api_url(peer: &str, port: u16) -> String {
    match peer.rsplit_once(':') {
        Some((host, _)) if !host.is_empty() => format!("https://{host}:{port}"),
        _ => String::new(),
    }
}

/// Returns the context that the node created for this machine, or else the user's.
fn context(
    settings: &Settings,
    config: &Config,
    stored: &StoredNodeState,
) -> Result<Context, String> {
    if settings.context.is_none() {
        let contexts = ContextStore::open(&config.contexts.dir);
        if let Ok(context) = contexts.get(&stored.name) {
            return Ok(context);
        }
    }
    settings.context().map_err(|error| error.to_string())
}

async fn query_member(context: &Context, url: &str) -> Result<(u64, MemberResponse), String> {
    let context = context.clone().with_api(url).map_err(|error| error.to_string())?;
    let options =
        Options { connect: CONNECT_TIMEOUT, response: RESPONSE_TIMEOUT, ..Options::default() };
    let client =
        Client::new(&context, options).map_err(|error| root_cause(&error))?.with_stale_reads(true);
    let status = client.cluster().await.map_err(|error| root_cause(&error))?;
    let health = client.health().await.map_err(|error| root_cause(&error))?;
    let name = status.members.iter().find(|it| it.member.id == status.node);
    let name = name.map_or_else(|| format!("node {}", status.node), |it| it.member.name.clone());
    let answer = MemberResponse::Status {
        cluster: status.id,
        name,
        leader: status.leader,
        term: status.term,
        applied: health.store.applied,
        revision: health.store.revision,
    };
    Ok((status.node, answer))
}

/// Returns the innermost cause, which is the most useful text for a narrow table.
fn root_cause(error: &smr_client::Error) -> String {
    let mut cause = error.source();
    let mut last = None;
    while let Some(inner) = cause {
        last = Some(inner.to_string());
        cause = inner.source();
    }
    last.unwrap_or_else(|| error.to_string())
}
