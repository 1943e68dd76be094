//! The requests that a take-over sends to an engine. They concern containers of others, which the driver refuses to touch.

use std::{fmt, time::Duration};

use http::{Method, Request, StatusCode};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};
use smr_control::{Control, EngineAnswer};
use smr_wire::{ApiError, Code};

const TIMEOUT: Duration = Duration::from_mins(1);

/// Why a command has failed.
#[derive(Debug)]
pub(super) enum Failure {
    /// The engine or the cluster gave no answer.
    NoAnswer(String),
    /// It has refused, or is not done yet. That may pass.
    Refused(String),
    /// Trying again is of no use.
    Final(String),
}

pub(super) type Result<T = ()> = std::result::Result<T, Failure>;

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self::NoAnswer(message) | Self::Refused(message) | Self::Final(message)) = self;
        f.write_str(message)
    }
}

impl From<smr_control::Error> for Failure {
    fn from(error: smr_control::Error) -> Self {
        let ApiError { code, message, .. } = error.into();
        match code {
            Code::Unavailable
            | Code::NoQuorum
            | Code::NoLeader
            | Code::Timeout
            | Code::OutcomeUnknown => Self::NoAnswer(message),
            _ => Self::Final(message),
        }
    }
}

impl From<Failure> for ApiError {
    fn from(failure: Failure) -> Self {
        Self::new(Code::EngineUnavailable, failure.to_string())
    }
}

pub(super) fn encoded(text: &str) -> impl fmt::Display {
    utf8_percent_encode(text, NON_ALPHANUMERIC)
}

/// The engine of one node.
#[derive(Clone, Copy)]
pub(super) struct Engine<'a> {
    control: &'a Control,
    node: u64,
    timeout: Duration,
}

impl<'a> Engine<'a> {
    pub(super) fn new(control: &'a Control, node: u64) -> Self {
        Self { control, node, timeout: TIMEOUT }
    }

    pub(super) fn waiting_longer(self, time: Duration) -> Self {
        Self { timeout: self.timeout.saturating_add(time), ..self }
    }

    /// Returns the answer, or `None` if what the request names does not exist.
    pub(super) async fn send(
        self,
        request: http::request::Builder,
        target: &str,
        body: Option<&Value>,
    ) -> Result<Option<Value>> {
        let answer =
            self.control.nodes().ask_engine(self.node, request, (target, body), self.timeout).await;
        let EngineAnswer { status, body } = answer.map_err(Failure::NoAnswer)?;

        match status {
            StatusCode::NOT_FOUND => Ok(None),
            _ if status.is_success() || status == StatusCode::NOT_MODIFIED => Ok(Some(body)),
            _ => Err(Failure::Refused(
                body["message"].as_str().unwrap_or(status.as_str()).to_owned(),
            )),
        }
    }

    pub(super) async fn get(self, target: &str) -> Result<Option<Value>> {
        self.send(Request::builder().method(Method::GET), target, None).await
    }

    pub(super) async fn post(self, target: &str, body: Option<&Value>) -> Result {
        let answer = self.send(Request::builder().method(Method::POST), target, body).await?;
        answer.map(drop).ok_or_else(|| {
            Failure::Refused("the engine lacks it, or something that it needs".to_owned())
        })
    }

    pub(super) async fn delete(self, target: &str) -> Result {
        self.send(Request::builder().method(Method::DELETE), target, None).await.map(drop)
    }

    /// Returns the network of exactly this name. The engine also takes the start of an id.
    pub(super) async fn network(self, name: &str) -> Result<Option<Value>> {
        let found = self.get(&format!("networks/{}", encoded(name))).await?;
        Ok(found.filter(|network| network["Name"] == name))
    }

    /// Returns the Swarm service of exactly this name.
    pub(super) async fn service(self, name: &str) -> Result<Option<Value>> {
        let found = self.get(&format!("services/{}", encoded(name))).await?;
        Ok(found.filter(|service| service["Spec"]["Name"] == name))
    }

    /// Returns why the engine would not mount a path of its host. It checks the mounts of a new container
    /// before its image, so with an image that cannot exist, nothing is created.
    pub(super) async fn why_unmountable(self, path: &str) -> Result<Option<String>> {
        let mount = json!({"Type": "bind", "Source": path, "Target": "/probe"});
        let probe =
            json!({"Image": format!("sha256:{:064}", 0), "HostConfig": {"Mounts": [mount]}});

        match self
            .send(Request::builder().method(Method::POST), "containers/create", Some(&probe))
            .await
        {
            Err(Failure::Refused(reason)) => Ok(Some(reason)),
            other => other.map(|_| None),
        }
    }

    /// Returns the owner, group and mode of a file in a container. Only an archive of it has the owner.
    pub(super) async fn file_permissions(self, id: &str, path: &str) -> Result<((u32, u32), u32)> {
        let target = format!("containers/{}/archive?path={}", encoded(id), encoded(path));
        let request = Request::builder().method(Method::GET);
        let answer = self.control.nodes().exchange_with_engine(
            self.node,
            request,
            (&target, None),
            self.timeout,
        );
        let (status, bytes) = answer.await.map_err(Failure::NoAnswer)?;

        let read = || {
            let mut archive = tar::Archive::new(&bytes[..]);
            let header = archive.entries().ok()?.next()?.ok()?.header().clone();
            let ids = (header.uid().ok()?.try_into().ok()?, header.gid().ok()?.try_into().ok()?);
            Some((ids, header.mode().ok()?))
        };
        let found = read().filter(|_| status.is_success());
        found.ok_or_else(|| Failure::Refused(format!("the engine answers {status}")))
    }

    pub(super) async fn is_swarm_manager(self) -> Result<bool> {
        Ok(self.get("info").await?.is_some_and(|info| info["Swarm"]["ControlAvailable"] == true))
    }
}

/// Returns whether a node of a cluster has created a network.
pub(super) fn is_managed(network: &Value) -> bool {
    network["Labels"]["managed"] == "smr"
}
