//! Benchmarks the move of a volume, compared with rsync over SSH, which is encrypted too.

use std::{
    fs::{self, File},
    io::Read as _,
    os::unix::fs::FileExt as _,
    path::Path,
    process::Command,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use smr_integration::{
    Cluster, Rig,
    figures::{Summary, Target, comparison, table},
    pace, program_version,
};

use super::binary;

const ROUNDS: usize = 3;
/// The name of each volume, and the number and size of its files.
const TREES: [(&str, u64, u64); 2] = [("big", 4, 128 << 20), ("many", 30_000, 2000)];
const BLOCK: u64 = 64 << 10;

pub(super) fn volume_move(rig: &Rig) -> Result<()> {
    let cluster = Cluster::form_binary(rig, &binary()?, "")?;
    let (client, dir) = (&cluster[1], rig.dir());
    let ssh = local_ssh_command(dir)?;

    let measure = |name: &str, files, bytes| {
        // It makes the changes when it is stopped, so the last pass finds all of them.
        let script = "trap \"touch /data/stopping; until [ -e /data/changed ]; do sleep 0.02; done; rm /data/stopping /data/changed; exit\" TERM; sleep 3600 & wait";
        client.apply(&format!(
            "kind: containers\nmeta: {{group: bench, name: {name}}}\nspec:\n  image: busybox\n  tag: latest\n  stopTimeout: 1m\n  \
            args: [sh, -c, '{script}']\n  volumes: [{{type: volume, name: {name}, mountPoint: /data}}]\n"
        ))?;
        let inspected = rig[1].docker().inspect(&format!("bench-{name}-1"))?;
        let data = Path::new(inspected["Mounts"][0]["Source"].as_str().context("its volume")?);
        write(data, files, bytes, 1)?;

        let rsync = || {
            let (to, start) = (format!("localhost:{}/{name}", dir.display()), Instant::now());
            run(Command::new("rsync")
                .args(["-aHAXS", "--inplace", "--delete", "-e", &ssh])
                .arg(data.join(""))
                .arg(to))?;
            run(Command::new("sync").arg("-f").arg(dir))?;
            anyhow::Ok(start.elapsed().as_secs_f64())
        };
        run(&mut Command::new("sync"))?;
        let first = rsync()?;

        let id = client.ok(&["volume", "move", &format!("bench/{name}"), "n2"])?;
        let since = Instant::now();
        while !data.join("stopping").exists() {
            ensure!(
                since.elapsed() < Duration::from_mins(5),
                "{}",
                client.ok(&["operation", "ls"])?
            );
            pace(Duration::from_millis(200));
        }

        write(data, files, bytes, 100)?;
        File::create(data.join("changed"))?;
        let since = Instant::now();
        while rig[2].container_pid(&format!("bench-{name}-1")).is_err() {
            ensure!(
                since.elapsed() < Duration::from_mins(2),
                "{}",
                client.ok(&["operation", "ls"])?
            );
            pace(Duration::from_millis(20));
        }
        let (stop, last) = (since.elapsed().as_secs_f64(), rsync()?);

        let log = client.ok(&["operation", "logs", id.trim()])?;
        let seconds = |label: &str| logged_seconds(&log, label);
        let (own_first, own_last) = (seconds("the pass took ")?, seconds("the last pass took ")?);
        Ok([own_first, first, own_last, last, stop])
    };

    let mut rows = Vec::new();
    for (name, files, bytes) in TREES {
        let rounds = (0..ROUNDS).map(|round| measure(&format!("{name}{round}"), files, bytes));
        let rounds = rounds.collect::<Result<Vec<_>>>()?;
        let column = |index: usize| rounds.iter().map(move |it| it[index]);
        let first = format!("{files} files, {} MB: first pass", files * bytes / 1_000_000);
        let stop = Summary::from_results(column(4)).to_string();
        rows.extend([
            comparison(&first, [0, 1].map(column), Target::None),
            comparison("last pass", [2, 3].map(column), Target::None),
            vec!["the replica is stopped".to_owned(), stop, String::new(), String::new()],
        ]);
    }

    let peer = format!("rsync {}", program_version(Path::new("rsync"), "--version")?);
    table(&["Seconds", "smr", &peer, "Ratio"], &rows);
    Ok(())
}

/// Creates a key in `dir`, and returns an `ssh` command that starts its own server.
fn local_ssh_command(dir: &Path) -> Result<String> {
    run(Command::new("ssh-keygen")
        .args(["-q", "-t", "ed25519", "-N", "", "-f"])
        .arg(dir.join("key")))?;
    let key = dir.join("key").display().to_string();
    fs::create_dir_all("/run/sshd")?;

    let sshd = smr_testkit::server("sshd");
    let server = format!(
        "{sshd} -i -f /dev/null -h {key} -oAuthorizedKeysFile={key}.pub -oStrictModes=no -oUsePAM=no"
    );
    Ok(format!(
        "ssh -i {key} -oStrictHostKeyChecking=no -oUserKnownHostsFile=/dev/null -oLogLevel=error '-oProxyCommand={server}'"
    ))
}

/// Returns the number after `label` in the log of an operation.
fn logged_seconds(log: &str, label: &str) -> Result<f64> {
    let number = log.split(label).nth(1).and_then(|it| it.split(' ').next());
    Ok(number.with_context(|| log.to_owned())?.parse()?)
}

fn run(command: &mut Command) -> Result<()> {
    let output = command.output()?;
    ensure!(output.status.success(), "{command:?}: {output:?}");
    Ok(())
}

/// Gives every `step`th block new, random content.
fn write(dir: &Path, files: u64, bytes: u64, step: usize) -> Result<()> {
    let (blocks, mut random) = (bytes.div_ceil(BLOCK), File::open("/dev/urandom")?);
    let mut content = vec![0; bytes.min(BLOCK) as usize];
    for block in (0..files * blocks).step_by(step) {
        let folder = dir.join((block / blocks % 97).to_string());
        fs::create_dir_all(&folder)?;
        random.read_exact(&mut content)?;
        let file = File::options()
            .write(true)
            .create(true)
            .truncate(false)
            .open(folder.join((block / blocks).to_string()))?;
        file.write_all_at(&content, block % blocks * BLOCK)?;
    }
    Ok(())
}
