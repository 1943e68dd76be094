//! Joins a new node to an existing cluster.
//!
//! The node generates its key, authenticates the cluster with the CA in its token or imported
//! context, and has the key signed. It persists the result before taking part in the cluster.
//! Repeating the request after a crash gives the same result.

use std::{
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context as _, bail};
use jiff::Timestamp;
use smr_client::{Client, Error as ClientError, LeaderAddress, Options};
use smr_config::Config;
use smr_model::NodeRole;
use smr_pki::{
    Context, ContextStore, DataKey, JoinToken, JoinTokenError, NodeKey, PkiError, Role, Subject,
    ensure_private_dir, read_private,
};
use smr_wire::{Code, JoinRequest, JoinRequirements, JoinResponse, WorkerTrust};
use zeroize::Zeroizing;

use crate::{
    data_dir::{DATA_KEY, NodeRecord},
    identity::{NODE_BUNDLE, NODE_KEY},
};

/// Delay between rounds of attempts.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// A path that drops large packets lets TCP connect, and then stalls the TLS handshake.
const NARROW_PATH_HINT: &str = "; if `ping ADDRESS` works and `ping -s 1472 ADDRESS` does not, lower the MTU \
                                of this host's interface";

/// Joins the cluster named in `config` and returns the node's new record.
///
/// # Errors
/// Fails if the token or context is unusable, the cluster rejects the request, or no member
/// responds within `cluster.join_timeout`.
pub(crate) async fn join(config: &Config) -> anyhow::Result<NodeRecord> {
    let record = join_through(config, &join_endpoints(config)?).await?;
    if let Some(path) = &config.cluster.token_file {
        drop_token(path, &config.data.dir);
    }
    Ok(record)
}

/// Asks these endpoints for admission, and writes the node's keys and record to `data.dir`.
pub(crate) async fn join_through(
    config: &Config,
    endpoints: &[Context],
) -> anyhow::Result<NodeRecord> {
    let dir = config.data.dir.join("pki");
    ensure_private_dir(&dir)?;
    let key = NodeKey::load_or_create(&dir.join(NODE_KEY))?;
    let name = &config.node.name;
    let (domains, ips) = (config.node.domains.clone(), config.node.ips.clone());
    let request = JoinRequest {
        name: config.node.is_named.then(|| name.clone()),
        request: key.request(&Subject::node(name, &domains, &ips)?)?,
        domains,
        ips,
        peer: config.cluster.address.clone(),
        api: api_url(config),
        role: Some(match config.cluster.role {
            smr_config::NodeRole::Voter => NodeRole::Voter,
            smr_config::NodeRole::Worker => NodeRole::Worker,
        }),
        version: smr_wire::program_version().to_owned(),
        feature_level: smr_model::DEFINITIONS_VERSION,
    };
    let response = request_join(config, endpoints, &request).await?;
    let credentials = key.complete(&response.certificate, &response.authorities)?;
    credentials.save(&dir.join(NODE_BUNDLE))?;
    let is_worker = credentials.identity().role == Role::Worker;
    if !is_worker {
        DataKey::from_join(response.data_key.expose())?.save(&dir.join(DATA_KEY))?;
    }
    let managers = response.members.into_iter().filter(|member| !member.restricted);
    let record = NodeRecord {
        id: response.id,
        name: response.name,
        cluster: response.cluster,
        joined: true,
        epoch: 0,
        alone: false,
        restored_without: None,
        worker: is_worker,
        members: managers.map(|member| (member.id, member.peer)).collect(),
    };
    record.save(&config.data.dir)?;
    tracing::info!(id = record.id, name = record.name, "joined the cluster");
    Ok(record)
}

/// Removes the token after a successful join if it is in the data directory, where tokens from
/// standard input or the environment are stored. A user's own file is left alone.
fn drop_token(path: &Path, data: &Path) {
    if !path.starts_with(data) {
        tracing::info!(path = %path.display(), "the join token is no longer needed");
        return;
    }
    if let Err(error) = std::fs::remove_file(path) {
        tracing::warn!(path = %path.display(), %error,
            "failed to remove the join token, which is no longer needed; remove it manually");
    }
}

/// Returns the external URL of this node's control API: the host of its peer address with the API
/// port.
pub(crate) fn api_url(config: &Config) -> String {
    let host = config.cluster.address.rsplit_once(':').map_or("", |(host, _)| host);
    let port = config.api.listen.first().map_or(1443, std::net::SocketAddr::port);
    if host.is_empty() { String::new() } else { format!("https://{host}:{port}") }
}

