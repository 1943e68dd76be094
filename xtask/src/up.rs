//! `cargo xtask up`: builds the checkout and starts a node with a running container.

use std::{
    fs,
    io::{Read as _, Write as _},
    iter,
    net::TcpStream,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail};
use smr_integration::{
    Docker, DockerVersion, ReadySocket,
    images::{self, Installed},
    process, wait,
};

use crate::{
    apt, host, options,
    paths::{dev, root, target},
    run::{cargo, output, run, say, timed},
};

/// The replica of examples/hello.
const REPLICA: &str = "containers/hello/hello-web-1";

/// The names that the binary responds to.
const NAMES: &[&str] = &["smr", "smrctl", "smrmgr"];

/// Timeout for node startup, which normally takes well under a second.
const START: Duration = Duration::from_secs(30);

/// Timeout for a ready container's published port to respond.
const PAGE: Duration = Duration::from_secs(5);

/// Starts everything that is not running yet. `--images` names another example whose images to
/// install, and `--engine` selects the Docker version.
pub(crate) fn up(words: &[&str]) -> Result<()> {
    let [set, version] = options::parse(words, ["--images", "--engine"])?;
    let version = version.map(|name| DockerVersion::named(&name)).transpose()?;
    let start = Instant::now();
    apt::ensure(if version.is_some() {
        &[apt::ENGINE, apt::OTHER_ENGINES]
    } else {
        &[apt::ENGINE]
    })?;
    fs::create_dir_all(dev())?;
    let docker = host::engine(version)?;
    let changed = [install_images(&docker, set.as_deref())?, build()?, write_config(&docker)?];
    let started = start_node(changed.contains(&true))?;
    let applied = output(smrctl().args(["up", "examples/hello"]))
        .context("examples/hello was not applied")?;
    if started {
        print!("{applied}");
    } else {
        say("the node was running already; nothing to change");
    }
    // After an engine restart, the replica's ready status may be stale.
    let table = wait("the replica to run", START, || {
        let table = output(smrctl().arg("ps")).map_err(|error| format!("{error:#}"))?;
        let runs = |line: &str| line.contains(REPLICA) && line.matches("running").count() == 2;
        if table.lines().any(runs) { Ok(table) } else { Err(table) }
    })?;
    println!("{table}");
    let page = wait("the page", PAGE, || greeting().map_err(|error| format!("{error:#}")));
    match page {
        Ok(text) => println!("http://127.0.0.1:8080 says: {}", text.trim()),
        Err(error) => bail!("http://127.0.0.1:8080 does not answer: {error:#}"),
    }
    next_steps(start.elapsed());
    Ok(())
}

fn next_steps(took: Duration) {
    let bin = dev().join("bin");
    println!(
        "
Ready after {:.0} s. Try next:
  export PATH={}:$PATH
  cd examples/hello
  smrctl status
  smrctl exec web sh
  $EDITOR compose.yaml && smrctl up
  cargo xtask up --images shop && smrctl up ../compose && curl http://127.0.0.1:8091
  cargo xtask down            (keeps data; add --purge to remove it)
Node log: {}",
        took.as_secs_f64(),
        bin.display(),
        log_file().display()
    );
}

/// Returns the images that an example needs.
fn image_names(set: &str) -> Result<&'static [&'static str]> {
    match set {
        "hello" => Ok(&["busybox"]),
        "shop" => Ok(&["nginx", "app", "postgres", "redis", "restic"]),
        other => bail!("no example `{other}`; there are hello and shop"),
    }
}

/// Builds and imports missing images. Always returns `false`, because new images need no node
/// restart.
fn install_images(docker: &Docker, set: Option<&str>) -> Result<bool> {
    for set in iter::once("hello").chain(set) {
        for name in image_names(set)? {
            if images::install(docker, name, &say)? == Installed::Imported {
                say(&format!("imported image {}", images::image_name(name)));
            }
        }
    }
    Ok(false)
}

