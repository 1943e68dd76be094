//! A second run of OpenTofu or Ansible over a cluster of three nodes changes nothing.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use anyhow::{Result, ensure};
use serde_json::json;
use smr_integration::{Cluster, DeclarativeTools, DockerVersion, Rig, wait};

const LIMIT: Duration = Duration::from_secs(90);

/// A tool's working directory on the first host.
struct Workplace<'a> {
    rig: &'a Rig,
    cluster: &'a Cluster<'a>,
    directory: PathBuf,
}

impl Workplace<'_> {
    /// Copies one of the files beside this test.
    fn copy(&self, name: &str) -> Result<()> {
        let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/platform/declarative");
        fs::copy(source.join(name), self.directory.join(name))?;
        Ok(())
    }

    /// Runs a tool against the cluster, and returns its output. Fails unless it succeeds.
    fn run(&self, program: &Path, arguments: &[&str]) -> Result<String> {
        let mut command = Command::new(program);
        command.args(arguments).current_dir(&self.directory);
        command.env("HOME", &self.directory).env("LC_ALL", "C.UTF-8").env_remove("DOCKER_CONTEXT");
        command.env("DOCKER_HOST", format!("unix://{}", self.cluster[1].docker_socket().display()));
        DockerVersion::V28.programs(&|_| ())?.put_on_path(&mut command);

        let output = self.rig[1].wrap(&command).output()?;
        let text = String::from_utf8([output.stdout, output.stderr].concat())?;
        ensure!(output.status.success(), "{arguments:?} ended with {}:\n{text}", output.status);
        Ok(text)
    }

    /// Waits until `count` containers run on the engines, and `app` reaches `db` on another node. Returns their ids.
    fn wait_settled(&self, count: usize) -> Result<Vec<String>> {
        wait("the containers", LIMIT, || {
            let ping = self.cluster[1].docker_ok(&["exec", "app", "ping", "-c1", "-W1", "db"]);
            ping.map_err(|error| error.to_string())?;

            let mut ids = Vec::new();
            for host in self.rig.hosts() {
                let running = host.docker().containers(&json!({"status": ["running"]}));
                ids.extend(running.map_err(|error| error.to_string())?.into_iter().map(|it| it.id));
            }
            if ids.len() == count { Ok(ids) } else { Err(format!("{} run", ids.len())) }
        })
    }
}

fn on_three_nodes(
    test: impl FnOnce(&DeclarativeTools, &Workplace<'_>) -> Result<()>,
) -> Result<()> {
    let Some(tools) = DeclarativeTools::get(&|_| ())? else {
        smr_testkit::skip("OpenTofu and Ansible are installed with `micromamba`, which is missing");
        return Ok(());
    };
    let Some(rig) = Rig::require_on(&[DockerVersion::V28; 3]) else { return Ok(()) };
    rig.hosts().iter().try_for_each(|host| host.image("busybox"))?;
    let cluster = Cluster::form(&rig, "")?;

    let directory = rig[1].dir().join("tool");
    fs::create_dir(&directory)?;
    test(&tools, &Workplace { rig: &rig, cluster: &cluster, directory })
}

#[test]
fn the_second_plan_of_opentofu_is_empty() -> Result<()> {
    on_three_nodes(|tools, place| {
        let tofu = |line: &str| {
            let arguments: Vec<&str> =
                line.split(' ').chain(["-no-color", "-input=false"]).collect();
            place.run(&tools.tofu(), &arguments)
        };
        place.copy("main.tf")?;
        tofu(&format!("init -plugin-dir={}", tools.providers().display()))?;

        tofu("apply -auto-approve")?;
        let containers = place.wait_settled(6)?;
        tofu("plan -detailed-exitcode")?;

        tofu("apply -auto-approve -var=restart=unless-stopped")?;
        tofu("plan -detailed-exitcode -var=restart=unless-stopped")?;
        assert_eq!(place.wait_settled(6)?, containers);

        tofu("destroy -auto-approve").map(drop)
    })
}

#[test]
fn the_second_run_of_ansible_changes_nothing() -> Result<()> {
    on_three_nodes(|tools, place| {
        let python = tools.python();
        let play = |quota: u32| -> Result<(String, String)> {
            let variables =
                json!({"ansible_python_interpreter": python, "quota": quota}).to_string();
            let arguments =
                ["-m", "ansible", "playbook", "--diff", "-e", &variables, "playbook.yml"];
            let output = place.run(&python, &arguments)?;
            let changed = output.split_whitespace().rfind(|word| word.starts_with("changed="));
            Ok((changed.unwrap_or_default().to_owned(), output))
        };
        place.copy("playbook.yml")?;
        place.copy("stack.yml")?;

        play(50_000)?;
        let containers = place.wait_settled(8)?;

        for (quota, expected) in
            [(50_000, "changed=0"), (30_000, "changed=1"), (30_000, "changed=0")]
        {
            let (changed, output) = play(quota)?;
            ensure!(changed == expected, "expected {expected}:\n{output}");
        }
        assert_eq!(place.wait_settled(8)?, containers);
        Ok(())
    })
}
