//! Real nodes on loopback, without an overlay and with one engine for all.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::{Child, Command},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail, ensure};
use smr_client::{Client, Options};
use smr_integration::Lab;
use smr_model::{Health, NodeRole, ReplicaKey};
use smr_pki::{Context, ContextStore, JoinToken, write_private};
use smr_wire::{ApplyQuery, TokenCreate};

pub(crate) const MANAGERS: usize = 3;
pub(crate) const LIMIT: Duration = Duration::from_mins(3);

/// Gives the connections on loopback many source addresses. A manager limits the handshakes of one
/// address, which real machines do not share.
fn vary_source_addresses(lab: &Lab) -> Result<()> {
    let addresses: Vec<_> = (0..256).map(|it| format!("{it} : 127.1.{it}.1")).collect();
    let rules = format!(
        "add table ip bench; add chain ip bench out {{ type nat hook postrouting priority 90; }}; \
         add rule ip bench out oifname lo snat to numgen inc mod 256 map {{ {} }}",
        addresses.join(", ")
    );
    ensure!(lab.command("nft").arg(rules).status()?.success(), "cannot add the NAT rule");
    Ok(())
}

pub(crate) struct Cluster {
    /// A client of the first node, which founded the cluster and so leads it.
    leader: Client,
    pub(crate) dir: PathBuf,
    nodes: Nodes,
}

struct Nodes {
    dir: PathBuf,
    engine: PathBuf,
    binary: PathBuf,
    children: Vec<Child>,
}

/// Repeats `check` until it succeeds.
pub(crate) async fn until<T>(what: &str, check: impl AsyncFn() -> Result<T>) -> Result<T> {
    let started = Instant::now();
    loop {
        match check().await {
            Ok(value) => return Ok(value),
            Err(error) if started.elapsed() > LIMIT => bail!("waiting for {what}: {error:#}"),
            Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
        }
    }
}

impl Nodes {
    /// Starts the next node, and waits until it is healthy.
    async fn start(&mut self, token: Option<&str>) -> Result<Client> {
        let number = self.children.len() + 1;
        let dir = self.dir.join(format!("n{number}"));
        fs::create_dir_all(&dir)?;
        let off = ["overlay", "dns", "etcd", "docker_api"]
            .map(|it| format!("[{it}]\nenabled = false\n"))
            .concat();
        let config = format!(
            "{off}[node]\nname = 'n{number}'\n[api]\nlisten = ['127.0.0.1:{}']\n[docker]\nhost = 'unix://{}'\n\
             [data]\ndir = '{}/data'\n[cluster]\nlisten = ['127.0.0.1:{}']\n",
            21_000 + number,
            self.engine.display(),
            dir.display(),
            23_000 + number,
        );
        fs::write(dir.join("smr.toml"), config)?;
        if let Some(token) = token {
            write_private(&dir.join("token"), token.as_bytes())?;
        }
        self.children.push(self.spawn(number)?);
        let healthy = until("a node", async || self.healthy(number).await).await;
        healthy.with_context(|| fs::read_to_string(dir.join("log")).unwrap_or_default())
    }

    fn spawn(&self, number: usize) -> Result<Child> {
        let dir = self.dir.join(format!("n{number}"));
        let (mut command, log) = (Command::new(&self.binary), File::create(dir.join("log"))?);
        command
            .args(["start", "--config"])
            .arg(dir.join("smr.toml"))
            .env("HOME", &dir)
            .env("SMR_NO_DEFAULT_CA", "1");
        if dir.join("token").exists() {
            command.arg("--token-file").arg(dir.join("token"));
        }
        Ok(command.stdout(log.try_clone()?).stderr(log).spawn()?)
    }

    /// Returns a client of a node that has just passed a read barrier.
    async fn healthy(&self, number: usize) -> Result<Client> {
        let contexts = ContextStore::open(self.dir.join(format!("n{number}/.smrctl/contexts")));
        let client = Client::new(&contexts.get(&format!("n{number}"))?, Options::default())?;
        ensure!(client.health().await?.ok, "node {number} is not healthy");
        Ok(client)
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        for child in &mut self.children {
            let _ = child.kill().and_then(|()| child.wait());
        }
    }
}

