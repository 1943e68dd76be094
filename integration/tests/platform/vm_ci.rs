//! The cgroup step of CI, in a privileged container on a machine with only cgroup v2, as on a hosted runner.

use anyhow::Result;
use smr_integration::{
    Rig,
    vm::{Contents, Guest, Release, Shell as _},
};

use crate::platform::vm_support::LIMIT;

const IMAGE: &str = "smr-examples/busybox:1";

/// Starts the job's container from the machine's own programs.
const START_JOB: &str = "cd / && tar -c bin sbin lib lib64 | docker import - job && docker run -d --name job \
    --privileged --network none -v /usr:/usr:ro -v /etc:/etc -v /root:/root -v /var/lib/docker \
    --tmpfs /run --tmpfs /tmp job sleep 3600";

const START_ENGINE: &str = "docker exec -d job dockerd --bridge none --iptables=false";

#[test]
fn an_engine_in_the_job_container_gives_a_memory_limit() -> Result<()> {
    if !Guest::possible(Release::Bookworm) {
        return Ok(());
    }
    let Some(rig) = Rig::require(0) else { return Ok(()) };
    let step = ("../.ci/delegate-cgroups".into(), "root/delegate-cgroups".to_owned());
    let guest = Guest::new(&rig, 70, Release::Bookworm)?;
    let mut machine = guest.boot(&Contents { copies: vec![step], ..Contents::default() })?;
    assert_eq!(machine.sh("stat -fc %T /sys/fs/cgroup")?.trim(), "cgroup2fs");

    machine.sh(&format!("systemctl start docker && {START_JOB}"))?;
    let delegated = "docker exec job cat /sys/fs/cgroup/cgroup.subtree_control";
    assert_eq!(machine.sh(delegated)?.trim(), "");
    for _ in 0..2 {
        machine.sh("docker exec job sh /root/delegate-cgroups")?;
    }

    machine.sh(START_ENGINE)?;
    machine.until("docker exec job docker info", "Cgroup Version: 2", LIMIT)?;
    machine.sh(&format!("docker save {IMAGE} | docker exec -i job docker load"))?;
    let run =
        format!("docker run --network none --memory 64m {IMAGE} cat /sys/fs/cgroup/memory.max");
    assert_eq!(machine.sh(&format!("docker exec job {run}"))?.trim(), (64 << 20).to_string());
    Ok(())
}
