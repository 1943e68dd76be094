//! A cluster of three kinds of machines: two with systemd and their own kernel, and a network
//! namespace.

use std::{collections::BTreeSet, time::Instant};

use smr_integration::{
    Cluster, Rig,
    vm::{Guest, Release, Shell as _, Vm},
    wait,
};

use crate::platform::vm_support::{LIMIT, enabled};

const GUESTS: [u32; 2] = [61, 62];

/// Returns a web server for this node that serves its container's name.
fn web(node: u32) -> String {
    format!(
        "prefix: simplecontainer.io/v1\nkind: containers\nmeta: {{group: shop, name: web{node}}}\nspec:\n  \
         image: smr-examples/busybox\n  tag: \"1\"\n  replicas: 1\n  \
         spread: {{spread: specific, agents: [{node}]}}\n  \
         networks: [{{group: internal, name: cluster}}]\n  entrypoint: [sh, -c]\n  \
         args: ['mkdir -p /www && hostname >/www/index.html && exec httpd -f -p 80 -h /www']\n  \
         stopSignal: SIGKILL\n"
    )
}

#[test]
fn containers_on_two_guests_and_a_namespace_reach_each_other_by_name() {
    if !Guest::possible(Release::Bookworm) {
        return;
    }
    let Some(rig) = Rig::require(1) else { return };
    let begun = Instant::now();
    let tell = |what: &str| eprintln!("{:5.1} s: {what}", begun.elapsed().as_secs_f64());
    let cluster = Cluster::form(&rig, "").unwrap();
    // An emulated voter can be too slow for the others.
    let create = ["token", "create", "--role", "worker", "--uses", "2", "--quiet"];
    let token = cluster[1].ok(&create).unwrap();
    let guests = GUESTS.map(|number| Guest::new(&rig, number, Release::Bookworm).unwrap());
    let mut machines: Vec<Vm> = guests
        .iter()
        .zip(GUESTS)
        .map(|(guest, number)| {
            let settings = format!(
                "[node]\nips = [\"{}\"]\n[api]\nlisten = [\"0.0.0.0:1443\"]\n[cluster]\n\
                 listen = [\"0.0.0.0:9212\"]\njoin = [\"https://{}:1443\"]\ntoken_file = \"/etc/smr/token\"\n",
                rig.address_of(number),
                rig[1].address()
            );
            let mut contents = enabled(rig.dir(), &settings);
            contents.files.push(("etc/smr/token".to_owned(), token.clone()));
            guest.boot(&contents).unwrap()
        })
.collect();
    tell("both guests have a shell");
    for machine in &mut machines {
        machine.sh("systemctl start smr").unwrap();
    }
    tell("their nodes are ready");

    let path = cluster[1].file("web.yaml", &[1, 2, 3].map(web).join("---\n")).unwrap();
    cluster[1].ok(&["apply", &path, "--wait", "--timeout", "5m"]).unwrap();
    tell("a container runs on each");

    // Each container fetches every container's page by name.
    let all = "for number in 1 2 3; do \
       wget -q -O - http://cluster.shop-web$number-1.private || exit 1; done; echo all";
    let line = format!("docker exec $(docker ps -q -f name=shop-web) sh -c '{all}'");
    let pages = |text: &str| text.lines().map(str::to_owned).collect::<BTreeSet<_>>();
    let container = &cluster[1].containers("shop-web").unwrap()[0];
    let here = wait("the container in the namespace to reach all", LIMIT, || {
        let done = rig[1].docker().exec(&container.name, &["sh", "-c", all]);
        let done = done.map_err(|error| format!("{error:#}"))?;
        if done.output.ends_with("all\n") { Ok(done.output) } else { Err(done.output) }
    })
    .unwrap();
    assert_eq!(pages(&here).len(), 4, "{here}");
    for machine in &mut machines {
        let there = machine.until(&line, "all\n", LIMIT).unwrap();
        assert_eq!(pages(&there), pages(&here));
    }
    tell("each reaches all by name");
}
