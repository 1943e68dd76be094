//! Real Git servers on loopback: HTTP with a password, SSH with a deploy key, and `git daemon`.

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Child, Command, Output, Stdio},
    time::Duration,
};

use anyhow::{Context, Result, bail};

use crate::{free_port, process, ready::tail, wait};

/// The required binaries.
const PROGRAMS: &[&str] = &["git", "lighttpd", "sshd", "ssh-keygen", "curl"];

/// The startup timeout. Startup takes about 0.1 s on an idle machine.
const START: Duration = Duration::from_secs(30);

/// The exit code of `curl` for a refused connection.
const REFUSED: i32 = 7;

/// The user and password of the HTTP server.
pub const LOGIN: (&str, &str) = ("bot", "tok3n");

/// A factory for commands that run where the servers should be: locally or in a lab's network
/// namespace.
pub type Launcher<'l> = dyn Fn(&str) -> Command + 'l;

/// Three servers for the repositories in one directory, stopped on drop.
pub struct GitServer<'l> {
    dir: PathBuf,
    launch: &'l Launcher<'l>,
    children: Vec<Child>,
    http: u16,
    ssh: u16,
    daemon: u16,
}

/// A served repository and a working clone of it.
pub struct GitRepository {
    name: String,
    bare: PathBuf,
    work: PathBuf,
}

impl<'l> GitServer<'l> {
    /// Starts the servers with their files in `dir`. If a binary is missing, prints the reason and
    /// returns `None`, or panics with `SMR_LAB=required`.
    ///
    /// # Panics
    /// If the servers fail to start although the prerequisites are met.
    pub fn require(dir: &Path, launch: &'l Launcher<'l>) -> Option<Self> {
        if !smr_testkit::require_programs(PROGRAMS) {
            return None;
        }
        Some(
            Self::start(dir, launch)
                .unwrap_or_else(|error| panic!("cannot start a Git server: {error:#}")),
        )
    }

    fn start(dir: &Path, launch: &'l Launcher<'l>) -> Result<Self> {
        let dir = dir.join("git");
        fs::create_dir_all(dir.join("srv"))?;
        let mut server = Self {
            launch,
            children: Vec::new(),
            http: free_port()?,
            ssh: free_port()?,
            daemon: free_port()?,
            dir,
        };
        server.keys()?;
        server.web()?;
        server.shell()?;
        server.plain()?;
        for port in [server.http, server.ssh, server.daemon] {
            let url = format!("http://127.0.0.1:{port}/");
            wait("a Git server to answer", START, || {
                let mut curl = (server.launch)("curl");
                let asked = curl.args(["-s", "-m", "1", "-o", "/dev/null", &url]).status();
                match asked.map(|status| status.code()) {
                    Ok(Some(REFUSED)) | Err(_) => Err(format!("nobody listens on {port}")),
                    Ok(_) => Ok(()),
                }
            })
            .with_context(|| tail(&server.dir.join("server.log")))?;
        }
        Ok(server)
    }

    /// Generates a host key, an authorized client key and an unauthorized one.
    fn keys(&self) -> Result<()> {
        for name in ["host", "client", "stranger"] {
            let file = self.dir.join(name);
            if !file.exists() {
                let mut keygen = Command::new("ssh-keygen");
                run(keygen.args(["-q", "-t", "ed25519", "-N", "", "-C", name, "-f"]).arg(&file))?;
            }
        }
        self.let_in("client")
    }

    fn let_in(&self, name: &str) -> Result<()> {
        let key = fs::read_to_string(self.dir.join(format!("{name}.pub")))?;
        let shell = r#"command="git-shell -c \"$SSH_ORIGINAL_COMMAND\"",restrict"#;
        let file = self.dir.join("authorized_keys");
        let known = fs::read_to_string(&file).unwrap_or_default();
        Ok(fs::write(file, format!("{known}{shell} {key}"))?)
    }