impl Cluster {
    pub(crate) async fn start(lab: &Lab, binary: &Path) -> Result<Self> {
        vary_source_addresses(lab)?;
        let (dir, engine) = (lab.dir().to_owned(), lab.docker().socket().to_owned());
        let mut nodes =
            Nodes { dir: dir.clone(), engine, binary: binary.to_owned(), children: Vec::new() };
        let mut cluster = Self { leader: nodes.start(None).await?, dir, nodes };
        cluster.add(NodeRole::Voter, MANAGERS - 1).await?;
        until("the voters", async || {
            ensure!(cluster.leader.cluster().await?.voters.len() == MANAGERS, "one is missing");
            Ok(())
        })
        .await?;
        Ok(cluster)
    }

    async fn token(&self, role: NodeRole) -> Result<String> {
        let request = TokenCreate { role, uses: 1000, ..TokenCreate::default() };
        Ok(self.leader.create_token(&request).await?.token.expose().to_owned())
    }

    /// Returns the leader's address, with the credentials of a new token for workers.
    pub(crate) async fn join_endpoint(&self) -> Result<Context> {
        let token = JoinToken::parse(&self.token(NodeRole::Worker).await?, jiff::Timestamp::now())?;
        Ok(Context::new("join", &token.apis()[0], token.credentials().bundle())?)
    }

    pub(crate) async fn add(&mut self, role: NodeRole, count: usize) -> Result<()> {
        let token = self.token(role).await?;
        for _ in 0..count {
            self.nodes.start(Some(&token)).await?;
        }
        Ok(())
    }

    pub(crate) async fn wait_ready(&self, count: usize) -> Result<()> {
        until("all nodes", async || {
            let nodes = self.leader.nodes().await?.items;
            let ready = nodes
                .iter()
                .filter(|it| it.health.as_ref().is_some_and(|it| it.state == Health::Ready));
            ensure!(ready.clone().count() == count, "{} are ready", ready.count());
            Ok(())
        })
        .await
    }

    /// Returns the PIDs of the managers, with the leader's first.
    pub(crate) async fn managers_by_role(&self) -> Result<Vec<u32>> {
        ensure!(self.leader.cluster().await?.leader == Some(1), "the leader has changed");
        Ok(self.nodes.children[..MANAGERS].iter().map(Child::id).collect())
    }

    /// Creates an object with one replica, and these fields in its `spec`.
    pub(crate) async fn apply(
        &self,
        ReplicaKey { group, name, .. }: &ReplicaKey,
        fields: &str,
    ) -> Result<()> {
        let object = format!(
            "kind: containers\nmeta: {{group: {group}, name: {name}}}\nspec: {{image: busybox, {fields}}}\n"
        );
        self.leader.apply(&ApplyQuery::default(), object).await?;
        Ok(())
    }

    /// Changes a small object.
    pub(crate) async fn write(&self, value: usize) -> Result<()> {
        let object = format!(
            "kind: configuration\nmeta: {{group: written, name: c}}\nspec: {{data: {{n: '{value}'}}}}\n"
        );
        self.leader.apply(&ApplyQuery::default(), object).await?;
        Ok(())
    }

    /// Starts a killed node again.
    pub(crate) async fn restart(&mut self, id: u64) -> Result<()> {
        let number = id as usize;
        self.nodes.children[number - 1] = self.nodes.spawn(number)?;
        until("a node", async || self.nodes.healthy(number).await).await.map(drop)
    }

    pub(crate) fn kill(&mut self, id: u64) -> Result<()> {
        let child = &mut self.nodes.children[id as usize - 1];
        Ok(child.kill().and_then(|()| child.wait()).map(drop)?)
    }

    /// Waits until every worker process has logged a feed from another manager than `lost`. Asking them
    /// would take the two cores from them.
    pub(crate) async fn wait_resumed(&self, lost: u64) -> Result<()> {
        for number in MANAGERS + 1..=self.nodes.children.len() {
            until("a worker to resume", async || {
                let log = fs::read_to_string(self.dir.join(format!("n{number}/log")))?;
                let last = log.lines().rfind(|it| it.contains("receiving changes from a manager"));
                let manager = last.and_then(|it| it.split("manager=").nth(1)).context("no feed")?;
                ensure!(!manager.starts_with(&lost.to_string()), "it has no new manager");
                Ok(())
            })
            .await?;
        }
        Ok(())
    }
}
