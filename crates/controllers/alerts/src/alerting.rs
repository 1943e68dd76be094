//! The handle through which a node lists problems, and tests and adds receivers.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures_util::future::join_all;
use jiff::{SignedDuration, Timestamp};
use smr_cluster_admin::ControlExt as _;
use smr_config::{Alerts, Receiver};
use smr_control::{Control, Error};
use smr_keyspace::{RELEASES, TROUBLES};
use smr_model::{ProblemScope, ReplicaStatus};
use smr_wire::{
    Alert, AlertAnswer, AlertReceiver, AlertTest, ApiError, Code, ReceiverChanged, ReceiverSpec,
    ReplicaQuery,
};
use tokio::sync::{broadcast, watch};

use crate::stored_receivers::{put_receiver, receiver_specs};
use crate::{
    condition::{ClusterView, WriteFault},
    deliver::deliver,
    message::Message,
    receivers::{self, Entry},
    state::{Delivery, Timing},
};

/// The timeout for a test mail, which must finish before its API request times out.
const TEST_MAIL_TIMEOUT: Duration = Duration::from_secs(20);

/// The alerting service. Clones share their state.
#[derive(Debug, Clone)]
pub struct Alerting {
    pub(crate) control: Control,
    pub(crate) config: Arc<Alerts>,
    /// Since when this node has had no leader.
    pub(crate) leaderless_since: watch::Sender<Option<Timestamp>>,
    /// Why this node, which leads, accepts no writes.
    pub(crate) write_fault: watch::Sender<Option<WriteFault>>,
    /// The results of test messages, which tell the controller whether a receiver works.
    pub(crate) tests: broadcast::Sender<AlertTest>,
}

impl Alerting {
    /// Creates the service for the cluster of `control`, with this node's `[alerts]` settings.
    pub fn new(control: Control, config: Alerts) -> Self {
        Self {
            control: control.with_stale_reads(true),
            config: Arc::new(config),
            leaderless_since: watch::Sender::default(),
            write_fault: watch::Sender::default(),
            tests: broadcast::Sender::new(4),
        }
    }

    /// Returns what is wrong now, by this node's copy of the state. Unlike alerts, these begin and end
    /// without a delay. With a group, those that concern only other groups are left out.
    pub async fn problems(&self, group: Option<&str>) -> Result<Vec<Alert>, Error> {
        let now = Timestamp::now();
        let mut stored = self.control.events().stored_alerts()?;
        stored.items.retain(|alert| alert.ended.is_none());
        // The present state decides what is a problem, not the leader's last look at it.
        for alert in &mut stored.items {
            alert.recovering = false;
        }

        let mut view = ClusterView {
            receivers: stored.receivers,
            leaderless_since: *self.leaderless_since.borrow(),
            write_fault: self.write_fault.borrow().clone(),
            ..ClusterView::default()
        };
        view.read_certificates(&self.control, now).await?;
        view.read(&self.control, group, now).await?;

        // They come first, because one command ends most of the others.
        let mut problems = Vec::new();
        if view.has_absent_replicas() {
            // One damaged record must not hide all other problems.
            let volumes = self.control.data().volumes_with_backups().await.unwrap_or_default();
            problems = view.stranded_projects(&volumes, now);
        }
        problems.extend(view.problems(stored.items, now));
        problems.retain(|problem| group.is_none_or(|group| may_concern(problem, group)));
        Ok(problems)
    }

    /// Sends a test message to every receiver.
    pub async fn test(&self) -> AlertTest {
        let receivers = self.receivers();
        let answers =
            join_all(receivers.iter().map(|entry| self.test_receiver(&entry.receiver))).await;

        let test = AlertTest { node: self.control.node_name().to_owned(), answers };
        // Only a leader has a controller that listens.
        let _ = self.tests.send(test.clone());
        test
    }

    async fn test_receiver(&self, receiver: &Receiver) -> AlertAnswer {
        let message = Message::test(&receiver.name, self.control.node_name());
        let outcome = deliver(&self.control, receiver, &message, TEST_MAIL_TIMEOUT).await;

        AlertAnswer {
            receiver: receiver.name.clone(),
            kind: receiver.kind.as_str().to_owned(),
            ok: outcome.delivery == Delivery::Accepted,
            message: outcome.message,
            text: outcome.text,
        }
    }

    /// Stores a receiver in the cluster. If `tests` is set, it must accept a test message first.
    pub async fn add_receiver(
        &self,
        name: &str,
        spec: ReceiverSpec,
        tests: bool,
    ) -> Result<ReceiverChanged, ApiError> {
        let receiver = receivers::from_spec(name, &spec).map_err(|why| {
            ApiError::new(Code::BadRequest, format!("the receiver is invalid: {why}"))
                .hint("`smrctl alerts add --help` has an example of each type")
        })?;
        if self.config.receivers.iter().any(|other| other.name == name) {
            let node = self.control.node_name();
            let message = format!("the `smr.toml` of `{node}` has a receiver `{name}`");
            return Err(ApiError::new(Code::Conflict, message).hint("choose another name"));
        }

        let answer = if tests { Some(self.test_receiver(&receiver).await) } else { None };
        if let Some(answer) = answer.as_ref().filter(|answer| !answer.ok) {
            let (node, message) = (self.control.node_name(), answer.full_message());
            let message =
                format!("`{name}` did not accept the test message of `{node}`: {message}");
            let hint =
                "nothing was stored; check the URL and `--type`, or add it anyway with `--no-test`";
            return Err(ApiError::new(Code::BadRequest, message).hint(hint));
        }

        let existed = put_receiver(&self.control.with_stale_reads(false), name, &spec).await?;
        Ok(ReceiverChanged {
            name: name.to_owned(),
            existed,
            answer: answer.map(|it| it.full_message()),
        })
    }