/// Builds the binary and links its names. Returns whether the binary changed.
fn build() -> Result<bool> {
    // With an example, dependencies have the same features as in the tests, and are built only once.
    let targets = ["--bin", "smr", "--example", "smr-next"];
    timed(
        "building smr (dev profile: quickest to build; `cargo xtask image` makes the release)",
        || run(cargo().args(["build", "--quiet", "--workspace"]).args(targets)),
    )?;
    let binary = target()?.join("debug/smr");
    let bin = dev().join("bin");
    fs::create_dir_all(&bin)?;
    for name in NAMES {
        let link = bin.join(name);
        if fs::read_link(&link).ok().as_ref() != Some(&binary) {
            let _ = fs::remove_file(&link);
            symlink(&binary, &link)?;
        }
    }
    replace_if_other(&dev().join("binary"), &identity(&binary)?)
}

/// Returns a fingerprint that distinguishes builds of a file.
fn identity(file: &Path) -> Result<String> {
    use std::os::unix::fs::MetadataExt;
    let meta = fs::metadata(file).with_context(|| format!("`{}`", file.display()))?;
    Ok(format!("{} {} {}.{}\n", meta.ino(), meta.len(), meta.mtime(), meta.mtime_nsec()))
}

fn write_config(docker: &Docker) -> Result<bool> {
    let text = format!(
        "# Written by `cargo xtask up`; every other key has its default (`smr config show --defaults`).\n\
         [data]\ndir = \"{}\"\n\n[docker]\nhost = \"unix://{}\"\n",
        dev().join("data").display(),
        docker.socket().display()
    );
    replace_if_other(&config_file(), &text)
}

/// Writes a file if its content differs, and returns whether it did.
fn replace_if_other(file: &Path, text: &str) -> Result<bool> {
    if fs::read_to_string(file).is_ok_and(|old| old == text) {
        return Ok(false);
    }
    fs::write(file, text).with_context(|| format!("write `{}`", file.display()))?;
    Ok(true)
}

/// Starts the node, or restarts it if its binary or configuration changed. Returns whether it was
/// started.
fn start_node(changed: bool) -> Result<bool> {
    if let Some(pid) = running() {
        if !changed {
            return Ok(false);
        }
        say("binary or configuration changed: restarting the node (containers keep running)");
        process::stop(pid, START)?;
    }
    say("starting the node");
    // Socket paths are limited to 108 bytes, which a path in the checkout may exceed.
    let socket = std::env::temp_dir().join(format!("smr-dev-{}.sock", std::process::id()));
    let ready = ReadySocket::bind(&socket)?;
    let out = fs::File::options().create(true).append(true).open(log_file())?;
    let mut child = Command::new("setsid")
        .arg(dev().join("bin/smr"))
        .arg("start")
        .arg("--config")
        .arg(config_file())
        .env("NOTIFY_SOCKET", ready.path())
        .current_dir(root())
        .stdin(Stdio::null())
        .stdout(out.try_clone()?)
        .stderr(out)
        .spawn()
        .context("cannot run smr")?;
    fs::write(pid_file(), format!("{}\n", child.id()))?;
    ready.wait(&mut child, &log_file(), START)?;
    Ok(true)
}

/// Fetches the example web server's page.
fn greeting() -> Result<String> {
    let mut stream = TcpStream::connect(("127.0.0.1", 8080))?;
    stream.set_read_timeout(Some(Duration::from_secs(5)))?;
    stream.write_all(b"GET / HTTP/1.0\r\nHost: localhost\r\n\r\n")?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    let (head, body) = answer.split_once("\r\n\r\n").context("not an HTTP answer")?;
    if !head.contains(" 200 ") {
        bail!("{}", head.lines().next().unwrap_or_default());
    }
    Ok(body.to_owned())
}

/// Returns an `smrctl` command that uses the current user's contexts.
pub(crate) fn smrctl() -> Command {
    let mut command = Command::new(dev().join("bin/smrctl"));
    command.current_dir(root());
    command
}

/// Returns the development node's PID if it is running.
pub(crate) fn running() -> Option<u32> {
    host::running_pid(&pid_file(), &config_file().to_string_lossy())
}

fn config_file() -> PathBuf {
    dev().join("smr.toml")
}

fn pid_file() -> PathBuf {
    dev().join("smr.pid")
}

fn log_file() -> PathBuf {
    dev().join("smr.log")
}
