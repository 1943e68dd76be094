//! A real server for backups: `rclone serve s3`, or `rclone serve restic`.
//!
//! Debian's rclone is too old for S3. With `micromamba` on the path, a newer one comes from conda-forge;
//! without it, the same tests use restic's REST protocol.

use std::{
    fs,
    net::TcpStream,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::Duration,
};

use anyhow::Result;

use crate::{
    Lab, cache::cached_build, images, in_namespace, in_network, packages::run, process, wait,
};

const PORT: u16 = 9000;

/// A running server, killed on drop.
pub struct BackupServer {
    child: Child,
    /// The URL of a target on it.
    pub url: String,
}

impl BackupServer {
    /// The password of the repositories.
    pub const PASSWORD: &str = "pass-4f1c9a77";
    /// The secret key for S3.
    pub const SECRET: &str = "secret-83be20d5";

    /// Returns an rclone that serves S3, fetching it if necessary.
    pub fn s3_program(progress: &dyn Fn(&str)) -> Option<PathBuf> {
        run(Command::new("micromamba").arg("--version")).ok()?;
        let fetch = |place: &Path| {
            run(Command::new("micromamba")
                .args(["create", "-y", "-c", "conda-forge", "rclone", "-p"])
                .arg(place))
            .map(drop)
        };
        let tree = cached_build("rclone", "1", "rclone from conda-forge", progress, fetch);
        Some(
            tree.inspect_err(|error| progress(&format!("warning: no S3 server: {error:#}")))
                .ok()?
                .join("bin/rclone"),
        )
    }

    /// Gives a host the images that targets use by default, in this version and in earlier ones.
    pub fn install_restic(host: &Lab) -> Result<()> {
        for name in ["restic/restic:0.18.1", "restic/restic:0.18.0"] {
            images::install_as(host.docker(), "restic", name, &|line| eprintln!("{line}"))?;
        }
        Ok(())
    }

    /// Starts a server in the network of the process `holder`, where it has `address`.
    pub fn start(holder: u32, address: &str, dir: &Path) -> Result<Self> {
        Self::start_with(holder, address, dir, false)
    }

    /// Like [`start`](Self::start). An append-only server speaks REST, and lets clients delete only locks.
    pub fn start_with(
        holder: u32,
        address: &str,
        dir: &Path,
        is_append_only: bool,
    ) -> Result<Self> {
        let (dir, listen) = (dir.join("backups"), format!("{address}:{PORT}"));
        fs::create_dir_all(dir.join("bucket"))?;
        let s3 = Self::s3_program(&|line| eprintln!("{line}"));
        let mut command = in_namespace(holder, s3.as_deref().unwrap_or(Path::new("rclone")));
        let url = if s3.is_some() && !is_append_only {
            command.args(["serve", "s3", "--auth-key", &format!("key,{}", Self::SECRET)]);
            format!("s3:http://{listen}/bucket")
        } else {
            command.args(["serve", "restic"]).args(is_append_only.then_some("--append-only"));
            format!("rest:http://{listen}/bucket")
        };
        eprintln!("backups go to {url}");
        let child = command.args(["--addr", &listen]).arg(&dir).stderr(Stdio::null()).spawn()?;
        wait("the backup server", Duration::from_secs(30), || {
            in_network(holder, || TcpStream::connect(&listen)).map_err(|it| it.to_string())
        })?;
        Ok(Self { child, url })
    }

    /// Returns the definition of the target `ops/offsite`, with `more` in its `spec`.
    pub fn target(&self, more: &str) -> String {
        format!(
            "kind: secret\nmeta: {{group: ops, name: backup}}\nspec: {{data: {{password: {}}}}}\n---\n\
            kind: backuptarget\nmeta: {{group: ops, name: offsite}}\nspec:\n  url: {}\n  \
            password: (( lookup \"secret/ops/backup:password\" ))\n  \
            envs: [AWS_ACCESS_KEY_ID=key, AWS_SECRET_ACCESS_KEY={}]\n  {more}\n",
            Self::PASSWORD,
            self.url,
            Self::SECRET
        )
    }

    /// Makes it stop answering, or go on.
    pub fn set_frozen(&self, is_frozen: bool) -> Result<()> {
        process::signal(self.child.id(), if is_frozen { "STOP" } else { "CONT" })
    }
}

impl Drop for BackupServer {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