/// Returns the endpoints to try, in order, each with its credentials.
fn join_endpoints(config: &Config) -> anyhow::Result<Vec<Context>> {
    let cluster = &config.cluster;
    if let Some(path) = &cluster.token_file {
        let text = read_token(path)?.with_context(|| {
            format!(
                "no join token found at `{}` (cluster.token_file); run `smrctl token create --quiet` on a cluster \
                 member and save the output there",
                path.display()
            )
        })?;
        let unusable = || format!("the join token in `{}` cannot be used", path.display());
        let text = smr_model::decode_text(&text).with_context(unusable)?;
        let token = JoinToken::parse(&text, Timestamp::now()).with_context(unusable)?;
        let apis = if cluster.join.is_empty() { token.apis() } else { &cluster.join };
        let bundle = token.credentials().bundle();
        let endpoint = |api: &String| Context::new("join", api, bundle.clone());
        return Ok(apis.iter().map(endpoint).collect::<Result<_, _>>()?);
    }
    let store = ContextStore::open(&config.contexts.dir);
    let context = store.current().with_context(|| {
        format!(
            "to join {}, this node needs a join token (cluster.token_file; create one with `smrctl token create`) or \
             an administrator's context imported with `smr agent import`",
            cluster.join.join(", ")
        )
    })?;
    let endpoint = |api: &String| context.clone().with_api(api);
    Ok(cluster.join.iter().map(endpoint).collect::<Result<_, _>>()?)
}

/// Describes the token in the file `path`, if it is for another cluster than the one with these CAs and
/// control APIs. A node joins only at its first start, and a package starts it when it is installed.
pub(crate) fn foreign_token(
    path: &Path,
    record: &NodeRecord,
    (authorities, apis): (&[String], &[String]),
    now: Timestamp,
) -> Option<String> {
    let bytes = Zeroizing::new(std::fs::read(path).ok()?);
    let text = smr_model::decode_text(&bytes).ok()?;
    let token = match JoinToken::parse(&text, now) {
        // On a node that has joined, an old token is a leftover.
        Err(JoinTokenError::Expired { not_after }) if !record.joined => {
            JoinToken::parse(&text, not_after - jiff::SignedDuration::from_secs(1))
        }
        parsed => parsed,
    };
    let token = token.ok()?;

    // The CA may have been replaced since the token was issued.
    let is_own = authorities.iter().any(|hash| hash == token.ca_hash())
        || token.apis().iter().any(|api| apis.contains(api));
    (!is_own).then(|| {
        format!(
            "`{}` has a join token of the cluster at {}, but the node had already started in this one",
            path.display(),
            token.apis().first().map_or("", String::as_str)
        )
    })
}

/// Reads a token file. On a read-only mount, as `/etc` often is, permissive file modes are
/// tolerated.
fn read_token(path: &Path) -> anyhow::Result<Option<Zeroizing<Vec<u8>>>> {
    match read_private(path) {
        Err(PkiError::OpenToOthers { source, .. }) if is_read_only(&source) => {
            tracing::warn!(path = %path.display(),
                "the join token is accessible to other users, and its permissions cannot be changed: the file system \
                 is read-only");
            Ok(Some(std::fs::read(path).map(Zeroizing::new)?))
        }
        read => Ok(read?),
    }
}

fn is_read_only(error: &std::io::Error) -> bool {
    error.kind() == std::io::ErrorKind::ReadOnlyFilesystem
}

