//! The two servers. They differ in their commands, and are looked at in the same way.

use std::{collections::BTreeSet, fs, path::PathBuf};

use anyhow::{Result, ensure};
use serde_json::Value;
use smr_integration::{Lab, Node, compose::Version, wait};

use super::{
    LIMIT,
    events::{Event, PORT, Project},
};

/// Prints one fact per line. Its arguments are the names to try.
const PROBE: &str = r#"exec 2>/dev/null; [ -p /dev/shm/exit ] || exit; echo runs
echo "has image $V"; echo "has text '$TEXT'"
for file in /m/*/row-*; do [ -e $file ] && echo "has $file"; done
for name; do (answer=$(timeout 2 wget -qO- $name:8080/me) && echo "reaches $answer") & done; wait"#;

/// What a command has printed, as an error if it has failed.
pub(super) type Said = Result<String, String>;

pub(super) trait Server {
    fn lab(&self) -> &Lab;
    fn up(&self, file: &str) -> Result<Said>;
    fn down(&self, file: &str) -> Result<Said>;
    /// Ends what runs beside the engine.
    fn shut_down(&mut self, is_orderly: bool) -> Result<()>;
    fn boot(&mut self) -> Result<()>;
    /// Removes a project after its life.
    fn clear(&self, project: &Project) -> Result<()>;

    fn directory(&self, project: &Project) -> PathBuf {
        self.lab().dir().join(&project.name)
    }

    /// Writes the files, and returns the path of the Compose file.
    fn write(&self, project: &Project) -> Result<String> {
        let directory = self.directory(project);
        fs::create_dir_all(&directory)?;

        fs::write(directory.join(".env"), format!("TAG={}\nTEXT=given\n", project.tag))?;
        fs::write(directory.join("app.env"), "FROM_FILE=1\n")?;
        fs::write(directory.join("compose.yaml"), project.file.to_string())?;
        Ok(directory.join("compose.yaml").display().to_string())
    }

    /// After an event that stops the engine, the caller boots the server.
    fn undergo(&mut self, project: &Project, event: &Event) -> Result<Said> {
        match event {
            Event::Up | Event::Edit { .. } => return self.up(&self.write(project)?),
            Event::DownAndUp => {
                let file = self.write(project)?;
                let down = self.down(&file)?;
                return if down.is_ok() { self.up(&file) } else { Ok(down) };
            }
            Event::Exit { service, code } => self.exit(project, service, *code)?,
            Event::RestartDocker => self.lab().stop_dockerd()?,
            Event::Reboot => {
                self.shut_down(true)?;
                self.lab().stop_dockerd()?;
            }
            Event::PowerCut => {
                self.shut_down(false)?;
                self.lab().power_off()?;
            }
            Event::DeleteDirectory(name) => {
                drop(fs::remove_dir_all(self.directory(project).join(name)))
            }
            Event::Prune(words) => docker(self.lab(), words)?,
        }
        Ok(Ok(String::new()))
    }

    /// Makes a service's process exit, if it runs, and waits until it has.
    fn exit(&self, project: &Project, service: &str, code: u8) -> Result<()> {
        let name = format!("{}-{service}-1", project.name);
        let current_run = || {
            let state = self.lab().docker().inspect(&name).ok()?["State"].take();
            (state["Status"] == "running").then(|| state["StartedAt"].clone())
        };

        let Some(run) = current_run() else { return Ok(()) };
        let script = format!("[ -p /dev/shm/exit ] && echo {code} >/dev/shm/exit");
        self.run(project, service, &script);

        wait("the process to exit", LIMIT, || {
            if current_run().as_ref() == Some(&run) { Err("it runs".to_owned()) } else { Ok(()) }
        })
    }

    /// Returns the output of a script in a service's container, which is empty if that does not run.
    fn run(&self, project: &Project, service: &str, script: &str) -> String {
        // A successor that the engine refuses may have taken the name, or left it free.
        let name = format!("{}-{service}-1", project.name);
        let names = [name.clone(), format!("{name}.previous")];

        let mut runs =
            names.iter().filter_map(|it| self.lab().docker().exec(it, &["sh", "-c", script]).ok());
        runs.next().map(|run| run.output).unwrap_or_default()
    }

    fn write_row(&self, project: &Project, service: &str, number: usize) {
        let script = format!(
            "for dir in /m/*/; do echo row >$dir/row-{service}-{number}; done; sync /m/*/row-*"
        );
        self.run(project, service, &script);
    }

    fn facts(&self, project: &Project) -> BTreeSet<String> {
        let script =
            format!("set -- {}; {PROBE}", project.services().collect::<Vec<_>>().join(" "));
        let mut facts = BTreeSet::new();

        for service in project.services() {
            let output = self.run(project, service, &script);
            facts.extend(output.lines().map(|fact| format!("{service} {fact}")));
        }

        let page = self.lab().curl(&["-m", "2", &format!("http://127.0.0.1:{PORT}/me")]);
        facts.extend(
            page.ok().filter(|page| page.trim() == "web").map(|_| "the port answers".to_owned()),
        );
        facts
    }
}

fn docker(lab: &Lab, words: &[&str]) -> Result<()> {
    let output = lab.docker_cli().args(words).output()?;
    ensure!(output.status.success(), "docker {words:?}: {output:?}");
    Ok(())
}

/// Makes `app:1`, `app:2` and `app:latest`, each with its tag in `V`.
fn make_images(lab: &Lab) -> Result<()> {
    docker(lab, &["create", "--name", "template", "busybox:latest", "sh"])?;
    for tag in ["1", "2", "latest"] {
        docker(
            lab,
            &["commit", "--change", &format!("ENV V={tag}"), "template", &format!("app:{tag}")],
        )?;
    }
    docker(lab, &["rm", "template"])
}

pub(super) struct ComposeServer<'lab> {
    lab: &'lab Lab,
}

impl<'lab> ComposeServer<'lab> {
    pub(super) fn new(lab: &'lab Lab) -> Result<Self> {
        make_images(lab)?;
        Ok(Self { lab })
    }

    fn compose(&self, words: &[&str]) -> Result<Said> {
        let mut command = self.lab.command(Version::Newer.program()?);
        command.env("DOCKER_HOST", format!("unix://{}", self.lab.docker().socket().display()));

        let output = command.args(words).output()?;
        let text =
            String::from_utf8_lossy(&output.stderr).lines().last().unwrap_or_default().to_owned();
        Ok(if output.status.success() { Ok(text) } else { Err(text) })
    }
}

impl Server for ComposeServer<'_> {
    fn lab(&self) -> &Lab {
        self.lab
    }

    fn up(&self, file: &str) -> Result<Said> {
        self.compose(&["-f", file, "up", "--detach"])
    }

    fn down(&self, file: &str) -> Result<Said> {
        self.compose(&["-f", file, "down"])
    }

    fn shut_down(&mut self, _: bool) -> Result<()> {
        Ok(())
    }

    fn boot(&mut self) -> Result<()> {
        self.lab.start_dockerd()
    }

    fn clear(&self, project: &Project) -> Result<()> {
        self.compose(&["-p", &project.name, "down", "--volumes"])?
            .map(drop)
            .map_err(anyhow::Error::msg)
    }
}

pub(super) struct SmrServer<'lab> {
    lab: &'lab Lab,
    node: Node<'lab>,
}

impl<'lab> SmrServer<'lab> {
    pub(super) fn new(lab: &'lab Lab, node: Node<'lab>) -> Result<Self> {
        make_images(lab)?;
        Ok(Self { lab, node })
    }

    fn smrctl(&self, words: &[&str]) -> Result<Said> {
        let output = self.node.smrctl(words)?;
        let text = output.stdout + &output.stderr;
        Ok(if output.code == 0 { Ok(text) } else { Err(text) })
    }

    pub(super) fn describe(&self) -> String {
        self.node.ok(&["ps", "-o", "wide"]).unwrap_or_default()
    }

    /// Restarts the replicas that still mount a deleted directory: see *edits without effect* in the manual.
    fn restart_with_deleted_directory(&self) -> Result<()> {
        for container in
            self.lab.docker().containers(&serde_json::json!({"status": ["running"]}))?
        {
            let mounts = self.lab.docker().exec(&container.id, &["cat", "/proc/1/mountinfo"]);
            if mounts.is_ok_and(|it| it.output.contains("//deleted /m/")) {
                let name = self.lab.docker().inspect(&container.id)?["Name"].to_string();
                let name = name.trim_matches(['"', '/']);
                let project = name.split('-').next().unwrap_or_default();
                self.node.smrctl(&[
                    "restart",
                    &format!("containers/{project}/{name}"),
                    "--wait",
                ])?;
            }
        }
        Ok(())
    }

    /// Starts the services that have ended, which `apply` leaves alone: see *ended services* in the manual.
    fn restart_ended(&self) -> Result<()> {
        let listed: Value = serde_json::from_str(&self.node.ok(&["ps", "-o", "json"])?)?;

        for replica in listed.as_array().unwrap() {
            if replica["state"] == "completed" || replica["state"] == "failed" {
                let [group, name] =
                    ["group", "name"].map(|it| replica["key"][it].as_str().unwrap());
                self.node.smrctl(&["restart", &format!("containers/{group}/{name}")])?;
            }
        }
        Ok(())
    }
}

impl Server for SmrServer<'_> {
    fn lab(&self) -> &Lab {
        self.lab
    }

    fn up(&self, file: &str) -> Result<Said> {
        self.restart_ended()?;
        let said =
            self.smrctl(&["apply", file, "--wait", "--monitor", "0s", "--timeout", "60s"])?;
        if said.is_ok() {
            self.restart_with_deleted_directory()?;
        }
        Ok(said)
    }

    fn down(&self, file: &str) -> Result<Said> {
        self.smrctl(&["remove", file, "--wait"])
    }

    fn shut_down(&mut self, is_orderly: bool) -> Result<()> {
        if is_orderly { self.node.stop() } else { self.node.kill() }
    }

    fn boot(&mut self) -> Result<()> {
        self.lab.start_dockerd()?;
        if self.node.is_running() { Ok(()) } else { self.node.restart() }
    }

    fn clear(&self, project: &Project) -> Result<()> {
        // The last file may be one that cannot be read.
        let mut plain = project.clone();
        for service in plain.file["services"].as_object_mut().into_iter().flatten() {
            *service.1 = serde_json::json!({"image": "app:1"});
        }
        self.down(&self.write(&plain)?)?.map(drop).map_err(anyhow::Error::msg)
    }
}
