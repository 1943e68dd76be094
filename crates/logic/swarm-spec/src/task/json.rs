//! Tasks in Swarm's format.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde_json::Value;

use super::{Task, TaskState, node_id};

/// Exit codes from this value up mean that a signal terminated the process.
const SIGNAL_EXIT_CODES: i64 = 128;

/// A network of a service.
#[derive(Debug, Clone)]
pub struct TaskNetwork {
    /// The id that clients see.
    pub id: String,
    /// The name that clients see.
    pub name: String,
    /// Its name on the engine, which is the key in a replica's `addresses`.
    pub engine_name: String,
    /// Its driver.
    pub driver: String,
    /// Its labels.
    pub labels: BTreeMap<String, String>,
    /// When it was created.
    pub created: Timestamp,
    /// The prefix length of a node's subnet.
    pub prefix_len: u8,
}

/// The additional data needed to describe a task in JSON.
#[derive(Debug, Clone, Copy)]
pub struct TaskContext<'a> {
    /// The id of the service.
    pub service_id: &'a str,
    /// The task's slot; 0 for none.
    pub slot: u32,
    /// The revision of the last change.
    pub revision: u64,
    /// For a job: the run that the task belongs to.
    pub job_iteration: Option<u64>,
    /// The networks of the service.
    pub networks: &'a [TaskNetwork],
}

fn object(fields: Vec<(&str, Value)>) -> Value {
    Value::Object(fields.into_iter().map(|(key, value)| (key.to_owned(), value)).collect())
}

impl Task<'_> {
    /// Returns the desired state. The tasks of a job are meant to complete.
    pub fn desired_state(&self, is_job: bool) -> TaskState {
        let may_complete = self.desired == TaskState::Running || self.state == TaskState::Complete;
        if is_job && may_complete { TaskState::Complete } else { self.desired }
    }

    /// Appends the task's JSON to `out`. `spec` is its `TaskTemplate`, already serialized because
    /// it makes up most of the output and is the same for many tasks.
    pub fn write_json(&self, context: &TaskContext<'_>, spec: &str, out: &mut Vec<u8>) {
        let index = |index: u64| object(vec![("Index", index.into())]);
        let mut fields = vec![
            ("ID", self.id.as_str().into()),
            ("Version", index(context.revision)),
            ("CreatedAt", self.created.to_string().into()),
            ("UpdatedAt", self.since.max(self.created).to_string().into()),
            ("Labels", object(Vec::new())),
            ("ServiceID", context.service_id.into()),
            ("Status", self.status_json()),
            ("DesiredState", self.desired_state(context.job_iteration.is_some()).as_str().into()),
            ("Volumes", Value::Null),
        ];
        if context.slot > 0 {
            fields.push(("Slot", context.slot.into()));
        }
        if !self.status.node.is_empty() {
            fields.push(("NodeID", node_id(&self.status.node).into()));
        }
        if !context.networks.is_empty() {
            let attachments = context.networks.iter().map(|it| self.attachment(it));
            fields.push(("NetworksAttachments", attachments.collect()));
        }
        fields.extend(context.job_iteration.map(|it| ("JobIteration", index(it))));
        let text = object(fields).to_string();
        for part in [&text[..text.len() - 1], ",\"Spec\":", spec, "}"] {
            out.extend_from_slice(part.as_bytes());
        }
    }

    /// Returns the problem that clients show beside the task; empty if there is none.
    pub(super) fn error(&self) -> String {
        match self.exit_code.filter(|code| *code != 0 && self.state == TaskState::Failed) {
            // Scripts match on Swarm's wording. After a signal, append the reason, because the exit
            // code does not show who sent the signal.
            Some(code) if code < SIGNAL_EXIT_CODES || self.message.is_empty() => {
                format!("task: non-zero exit ({code})")
            }
            Some(code) => format!("task: non-zero exit ({code}): {}", self.message),
            None if !self.has_problem || self.message.is_empty() => String::new(),
            None if self.state == TaskState::Pending => {
                format!("no suitable node ({})", self.message)
            }
            None => self.message.to_owned(),
        }
    }

    /// Returns whether the addresses and ports in the status belong to this task's container.
    fn is_live(&self) -> bool {
        self.has_output() && self.state <= TaskState::Running
    }

    fn status_json(&self) -> Value {
        let message = match (self.message, self.state) {
            (_, TaskState::Pending) => "pending task scheduling",
            ("", TaskState::Assigned) => "scheduler assigned task to node",
            ("", TaskState::Ready) => "prepared",
            ("", TaskState::Running) => "started",
            (_, TaskState::Complete) => "finished",
            ("", state) => state.as_str(),
            (message, _) => message,
        };
        let mut fields = vec![
            ("Timestamp", self.since.to_string().into()),
            ("State", self.state.as_str().into()),
            ("Message", message.into()),
            ("PortStatus", self.port_status()),
        ];
        fields.extend(Some(self.error()).filter(|it| !it.is_empty()).map(|it| ("Err", it.into())));
        if !self.container_id.is_empty() {
            let container = vec![
                ("ContainerID", self.container_id.into()),
                ("PID", 0.into()),
                ("ExitCode", self.exit_code.unwrap_or(0).into()),
            ];
            fields.push(("ContainerStatus", object(container)));
        }
        object(fields)
    }

    fn port_status(&self) -> Value {
        let mut ports: Vec<Value> = Vec::new();
        for port in self.status.container.ports.iter().filter(|_| self.is_live()) {
            let Some(host) = port.host else { continue };
            let port = object(vec![
                ("Protocol", port.protocol.as_str().into()),
                ("TargetPort", port.container.into()),
                ("PublishedPort", host.into()),
                ("PublishMode", "host".into()),
            ]);
            // The engine lists a port once for IPv4 and once for IPv6.
            if !ports.contains(&port) {
                ports.push(port);
            }
        }
        object(if ports.is_empty() { Vec::new() } else { vec![("Ports", ports.into())] })
    }

    fn attachment(&self, network: &TaskNetwork) -> Value {
        let driver = object(vec![("Name", network.driver.as_str().into())]);
        let spec = vec![
            ("Name", network.name.as_str().into()),
            ("Labels", network.labels.clone().into_iter().collect()),
            ("DriverConfiguration", driver.clone()),
            ("Scope", "swarm".into()),
        ];
        let described = vec![
            ("ID", network.id.as_str().into()),
            ("Spec", object(spec)),
            ("DriverState", driver),
            ("Version", object(vec![("Index", 1.into())])),
            ("CreatedAt", network.created.to_string().into()),
            ("UpdatedAt", network.created.to_string().into()),
            ("IPAMOptions", object(vec![("Driver", object(Vec::new()))])),
        ];
        let mut fields = vec![("Network", object(described))];
        if let Some(address) = self.status.addresses.get(&network.engine_name)
            && self.is_live()
        {
            fields.push(("Addresses", vec![format!("{address}/{}", network.prefix_len)].into()));
        }
        object(fields)
    }
}
