//! Benchmarks backups, compared with plain restic, and what idle schedules cost the leader.

use std::{
    fs,
    io::Read as _,
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use smr_integration::{BackupServer, Lab, Node, cpu::process_cpu_time, pace};

use super::{
    node,
    stats::{ratio, results, s, table, verdict},
};

const FILES: usize = 10_000;
const FILE_BYTES: u64 = 100_000;
const SCHEDULES: usize = 1000;
const IDLE_TIME: Duration = Duration::from_secs(30);

pub(super) fn backup(lab: &Lab) -> Result<()> {
    BackupServer::install_restic(lab)?;
    let (node, data, target) = (node(lab, "")?, lab.dir().join("files"), lab.dir().join("target"));
    fs::create_dir_all(&target)?;
    fs::create_dir_all(&data)?;
    write_files(&data, 1)?;
    let definition = |mode: &str| {
        format!(
            "kind: backuptarget\nmeta: {{group: bench, name: disk}}\nspec: {{url: {}, password: bench}}\n---\n\
            kind: containers\nmeta: {{group: bench, name: data}}\nspec:\n  image: busybox\n  tag: latest\n  \
            args: [sleep, '3600']\n  volumes: [{{type: bind, hostPath: {}, mountPoint: /data}}]\n  \
            backup: {{to: bench/disk, mode: {mode}, maxPause: 5m}}\n",
            target.display(),
            data.display()
        )
    };
    node.apply(&definition("live"))?;
    let restic = |command: &str| {
        let mounts = format!("-v {}:/data:ro -v {}:/target", data.display(), target.display());
        let line = format!(
            "run --rm {mounts} -e RESTIC_PASSWORD=bench restic/restic:0.18.0 -r /target/plain {command}"
        );
        let (start, output) = (Instant::now(), lab.docker_cli().args(line.split(' ')).output()?);
        ensure!(output.status.success(), "{output:?}");
        Ok(start.elapsed())
    };
    restic("init")?;
    smr_integration::wait("the repository", Duration::from_mins(1), || {
        let list = node.ok(&["operation", "ls"]).map_err(|it| it.to_string())?;
        if list.contains("completed") { Ok(()) } else { Err(list) }
    })?;
    let ours = || {
        let (start, output) =
            (Instant::now(), node.ok(&["volume", "backup", "bench/data", "--wait"])?);
        anyhow::Ok((start.elapsed(), output))
    };
    let (plain, (first, _)) = (restic("backup /data")?, ours()?);
    node.apply(&definition("pause"))?;
    ours()?;
    write_files(&data, 100)?;
    let (second, output) = ours()?;
    let pause = output.trim().strip_suffix(" s").and_then(|it| it.rsplit(' ').next());
    let pause: f64 = pause.context("the length of the pause")?.parse()?;
    println!("\n1 GB in {FILES} files, to a directory\n");
    let rows = [
        ("restic, first backup", plain),
        ("smr, first backup, `live`", first),
        ("smr, 1 % changed, `pause`", second),
    ];
    table(&["", "time"], &rows.map(|(name, time)| vec![name.to_owned(), s(time)]));
    results([
        ("first backup, relative to restic", verdict(ratio(first, plain), 1.15)),
        ("seconds of pause", verdict(pause, 3.0)),
    ]);
    idle_schedules(&node)
}

/// Gives every `step`th file new, random content.
fn write_files(dir: &Path, step: usize) -> Result<()> {
    for number in (0..FILES).step_by(step) {
        let folder = dir.join((number % 97).to_string());
        fs::create_dir_all(&folder)?;
        let mut random = fs::File::open("/dev/urandom")?.take(FILE_BYTES);
        std::io::copy(&mut random, &mut fs::File::create(folder.join(number.to_string()))?)?;
    }
    Ok(())
}

fn idle_schedules(node: &Node<'_>) -> Result<()> {
    let percent = || {
        pace(Duration::from_secs(10));
        let before = process_cpu_time(node.pid())?;
        pace(IDLE_TIME);
        anyhow::Ok(100.0 * ratio(process_cpu_time(node.pid())?.saturating_sub(before), IDLE_TIME))
    };
    let without = percent()?;
    let job = |number| {
        format!(
            "kind: containers\nmeta: {{group: idle, name: job-{number}}}\nspec: {{image: busybox, tag: latest, schedule: '@yearly'}}\n---\n"
        )
    };
    for start in (0..SCHEDULES).step_by(100) {
        node.apply(&(start..start + 100).map(job).collect::<String>())?;
    }
    let with = percent()?;
    results([
        ("at rest, % of a core", format!("{without:.2}")),
        (&format!("added by {SCHEDULES} scheduled objects"), verdict(with - without, 0.2)),
    ]);
    Ok(())
}