/// Tries each endpoint in turn and repeats until one responds or the timeout expires. A rejection
/// is final.
async fn request_join(
    config: &Config,
    endpoints: &[Context],
    request: &JoinRequest,
) -> anyhow::Result<JoinResponse> {
    let (start, timeout) = (Instant::now(), config.cluster.join_timeout);
    loop {
        let (mut unreachable, asked) = (Vec::new(), Instant::now());
        for context in endpoints {
            let client = Client::new(context, Options::default())?;
            // Map request fields to the configuration keys they come from, for error messages.
            let settings = [
                ("name", "node.name", None),
                ("peer", "cluster.address", None),
                ("api", "api.listen", None),
            ];
            let joined = match client.join_requirements().await {
                Ok(requirements) => {
                    check_host(config, &client, &requirements).await?;
                    client.join(request).await
                }
                Err(error) if is_retryable(&error) => Err(error),
                // A token that is used up still repeats an interrupted join. Otherwise the join fails too, and says why.
                Err(_) => client.join(request).await,
            };

            match joined.map_err(|error| error.with_flag_names(&settings)) {
                Ok(response) => return Ok(response),
                Err(error) if is_retryable(&error) => {
                    tracing::warn!(
                        api = context.api_url(),
                        error = &error as &dyn std::error::Error,
                        "join request failed, retrying"
                    );
                    unreachable.push(describe_failure(context.api_url(), &error));
                }
                Err(error) => return Err(join_refused(context, error)),
            }
        }

        if start.elapsed() + RETRY_DELAY > timeout {
            let was_silent = asked.elapsed() >= Options::default().connect;
            return Err(join_timed_out(endpoints, timeout, &unreachable, was_silent));
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

fn join_refused(context: &Context, error: ClientError) -> anyhow::Error {
    let api = context.api_url();
    let what = match &error {
        ClientError::Tls { .. } => format!(
            "`{api}` and this node do not trust each other; check that it is the control API of the \
             cluster that issued the token or context, or run `smrctl token create` there for a \
             new token"
        ),
        _ => format!("`{api}` refused this node"),
    };
    anyhow::Error::new(error).context(what)
}

fn join_timed_out(
    endpoints: &[Context],
    timeout: Duration,
    unreachable: &[String],
    was_silent: bool,
) -> anyhow::Error {
    let hints = endpoints.iter().map(|it| smr_client::missing_route_hint(it.api_url()));
    let hint = hints.collect::<Option<Vec<_>>>().and_then(|mut all| all.pop());
    let hint = hint.as_deref().unwrap_or(
        "check that the addresses are correct, that the nodes are running, and that no firewall blocks them",
    );
    let narrow_path = if was_silent { NARROW_PATH_HINT } else { "" };
    anyhow::anyhow!(
        "no cluster member accepted the join request within {} s: {}; {hint}{narrow_path}",
        timeout.as_secs_f32(),
        unreachable.join("; ")
    )
}

/// Fails if this host would be admitted but could not work.
async fn check_host(
    config: &Config,
    client: &Client,
    requirements: &JoinRequirements,
) -> anyhow::Result<()> {
    let is_worker = requirements
        .role
        .map_or(config.cluster.role == smr_config::NodeRole::Worker, |it| it == NodeRole::Worker);
    if is_worker && requirements.workers != WorkerTrust::Restricted {
        bail!(
            "the cluster has nodes older than 0.7, and would give this worker all its secrets; run `smrctl upgrade` first"
        );
    }
    smr_network::check_range_for_join(config, &requirements.overlay_cidr).await?;
    let Err(error) = LeaderAddress::new(requirements, client.url()).probe().await else {
        return Ok(());
    };
    // The leader may just have failed. If it still leads, the network is at fault.
    if client.join_requirements().await.is_ok_and(|now| now.peer == requirements.peer) {
        bail!("{error}; {}", error.hint);
    }
    Ok(())
}

/// Formats the error from one endpoint with its cause.
fn describe_failure(api: &str, error: &ClientError) -> String {
    use std::error::Error as _;
    match (error, error.source()) {
        (ClientError::Api(refusal), _) => format!("`{api}` responded: {refusal}"),
        (_, Some(cause)) => format!("{error}: {cause}"),
        (_, None) => error.to_string(),
    }
}

/// Returns whether a retry, on this or another member, could succeed.
fn is_retryable(error: &ClientError) -> bool {
    match error {
        ClientError::Unreachable { .. }
        | ClientError::Lost { .. }
        | ClientError::Timeout { .. } => true,
        error => matches!(
            error.code(),
            Some(
                Code::Unavailable
                    | Code::NoQuorum
                    | Code::NoLeader
                    | Code::Timeout
                    | Code::OutcomeUnknown
            )
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn our_token_file_is_deleted_and_a_user_provided_one_is_kept() {
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path().join("data");
        std::fs::create_dir(&data).unwrap();
        let (ours, theirs) = (data.join("token"), dir.path().join("token"));
        for path in [&ours, &theirs] {
            std::fs::write(path, "x").unwrap();
            drop_token(path, &data);
        }
        assert!(!ours.exists() && theirs.exists());
    }

    #[test]
    fn only_the_token_of_another_cluster_is_reported() {
        use smr_pki::ExposeSecret as _;

        let (now, hour) = (Timestamp::now(), Duration::from_hours(1));
        let authority = smr_pki::Authority::create(hour * 100, now).unwrap();
        let apis = ["https://192.0.2.1:1443".to_owned()];
        let token = JoinToken::issue(&authority, &apis, hour, now).unwrap();

        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("token");
        std::fs::write(&path, token.encode().expose_secret()).unwrap();
        let host = smr_config::Host { hostname: "n".to_owned(), home: "/root".into() };
        let founder = crate::identity::founder_record(&Config::defaults(&host), 1);
        let joined = NodeRecord { joined: true, ..founder.clone() };

        let is_foreign = |record: &NodeRecord, authorities: &[String], apis: &[String], time| {
            foreign_token(&path, record, (authorities, apis), time).is_some()
        };
        assert!(is_foreign(&founder, &[], &[], now) && is_foreign(&joined, &[], &[], now));
        assert!(!is_foreign(&founder, &[authority.hash()], &[], now));
        assert!(!is_foreign(&joined, &[], &apis, now), "the CA was replaced");

        let later = now + hour * 2;
        assert!(is_foreign(&founder, &[], &[], later) && !is_foreign(&joined, &[], &[], later));
    }

    #[test]
    fn the_api_is_reached_where_other_nodes_reach_this_one() {
        let host = smr_config::Host { hostname: "n".to_owned(), home: "/root".into() };
        let text = "[node]\nips = [\"192.0.2.7\"]\n[api]\nlisten = [\"0.0.0.0:2443\"]\n\
                    [cluster]\nlisten = [\"0.0.0.0:9212\"]\n";
        let config = Config::parse(text, "smr.toml", &host).unwrap();
        assert_eq!(api_url(&config), "https://192.0.2.7:2443");
        // By default, the node is reachable only on loopback.
        let config = Config::defaults(&host);
        assert_eq!(api_url(&config), "https://127.0.0.1:1443");
    }
}
