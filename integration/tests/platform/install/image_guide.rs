//! Runs `docs/image.md` on three machines. The first line of each block says where.

use std::time::Duration;

use smr_integration::wait;

use super::Machine;

const GUIDE: &str = include_str!("../../../../docs/image.md");

fn wait_for_site(machine: &Machine) {
    wait("the site", Duration::from_mins(2), || {
        let page = machine.run("curl -skm 5 --resolve shop.test:443:127.0.0.1 https://shop.test");
        if page.stdout == "hello\n" {
            Ok(())
        } else {
            Err(machine.ok("docker logs --tail 20 smr 2>&1"))
        }
    })
    .unwrap();
}

#[test]
fn the_guide_leads_from_three_files_to_an_upgrade_and_a_restore() {
    let [Some(one), Some(two), Some(three)] = [(); 3].map(|()| Machine::require()) else { return };
    let machines = [&one, &two, &three];
    Machine::connect(machines, "");
    machines.into_iter().for_each(Machine::release);
    let replica = "docker inspect --format '{{.State.StartedAt}}' shop-web-1";
    let (mut token, mut started) = (String::new(), String::new());
    for block in GUIDE.split("```sh\n").skip(1).filter_map(|it| it.split("```").next()) {
        let places = block.lines().next().unwrap();
        for (machine, number) in machines.into_iter().zip(1..) {
            if !places.contains("each") && !places.contains(&format!("node-{number}")) {
                continue;
            }
            let output = machine
                .ok(&format!("NAME=node-{number} ADDRESS=10.77.9.{number} TOKEN={token}\n{block}"));
            if block.contains("sh /etc/smr/run") {
                wait_for_site(machine);
            }
            if block.contains("token create") {
                (token, started) = (output.lines().last().unwrap().to_owned(), one.ok(replica));
            }
        }
    }
    assert!(one.run("docker exec smr /smr agent restart").stderr.contains("docker restart"));
    wait_for_site(&one);
    assert_eq!(one.ok(replica), started);
    assert_eq!(three.ok("docker ps --all --quiet"), "");

    one.lab.kill_dockerd().unwrap();
    one.lab.start_dockerd().unwrap();
    wait_for_site(&one);
}