    fn web(&mut self) -> Result<()> {
        let dir = self.dir.display();
        let programs = run(Command::new("git").arg("--exec-path"))?;
        fs::write(self.dir.join("users"), format!("{}:{}\n", LOGIN.0, LOGIN.1))?;
        let config = format!(
            r#"server.document-root = "{dir}/srv"
server.bind = "127.0.0.1"
server.port = {port}
server.errorlog = "{dir}/web.log"
server.upload-dirs = ( "{dir}" )
server.modules = ( "mod_auth", "mod_authn_file", "mod_alias", "mod_cgi", "mod_setenv" )
alias.url = ( "/git" => "{programs}/git-http-backend" )
auth.backend = "plain"
auth.backend.plain.userfile = "{dir}/users"
$HTTP["url"] =~ "^/git/" {{
    cgi.assign = ( "" => "" )
    setenv.set-environment = ( "GIT_PROJECT_ROOT" => "{dir}/srv", "GIT_HTTP_EXPORT_ALL" => "1" )
    auth.require = ( "" => ( "method" => "basic", "realm" => "git", "require" => "valid-user" ) )
}}
"#,
            port = self.http,
            programs = programs.trim(),
        );
        let file = self.dir.join("lighttpd.conf");
        fs::write(&file, config)?;
        let mut command = (self.launch)(&smr_testkit::server("lighttpd"));
        command.arg("-D").arg("-f").arg(file);
        self.spawn(command)
    }

    fn shell(&mut self) -> Result<()> {
        let dir = self.dir.display();
        let config = format!(
            "Port {}\nListenAddress 127.0.0.1\nHostKey {dir}/host\nAuthorizedKeysFile {dir}/authorized_keys\n\
             StrictModes no\nUsePAM no\nPasswordAuthentication no\nPermitRootLogin yes\nPidFile none\n",
            self.ssh
        );
        let file = self.dir.join("sshd_config");
        fs::write(&file, config)?;
        if smr_testkit::is_root() {
            fs::create_dir_all("/run/sshd")?;
        }
        // sshd needs an absolute path, because it re-executes itself for each connection.
        let mut command = (self.launch)(&smr_testkit::server("sshd"));
        command.args(["-D", "-e", "-f"]).arg(file);
        self.spawn(command)
    }

    fn plain(&mut self) -> Result<()> {
        let mut command = (self.launch)("git");
        command
            .args(["daemon", "--reuseaddr", "--listen=127.0.0.1", "--export-all"])
            .arg(format!("--port={}", self.daemon))
            .arg(format!("--base-path={}", self.dir.join("srv").display()));
        self.spawn(command)
    }

    fn spawn(&mut self, mut command: Command) -> Result<()> {
        let log =
            fs::File::options().create(true).append(true).open(self.dir.join("server.log"))?;
        let program = command.get_program().to_string_lossy().into_owned();
        let child = command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn();
        self.children.push(child.with_context(|| format!("cannot run {program}"))?);
        Ok(())
    }

    /// Creates an empty repository with the branch `main`.
    pub fn repository(&self, name: &str) -> Result<GitRepository> {
        let bare = self.dir.join("srv").join(format!("{name}.git"));
        let work = self.dir.join("work").join(name);
        fs::create_dir_all(&work)?;
        run(Command::new("git").args(["init", "-q", "--bare", "-b", "main"]).arg(&bare))?;
        run(Command::new("git").args(["init", "-q", "-b", "main"]).arg(&work))?;
        let repository = GitRepository { name: name.to_owned(), bare, work };
        for (key, value) in [("user.name", "Tester"), ("user.email", "tester@example.com")] {
            repository.git(&["config", key, value])?;
        }
        run(git(&repository.bare).args(["config", "http.receivepack", "true"]))?;
        repository.git(&["remote", "add", "origin", &repository.bare.to_string_lossy()])?;
        Ok(repository)
    }

    /// Returns the HTTP URL, for use with [`LOGIN`].
    pub fn http(&self, repository: &GitRepository) -> String {
        format!("http://127.0.0.1:{}/git/{}.git", self.http, repository.name)
    }

    /// Returns the SSH URL, for use with [`key`](Self::key).
    pub fn ssh(&self, repository: &GitRepository) -> String {
        let user = std::env::var("USER").unwrap_or_else(|_| "root".to_owned());
        format!("ssh://{user}@127.0.0.1:{}{}", self.ssh, repository.bare.display())
    }

