//! The containers of a node that are not the cluster's keep their ports, and never share data unnoticed.

use anyhow::Result;
use smr_integration::{Lab, Node};

use super::{Shell, WEB};

#[test]
fn a_neighbours_port_is_refused_to_a_service_and_to_the_first_route() -> Result<()> {
    let Some(lab) = Lab::require() else { return Ok(()) };
    let node = Node::start(&lab, "")?;
    let shell = Shell::new(&lab, &node)?;
    shell.run(
        ".",
        "docker run -d --name proxy -p 80:80 -p 8137:80 --stop-signal KILL busybox:latest httpd -f",
    )?;

    for field in ["ports: ['8137:80']", "x-routes: [shop.test]"] {
        shell.write("shop", &format!("services: {{web: {{{WEB}, {field}}}}}\n"))?;
        let printed = shell.refused("shop", "smrctl apply .")?;
        assert!(printed.contains("container `proxy`"), "{printed}");
    }
    assert_eq!(node.ok(&["ps", "-o", "name"])?.trim(), "");
    Ok(())
}

#[test]
fn an_anonymous_volume_is_found_by_its_id_and_a_second_writer_is_awaited_or_reported() -> Result<()>
{
    let Some(lab) = Lab::require() else { return Ok(()) };
    let node = Node::start(&lab, "")?;
    let shell = Shell::new(&lab, &node)?;

    let id = shell.run(".", "docker volume create")?;
    shell.run(".", &format!("docker run -d --name old -v {id}:/data --stop-signal KILL busybox:latest sh -c 'echo kept >/data/row; sleep 900'"))?;
    shell.write("shop", &format!("services: {{web: {{{WEB}, container_name: orders, volumes: ['old:/data']}}}}\nvolumes: {{old: {{external: true, name: '{id}'}}}}\n"))?;

    let printed = shell.run("shop", "smrctl apply .")?;
    assert!(printed.contains("Docker knows it as shop-web-1"), "{printed}");
    shell.until("smrctl inspect containers/shop/shop-web-1 | grep -qF 'is used by container `old`' && echo waits", "waits")?;

    shell.run(".", "docker stop old")?;
    shell.until("docker exec shop-web-1 cat /data/row", "kept")?;

    let problems = "smrctl status | grep -c 'container `old` writes to the data of'";
    shell.run(".", "docker start old")?;
    shell.until(problems, "1")?;
    shell.run(".", "docker stop old")?;
    shell.until(problems, "0")
}

#[test]
fn a_projects_own_name_wins_over_a_neighbours() -> Result<()> {
    let Some(lab) = Lab::require() else { return Ok(()) };
    let node = Node::start(&lab, "")?;
    let shell = Shell::new(&lab, &node)?;

    shell.run(".", "docker network create proxy")?;
    let web = format!("web: {{{WEB}, tmpfs: /data, networks: [default, proxy]}}");
    let apply = |services: &str| {
        let networks = "networks: {proxy: {external: true}}";
        shell.write("shop", &format!("services: {{{services}}}\n{networks}\n"))?;
        shell.run("shop", "smrctl apply . --wait")
    };
    apply(&web)?;
    let client = lab.container_pid("shop-web-1")?;

    let server = "sh -c 'mkdir /www; echo $0 >/www/index.html; exec httpd -f -h /www'";
    let options = "--name other --network proxy --network-alias db --stop-signal KILL";
    shell.run(".", &format!("docker run -d {options} busybox:latest {server} other"))?;
    let ask = |name| format!("docker exec shop-web-1 wget -qO- {name}");
    shell.until(&ask("db"), "other")?;

    let own = server.replace('$', "$$");
    apply(&format!("{web}, db: {{image: 'busybox:latest', init: true, command: \"{own} own\"}}"))?;
    shell.until(&ask("db"), "own")?;
    assert_eq!(shell.run(".", &ask("other"))?, "other");
    assert_eq!(lab.container_pid("shop-web-1")?, client);

    let problems = "smrctl status | grep -c 'the name `db` leads to container `other`'";
    shell.until(problems, "1")?;

    // With a final dot, the name is asked as nginx's `resolver` does.
    assert_eq!(shell.run(".", &ask("db."))?, "other");
    shell.run(".", "smrctl restart shop/web --wait")?;
    assert_eq!(shell.run(".", &ask("db."))?, "own");
    assert_eq!(shell.run(".", &ask("other."))?, "other");
    shell.until(problems, "0")
}