    /// Returns which failures none of the leader's receivers would be notified of.
    pub fn unnotified(&self, receivers: &[AlertReceiver]) -> Option<String> {
        let members = self.control.nodes().members().unwrap_or_default();
        receivers::unnotified(receivers, members.iter().filter(|member| !member.restricted).count())
    }

    /// Returns the receivers of this node's file and of the cluster.
    pub(crate) fn receivers(&self) -> Vec<Entry> {
        let stored = receiver_specs(&self.control).unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot read the cluster's alert receivers");
            Vec::new()
        });
        receivers::combine(&self.config.receivers, stored)
    }

    pub(crate) fn timing(&self) -> Timing {
        Timing { after: self.config.after, waiting: self.config.waiting, quiet: self.config.quiet }
    }

    /// Returns the batching window for notifications, which is also the minimum interval between
    /// evaluations.
    pub(crate) fn batch_window(&self) -> SignedDuration {
        SignedDuration::try_from(self.config.after / 2).unwrap_or(SignedDuration::from_secs(1))
    }
}

impl ClusterView {
    pub(crate) async fn read_certificates(
        &mut self,
        control: &Control,
        now: Timestamp,
    ) -> Result<(), Error> {
        self.certificates = control.admin().certificates(now).await?.items;
        match control.admin().authorities_info(now).await {
            Ok(info) => self.authorities = info.authorities,
            Err(error) => tracing::warn!(%error, "cannot read the CA expiry date"),
        }
        Ok(())
    }

    /// With a group, the view is right only for the problems that [`may_concern`] it.
    pub(crate) async fn read(
        &mut self,
        control: &Control,
        group: Option<&str>,
        now: Timestamp,
    ) -> Result<(), Error> {
        self.replicas = match group {
            Some(group) => replicas_with_dependencies(control, group).await?,
            None => control.replicas().list(&ReplicaQuery::default()).await?.items,
        };
        self.nodes = control.nodes().list().await?.items;
        let mut settings = control.rows(&smr_keyspace::NODE_SETTINGS)?;
        settings.retain(|_, it| {
            it.shutdown.is_some_and(|before| before.availability != smr_model::Availability::Drain)
        });
        self.shut_down = settings.into_keys().collect();
        self.exposures = control.admin().exposures(now)?;
        self.rollouts = control.releases().rollouts().await?.1;
        self.stopped = control.releases().stopped_releases()?;
        self.gitops = control.projects().gitops(None).await?.items;
        self.jobs = control.data().jobs().await?.items;
        self.hazards = control.objects().stored_hazards(group)?;
        (self.routes, self.unavailable) = smr_certificates::route_statuses(control, now).await?;

        // One damaged record must not silence all other alerts.
        let address_hook = control.row(&smr_keyspace::ADDRESS_HOOK).ok().flatten();
        self.address_hook_failure = address_hook.and_then(|it| it.failure);

        let troubles = control.scan(TROUBLES.query())?.kvs;
        self.troubles = TROUBLES.readable(&troubles).map(|(node, it, _)| (node, it)).collect();

        let checks = control.scan(smr_keyspace::IMAGE_CHECKS.query())?.kvs;
        let checks = smr_keyspace::IMAGE_CHECKS.readable(&checks);
        self.news = checks.filter_map(|(service, it, _)| Some((service, it.news?))).collect();

        // The release of a removed project is kept for a while.
        let groups: BTreeSet<_> = self.replicas.iter().map(|it| &it.key.group).collect();
        let release =
            |group: &String| Some((group.clone(), control.row(&RELEASES.key(group)).ok()??));
        self.releases = groups.into_iter().filter_map(release).collect();

        match control.projects().opened_ports() {
            Ok(ports) => self.opened_ports = ports,
            Err(error) => tracing::debug!(%error, "cannot read the records of take-overs"),
        }
        match control.data().data_plan().data_problems() {
            Ok(problems) => self.data = problems,
            // One damaged record must not silence all other alerts.
            Err(error) => tracing::debug!(%error, "cannot read the state of the volumes"),
        }
        self.data
            .extend(self.replicas.iter().filter_map(smr_operations::DataProblem::file_conflict));
        Ok(())
    }
}

/// Returns the replicas of a group, and of the groups whose problems can explain those of its own.
async fn replicas_with_dependencies(
    control: &Control,
    group: &str,
) -> Result<Vec<ReplicaStatus>, Error> {
    let (mut replicas, mut seen) = (Vec::new(), BTreeSet::from([group.to_owned()]));
    let mut unread = vec![group.to_owned()];

    while let Some(group) = unread.pop() {
        let found =
            control.replicas().list(&ReplicaQuery { group: Some(group), name: None }).await?;
        for name in found.items.iter().flat_map(|it| &it.dependencies) {
            // Both parts of `GROUP.NAME` may have dots.
            let groups = name.match_indices('.').map(|(at, _)| name[..at].to_owned());
            unread.extend(groups.filter(|it| seen.insert(it.clone())));
        }
        replicas.extend(found.items);
    }
    Ok(replicas)
}

fn may_concern(problem: &Alert, group: &str) -> bool {
    match problem.object.scope() {
        ProblemScope::Project(owner) | ProblemScope::Object { group: owner, .. } => {
            owner == group || problem.services.iter().any(|it| it.group == group)
        }
        _ => true,
    }
}
