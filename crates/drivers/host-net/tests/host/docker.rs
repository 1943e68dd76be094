//! Tests with a real Docker engine that is restarted, flushed, and has its network recreated.

#![expect(clippy::unused_self, reason = "they act on the namespace that the value stands for")]

use std::{sync::Arc, time::Duration};

use smr_host_net::{Bridge, HostNet, HostPlan, PortRules};
use smr_mesh::PortRouting;
use tokio::sync::watch;

use super::{
    eventually,
    lab::{self, Firewall, Lab, run},
    ports::cluster::{ask, forwarding, local, publish, serve},
};

/// A private Docker engine, with its files on a tmpfs that disappears with the namespace.
struct Docker;

impl Docker {
    fn start() -> Self {
        run("mkdir -p /run/d && echo '{}' > /run/d/daemon.json
             setsid dockerd --config-file /run/d/daemon.json -H unix:///run/docker.sock --data-root /run/d/data --exec-root /run/d/run \
               --storage-driver vfs --pidfile /run/d/pid > /run/d/log 2>&1 < /dev/null &
             for i in $(seq 200); do docker -H unix:///run/docker.sock version > /dev/null 2>&1 && exit; sleep 0.05; done; tail /run/d/log");
        Self
    }

    fn stop(self) {
        run(
            "p=$(cat /run/d/pid); kill $p; for i in $(seq 200); do [ -e /run/d/pid ] || exit; sleep 0.05; done",
        );
    }

    /// Creates the network and attaches the container's veth to its bridge.
    fn network(&self) {
        run(
            "docker -H unix:///run/docker.sock network create --subnet 10.10.3.0/24 -o com.docker.network.bridge.name=brd \
               -o com.docker.network.driver.mtu=1420 cluster; ip link set c0 master brd",
        );
    }

    fn rules() -> usize {
        run("iptables -S DOCKER-USER").matches("--comment \"smr: ").count()
    }
}

#[test]
fn a_real_docker_may_restart_and_lose_everything() {
    lab::isolated("docker::a_real_docker_may_restart_and_lose_everything", async || {
        if std::env::var_os("SMR_NO_ENGINE").is_some() {
            return smr_testkit::skip("needs a Docker engine");
        }
        if !smr_testkit::require_programs(&["dockerd", "docker"]) {
            return;
        }
        run("mount -t tmpfs tmpfs /run");
        let lab = Lab::build(Firewall::None);
        let docker = Docker::start();
        docker.network();
        run("iptables -P FORWARD DROP"); // as Docker does, if forwarding was off before
        lab.container.sh("ip addr flush dev eth0; ip addr add 10.10.3.2/24 dev eth0; ip route add default via 10.10.3.1");
        lab.far.sh("ip route add 10.10.3.0/24 via 10.10.3.0 dev eth0 onlink");
        let sorted = || {
            run("nft -s list ruleset; iptables-save | sed 's/ .[0-9]*:[0-9]*.$//' | grep -v '^#'; ip route | sed 's/ linkdown//'").lines().map(str::to_owned).collect::<std::collections::BTreeSet<_>>()
        };
        let before = sorted();

        let host = Arc::new(HostNet::new("smr").unwrap());
        let plan = HostPlan {
            device: "smr0".into(),
            addresses: vec!["10.10.3.0/32".parse().unwrap()],
            mtu: 1420,
            routes: vec!["10.10.0.0/16".parse().unwrap()],
            cidrs: vec!["10.10.0.0/16".parse().unwrap()],
            bridges: vec![Bridge {
                name: "brd".into(),
                subnets: vec!["10.10.3.0/24".parse().unwrap()],
                allowed_subnets: vec![],
                internal: false,
            }],
            device_only: true,
            ..HostPlan::default()
        };
        let (sender, plans) = watch::channel(Some(plan));
        let keeper = tokio::spawn({
            let host = host.clone();
            async move { host.maintain(plans, crate::lab::log_failure).await }
        });
        lab.far.count("ip saddr 10.10.3.2 icmp type echo-request");
        eventually("the first time", || lab.container.ping("10.10.2.2")).await;
        assert_eq!(lab.far.counted(), 1, "Docker does not masquerade it");
        eventually("from the other side", || lab.far.ping("10.10.3.2")).await;

        serve(&lab.container, "replica", 80);
        let routing = publish(&PortRouting::default(), &forwarding(&[local("10.10.3.2:80")]));
        let mut ports = PortRules::new("smr").unwrap();
        ports.ensure(&routing).await.unwrap();
        let ask_port = || lab.world.inside(|| ask("192.0.2.1:8080"));
        assert_eq!(ask_port(), "replica 192.0.2.2");

        docker.stop();
        let docker = Docker::start();
        assert_eq!(ask_port(), "replica 192.0.2.2", "after a restart");
        eventually("after a restart", || Docker::rules() == 3 && lab.container.ping("10.10.2.2"))
            .await;

        run("nft flush ruleset");
        docker.stop();
        let docker = Docker::start();
        run("iptables -P FORWARD DROP");
        let both = || lab.container.ping("10.10.2.2") && lab.far.ping("10.10.3.2");
        eventually("after everything was flushed", || Docker::rules() == 3 && both()).await;

        ports.wait_for_drift().await.unwrap();
        ports.ensure(&routing).await.unwrap();
        assert_eq!(ask_port(), "replica 192.0.2.2", "after everything was flushed");

        run("docker -H unix:///run/docker.sock network rm cluster");
        docker.network();
        lab.container.sh("ip neigh flush all");
        eventually("after the network was made anew", both).await;

        drop(sender);
        keeper.await.unwrap().unwrap();
        host.remove().await.unwrap();
        run("ip addr flush dev smr0");
        tokio::time::timeout(Duration::from_secs(5), async {
            while sorted() != before {
                tokio::task::yield_now().await;
            }
        })
        .await
        .unwrap_or_else(|_| {
            panic!("{:#?}", sorted().symmetric_difference(&before).collect::<Vec<_>>())
        });
        docker.stop();
    });
}
