//! The judge. It reads the engines and asks the applications, and never reads the cluster's store.
//!
//! `watch` checks what must hold at every moment, `settle` what must hold after an operation,
//! `views` that the cluster shows its users the same, and `problems` that it reports what is broken.

mod dashboard;
mod problems;
mod settle;
mod traffic;
mod views;
mod watch;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::{Mutex, MutexGuard, PoisonError},
};

use serde_json::Value;
use smr_integration::{Rig, docker::encode};

use self::problems::Pager;
pub(crate) use self::{problems::RECEIVER, settle::Expectation};
use crate::{
    operator::Operator,
    project::{APPLICATION_LABEL, PROJECT_LABEL, Project},
};

/// What must hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rule {
    LostRows,
    TwoWriters,
    MixedRelease,
    WrongRelease,
    WrongReplicas,
    WrongRoute,
    OpenRoute,
    Bystander,
    Downtime,
    ExitCode,
    Refusal,
    Hang,
    WrongView,
    NoReason,
    Leftover,
    UnlikeSwarm,
    LostImage,
    ForeignBuild,
    StepInRollback,
    Unnoticed,
    FalseAlarm,
}

impl Rule {
    fn text(self) -> &'static str {
        match self {
            Self::LostRows => "no acknowledged row is missing",
            Self::TwoWriters => "no volume has two writers",
            Self::MixedRelease => "every answer comes from one whole release",
            Self::WrongRelease => "the last acknowledged release runs",
            Self::WrongReplicas => "exactly the wanted replicas run",
            Self::WrongRoute => "exactly the current routes answer",
            Self::OpenRoute => "a protected route answers no stranger",
            Self::Bystander => "nothing else is restarted",
            Self::Downtime => "no request is lost",
            Self::ExitCode => "exit code 0 is true",
            Self::Refusal => "a valid command succeeds",
            Self::Hang => "no command hangs",
            Self::WrongView => "the cluster shows what the engines run",
            Self::NoReason => "every stuck replica says why",
            Self::Leftover => "a removal leaves only volumes",
            Self::LostImage => "losing one node loses no current image",
            Self::ForeignBuild => "no group runs another group's build",
            Self::StepInRollback => "no rollback starts a step",
            Self::Unnoticed => "an outage is reported within two minutes",
            Self::FalseAlarm => "only what is broken is reported, and once",
            Self::UnlikeSwarm => "a stack behaves as on Swarm",
        }
    }
}

/// A rule that was broken. Any other error is one of the drill itself.
#[derive(Debug, Clone)]
pub(crate) struct Violation {
    pub(crate) rule: Rule,
    detail: String,
}

impl Violation {
    pub(crate) fn new(rule: Rule, detail: String) -> Self {
        Self { rule, detail }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "broken rule \"{}\": {}", self.rule.text(), self.detail)
    }
}

impl std::error::Error for Violation {}

/// Returns a violation unless a condition holds.
pub(crate) fn require(
    holds: bool,
    rule: Rule,
    detail: impl FnOnce() -> String,
) -> Result<(), Violation> {
    if holds { Ok(()) } else { Err(Violation::new(rule, detail())) }
}

/// A project's name and an application's, as `shop/web`.
pub(crate) type ServiceKey = String;

pub(crate) fn service_key(project: &str, application: &str) -> ServiceKey {
    format!("{project}/{application}")
}

/// A container of a drill, as its engine lists it.
#[derive(Debug, Clone)]
pub(crate) struct Seen {
    pub(crate) host: u32,
    pub(crate) id: String,
    pub(crate) name: String,
    pub(crate) project: String,
    pub(crate) service: ServiceKey,
    pub(crate) is_running: bool,
    /// Whether it runs, and is healthy if it has a health check.
    is_ready: bool,
    volumes: Vec<String>,
}