    /// Returns the `git daemon` URL, which allows anonymous reads.
    pub fn daemon(&self, repository: &GitRepository) -> String {
        format!("git://127.0.0.1:{}/{}.git", self.daemon, repository.name)
    }

    /// Adds a user to the HTTP server.
    pub fn allow(&self, user: &str, password: &str) -> Result<()> {
        let file = self.dir.join("users");
        let users = fs::read_to_string(&file)?;
        Ok(fs::write(file, format!("{users}{user}:{password}\n"))?)
    }

    /// Generates and authorizes an ECDSA key with a passphrase.
    pub fn new_key(&self, passphrase: &str) -> Result<String> {
        let file = self.dir.join("locked");
        let mut keygen = Command::new("ssh-keygen");
        run(keygen.args(["-q", "-t", "ecdsa", "-C", "locked", "-N", passphrase, "-f"]).arg(&file))?;
        self.let_in("locked")?;
        Ok(fs::read_to_string(file)?)
    }

    /// Returns an authorized SSH private key.
    pub fn key(&self) -> Result<String> {
        Ok(fs::read_to_string(self.dir.join("client"))?)
    }

    /// Returns an unauthorized SSH private key.
    pub fn strange_key(&self) -> Result<String> {
        Ok(fs::read_to_string(self.dir.join("stranger"))?)
    }

    /// Returns the SSH server's public host key.
    pub fn host_key(&self) -> Result<String> {
        Ok(fs::read_to_string(self.dir.join("host.pub"))?)
    }
}

impl Drop for GitServer<'_> {
    fn drop(&mut self) {
        for child in &mut self.children {
            let stopped = process::stop(child.id(), Duration::from_secs(5)).and_then(|()| {
                child.wait()?;
                Ok(())
            });
            if let Err(error) = stopped {
                eprintln!("Git server in `{}`: {error:#}", self.dir.display());
            }
        }
    }
}

impl GitRepository {
    /// Writes, commits and pushes files, and returns the commit ID. An empty text deletes the file.
    pub fn commit(&self, message: &str, files: &[(&str, &str)]) -> Result<String> {
        for (name, text) in files {
            let path = self.work.join(name);
            if text.is_empty() {
                fs::remove_file(path)?;
                continue;
            }
            if let Some(dir) = path.parent() {
                fs::create_dir_all(dir)?;
            }
            fs::write(path, text)?;
        }
        self.git(&["add", "--all"])?;
        self.git(&["commit", "-q", "--allow-empty", "-m", message])?;
        self.git(&["push", "-q", "--force", "origin", "HEAD"])?;
        Ok(self.git(&["rev-parse", "HEAD"])?.trim().to_owned())
    }

    /// Runs `git` in the clone.
    pub fn git(&self, arguments: &[&str]) -> Result<String> {
        run(git(&self.work).args(arguments))
    }

    /// Returns a file from the served `main` branch.
    pub fn show(&self, path: &str) -> Result<String> {
        run(git(&self.bare).args(["show", &format!("main:{path}")]))
    }

    /// Returns the directory of the bare repository.
    pub fn bare(&self) -> &Path {
        &self.bare
    }

    /// Returns the directory of the working clone.
    pub fn work(&self) -> &Path {
        &self.work
    }
}

/// Builds a `git` command in `dir` that ignores the global and system configuration.
fn git(dir: &Path) -> Command {
    let mut command = Command::new("git");
    command.env("GIT_CONFIG_GLOBAL", "/dev/null").env("GIT_CONFIG_NOSYSTEM", "1");
    command.arg("-C").arg(dir);
    command
}

fn run(command: &mut Command) -> Result<String> {
    let Output { status, stdout, stderr } = command.stdin(Stdio::null()).output()?;
    if !status.success() {
        bail!("`{command:?}` ended with {status}: {}", String::from_utf8_lossy(&stderr).trim());
    }
    Ok(String::from_utf8_lossy(&stdout).into_owned())
}
