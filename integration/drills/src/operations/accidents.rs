//! What happens to the files of a database on its host. The operator does what `smrctl ps` advises,
//! and the judge then expects every row.

use std::{fs, path::Path, time::Duration};

use anyhow::{Context as _, Result, ensure};
use smr_integration::{Lab, wait};

use super::{
    Action, Impact, Operation,
    data::{applies, discard_old_copies, name, update_standby},
};
use crate::drill::{Drill, Target};

pub(crate) const UNMOUNT: Operation = accident("unmount", unmount);
pub(crate) const PRUNE: Operation = accident("prune", prune);
pub(crate) const WIPE: Operation = accident("wipe", wipe);

const fn accident(name: &'static str, run: fn(&mut Drill, Target) -> Result<()>) -> Operation {
    Operation {
        name,
        action: Action::OnService { applies, run },
        impact: Impact::Interrupts,
        may_overlap: false,
    }
}

/// The volume's directory is away for a while.
fn unmount(drill: &mut Drill, target: Target) -> Result<()> {
    let away = |files: &Path| files.with_extension("away");
    let damage = |_: &Lab, _: &str, files: &Path| Ok(fs::rename(files, away(files))?);
    survive(drill, target, damage, |drill, files| {
        drill.operator.by_hand("Mount the disk again");
        Ok(fs::rename(away(files), files)?)
    })
}

fn prune(drill: &mut Drill, target: Target) -> Result<()> {
    let damage = |host: &Lab, volume: &str, _: &Path| {
        // The node may still be removing the helper that updated the standby.
        let remove = || {
            for id in docker(host, &["ps", "-aq", "--filter", &format!("volume={volume}")])?.lines()
            {
                docker(host, &["rm", id])?;
            }
            docker(host, &["volume", "rm", volume]).map(drop)
        };
        wait("the volume's removal", Duration::from_mins(1), || {
            remove().map_err(|it| it.to_string())
        })
    };
    survive(drill, target, damage, |drill, _| fail_over(drill, target))
}

fn wipe(drill: &mut Drill, target: Target) -> Result<()> {
    let damage = |_: &Lab, _: &str, files: &Path| {
        Ok(fs::remove_dir_all(files).and_then(|()| fs::create_dir(files))?)
    };
    survive(drill, target, damage, |drill, _| fail_over(drill, target))
}

fn fail_over(drill: &Drill, target: Target) -> Result<()> {
    let name = name(drill, target);
    drill.must(&format!("! smrctl job run {name}/volume.standby --wait && smrctl volume failover {name} --yes --wait"))?;
    // A copy that has lost its files is never set aside. With two nodes, it leaves no place for a new standby.
    discard_old_copies(drill.operator)
}

/// Damages the volume of a stopped database, starts it, and recovers once smr has noticed.
fn survive(
    drill: &mut Drill,
    target: Target,
    damage: impl Fn(&Lab, &str, &Path) -> Result<()>,
    recover: impl Fn(&Drill, &Path) -> Result<()>,
) -> Result<()> {
    let key = drill.key(target);
    let name = name(drill, target);
    let replica = format!("{}-1", name.replace('/', "-"));
    let container = drill
        .judge
        .containers()
        .into_iter()
        .find(|it| it.service == key)
        .context("its container")?;
    let rig = drill.operator.rig;
    let host = &rig[container.host];
    let format = "{{range .Mounts}}{{if and .Name .RW}}{{.Name}} {{.Source}}{{end}}{{end}}";
    let mount = docker(host, &["inspect", "-f", format, &container.id])?;
    let (volume, files) = mount.trim().split_once(' ').context("its volume")?;
    let rows = drill.judge.knowledge().rows.remove(&key);
    discard_old_copies(drill.operator)?;
    drill.must(&format!("smrctl stop containers/{name} && until smrctl ps | grep '{replica} .*stopped'; do sleep 1; done"))?;
    update_standby(drill.operator, &name)?;
    drill.operator.by_hand(&format!("Take the files of `{volume}` away on n{}", container.host));
    damage(host, volume, Path::new(files))?;
    drill.must(&format!("smrctl start containers/{name} && until smrctl ps 2>&1 | grep 'volume failover .*/{replica}'; do sleep 1; done"))?;
    recover(drill, Path::new(files))?;
    drill.must(&format!("until smrctl ps | grep '{replica} .*running'; do sleep 1; done"))?;
    drill.judge.knowledge().rows.extend(rows.map(|it| (key, it)));
    Ok(())
}

fn docker(host: &Lab, arguments: &[&str]) -> Result<String> {
    let output = host.docker_cli().args(arguments).output()?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}