/// What the judge has been told and has seen so far.
#[derive(Debug, Default)]
pub(crate) struct Knowledge {
    /// The answers of all releases that were applied.
    pub(crate) answers: BTreeMap<ServiceKey, BTreeSet<String>>,
    /// The number of acknowledged rows of each service that keeps data.
    pub(crate) rows: BTreeMap<ServiceKey, u64>,
    /// The projects whose served application must answer all the time.
    pub(crate) serving: Vec<Project>,
    /// The host names of routes. Only releases that never become ready lack a password.
    pub(crate) protected: BTreeSet<String>,
    /// Whether the cluster still runs an earlier release, which may have no dashboard.
    pub(crate) is_before_upgrade: bool,
    violation: Option<Violation>,
}

pub(crate) struct Judge<'a> {
    rig: &'a Rig,
    operator: &'a Operator<'a>,
    /// The namespace from which requests are sent; `None` if containers cannot be reached.
    outside: Option<u32>,
    pager: Pager,
    knowledge: Mutex<Knowledge>,
    dashboard: Mutex<Option<dashboard::OpenDashboard>>,
}

impl<'a> Judge<'a> {
    pub(crate) fn new(
        rig: &'a Rig,
        operator: &'a Operator<'a>,
        outside: Option<u32>,
    ) -> anyhow::Result<Self> {
        let pager = outside.map(Pager::start).transpose()?.unwrap_or_default();
        Ok(Self {
            rig,
            operator,
            outside,
            pager,
            knowledge: Mutex::default(),
            dashboard: Mutex::default(),
        })
    }

    pub(crate) fn knowledge(&self) -> MutexGuard<'_, Knowledge> {
        self.knowledge.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn sees_traffic(&self) -> bool {
        self.outside.is_some()
    }

    /// Returns the first violation that the watch has seen.
    pub(crate) fn verdict(&self) -> Result<(), Violation> {
        self.knowledge().violation.clone().map_or(Ok(()), Err)
    }

    /// Returns the containers of all engines that respond.
    pub(crate) fn containers(&self) -> Vec<Seen> {
        let filters = encode(&format!(r#"{{"label":["{PROJECT_LABEL}"]}}"#));
        let path = format!("/containers/json?all=1&filters={filters}");
        let mut seen = Vec::new();
        for host in self.rig.hosts() {
            let rows = host.docker().call("GET", &path, None).unwrap_or_default();
            seen.extend(elements(&rows).map(|row| Seen::new(host.number(), row)));
        }
        seen
    }

    /// A node runs a new container's health check before Docker does, and so does this.
    fn is_healthy(&self, container: &Seen) -> bool {
        container.is_ready || (container.is_running && self.ask(container, "health").is_some())
    }

    /// Runs `/app COMMAND` in a container. Returns `None` if that fails, as when it has just exited.
    fn ask(&self, container: &Seen, command: &str) -> Option<String> {
        let done =
            self.rig[container.host].docker().exec(&container.id, &["/app", command]).ok()?;
        (done.code == 0).then(|| done.output.trim().to_owned()).filter(|it| !it.is_empty())
    }
}

impl Seen {
    fn new(host: u32, row: &Value) -> Self {
        let (labels, status) = (&row["Labels"], text(&row["Status"]));
        let is_running = row["State"] == "running";
        let volumes =
            elements(&row["Mounts"]).filter(|it| it["Type"] == "volume" && it["RW"] == true);
        Self {
            host,
            id: text(&row["Id"]).to_owned(),
            name: format!("{} on n{host}", text(&row["Names"][0]).trim_start_matches('/')),
            project: text(&labels[PROJECT_LABEL]).to_owned(),
            service: service_key(text(&labels[PROJECT_LABEL]), text(&labels[APPLICATION_LABEL])),
            is_running,
            // A list has the health only in this text.
            is_ready: is_running
                && !status.contains("(unhealthy)")
                && !status.contains("(health: starting)"),
            volumes: volumes.map(|it| text(&it["Name"]).to_owned()).collect(),
        }
    }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn elements(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

fn names<'s>(containers: impl IntoIterator<Item = &'s Seen>) -> String {
    format!("{:?}", containers.into_iter().map(|it| &it.name).collect::<Vec<_>>())
}
