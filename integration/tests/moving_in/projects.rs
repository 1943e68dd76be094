//! The guide's commands, on a server with several projects and from a laptop.

use std::{
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    thread,
    time::Duration,
};

use anyhow::Result;
use smr_integration::{Cluster, CondaPackage, Lab, Node, Rig, pace};

use super::{Shell, WEB, containers, guide};

/// Each project with the mount of its database.
const PROJECTS: [(&str, &str); 3] = [
    ("shop", "/var/lib/postgresql/data"),
    ("blog", "./data:/var/lib/postgresql/data"),
    ("wiki", "data:/var/lib/postgresql/data"),
];

const PROXY: &str = r"services:
  proxy:
    image: smr-examples/nginx:1
    ports: ['8080:80']
    networks: [edge]
    entrypoint: [nginx, -c, /proxy.conf, -g, 'daemon off;']
    configs: [{source: proxy, target: /proxy.conf}]
  traefik:
    image: busybox:latest
    ports: ['8081:80']
    networks: [edge]
    volumes: ['TRAEFIK:/traefik:ro', 'SOCKET:/var/run/docker.sock']
    command: /traefik --providers.docker.network=edge --providers.docker.exposedbydefault=false
networks: {edge: {external: true}}
configs:
  proxy:
    content: 'user root; events {} http { access_log off; resolver 127.0.0.11 valid=1s ipv6=off; server { location ~ ^/(\w+) { proxy_pass http://$$1-web/page; } } }'
";

fn project(name: &str, mount: &str) -> String {
    format!(
        "services:\n  db: {{image: 'smr-examples/postgres:1', container_name: {name}-orders, volumes: ['{mount}'], restart: always,\n    \
         environment: {{POSTGRES_PASSWORD: secret}}, stop_signal: SIGINT,\n    healthcheck: {{test: 'pg_isready -h 127.0.0.1', interval: 2s, start_period: 3m}}}}\n  \
         web: {{{WEB}, container_name: {name}-web, volumes: ['./pages:/data'], depends_on: [db], networks: [default, edge],\n    \
         labels: [traefik.enable=true, 'traefik.http.routers.{name}.rule=Host(`{name}`)', traefik.http.services.{name}.loadbalancer.server.port=80]}}\n\
         volumes: {{data: {{}}}}\nnetworks: {{edge: {{external: true}}}}\n"
    )
}

fn sql(name: &str, statement: &str) -> String {
    format!("docker exec {name}-orders psql -U postgres -qtAc '{statement}'")
}

/// Runs a script in a project while its database is written to and the other projects are visited.
/// Returns the rows that were acknowledged.
fn under_load(
    lab: &Lab,
    shell: &Shell,
    name: &str,
    script: &str,
    first_row: u32,
) -> Result<Vec<u32>> {
    let is_done = AtomicBool::new(false);
    let insert = |row| {
        shell
            .attempt(".", &sql(name, &format!("insert into orders values ({row})")))
            .is_ok_and(|it| it.0)
    };

    thread::scope(|scope| {
        let writer = scope.spawn(|| {
            let rows = (first_row..).take_while(|_| !is_done.load(Relaxed));
            rows.inspect(|_| pace(Duration::from_millis(100))).filter(|row| insert(*row)).collect()
        });
        let visitor = scope.spawn(|| {
            while !is_done.load(Relaxed) {
                for (other, _) in PROJECTS.iter().filter(|(other, _)| *other != name) {
                    let through_nginx = lab.curl(&[&format!("http://127.0.0.1:8080/{other}")]);
                    let through_traefik =
                        lab.curl(&["-H", &format!("Host: {other}"), "http://127.0.0.1:8081/page"]);
                    for page in [through_nginx, through_traefik] {
                        assert_eq!(page.unwrap().trim(), *other, "during `{script}` of {name}");
                    }
                }
                pace(Duration::from_millis(100));
            }
        });

        let outcome = shell.run(name, script);
        is_done.store(true, Relaxed);
        visitor.join().unwrap();
        outcome.map(|_| writer.join().unwrap())
    })
}

#[test]
fn three_projects_move_in_and_back_with_every_row_while_the_others_serve() -> Result<()> {
    let Some(lab) = Lab::require() else { return Ok(()) };
    lab.image("postgres")?;
    lab.image("nginx")?;
    let node = Node::start(&lab, "")?;
    let shell = Shell::new(&lab, &node)?;
    let [plan, take_over, hand_back, ..] = guide();

    let proxy = PROXY
        .replace("TRAEFIK", &CondaPackage::TRAEFIK.program()?.to_string_lossy())
        .replace("SOCKET", &lab.docker().socket().to_string_lossy());
    let through_traefik = |name: &str| format!("curl -s -H 'Host: {name}' 127.0.0.1:8081/page");
    shell.write("proxy", &proxy)?;
    shell.run("proxy", "docker network create edge; docker compose up -d")?;
    for (name, mount) in PROJECTS {
        shell.write(name, &project(name, mount))?;
        shell.run(
            name,
            &format!("mkdir pages; echo {name} >pages/page; docker compose up -d --wait"),
        )?;
        shell.run(name, &sql(name, "create table orders (n int)"))?;
        shell.until(&through_traefik(name), name)?;
    }

    let refusal = shell.refused("shop", "smrctl apply . --dry-run")?;
    assert!(
        refusal.contains("--take-over")
            && refusal.contains(&*node.dir().join("shop").to_string_lossy()),
        "{refusal}"
    );
    assert!(
        shell
            .run("shop", plan)?
            .contains("db: /var/lib/postgresql/data keeps the anonymous volume")
    );

    let mut acknowledged = [const { Vec::new() }; 3];
    for (first_row, script, owner) in [(0, take_over, " smr"), (100_000, hand_back, "")] {
        for ((name, _), rows) in PROJECTS.into_iter().zip(&mut acknowledged) {
            rows.extend(under_load(&lab, &shell, name, script, first_row)?);
            assert_eq!(
                shell.run(".", &containers(name))?,
                format!("{name}-orders running{owner} {name}-web running{owner}")
            );

            shell.until(&format!("curl -s 127.0.0.1:8080/{name}"), name)?;
            shell.until(&through_traefik(name), name)?;
            shell.until(&sql(name, "select 1"), "1")?;
            let stored = shell.run(".", &sql(name, "select n from orders"))?;
            assert!(
                !rows.is_empty()
                    && rows.iter().all(|row| stored.lines().any(|it| it == row.to_string())),
                "{rows:?}\n{stored}"
            );
        }
    }
    Ok(())
}

#[test]
fn a_laptop_takes_over_through_another_node_and_later_applies_keep_data_and_image() -> Result<()> {
    let Some(rig) = Rig::require(2) else { return Ok(()) };
    let cluster = Cluster::form(&rig, "")?;
    let (laptop, server) = (Shell::new(&rig[1], &cluster[1])?, Shell::new(&rig[2], &cluster[2])?);

    let build = |version| {
        format!(
            "docker create --name base busybox:latest; docker commit -c 'VOLUME /own' -c 'ENV V={version}' base app:1; docker rm base"
        )
    };
    let web = WEB.replace("busybox:latest", "app:1");
    let file = format!(
        "services:\n  web: {{{web}, ports: ['8080:80'], volumes: ['./data:/data', 'named:/named'], secrets: [key]}}\n\
         volumes: {{named: {{}}}}\nsecrets: {{key: {{file: key}}}}\n"
    );
    let (fill, read) = (
        "for it in data own named; do echo $it >/$it/row; done",
        "docker exec shop-web-1 sh -c 'cat /*/row; echo $V' | xargs",
    );

    server.write("shop", &file)?;
    server.run("shop", "echo secret >key; chown 7 key; chmod 600 key")?;
    server.run(
        "shop",
        &format!(
            "{}; docker compose up -d; docker exec shop-web-1 sh -c '{fill}'; {}",
            build("old"),
            build("new")
        ),
    )?;

    // The laptop's node has an outdated volume of the same name.
    laptop.write("shop", &file)?;
    laptop.run("shop", "echo secret >key")?;
    laptop.run(
        ".",
        "docker run --rm -v shop_named:/named busybox:latest sh -c 'echo outdated >/named/row'",
    )?;
    laptop.run(
        ".",
        &format!(
            "smrctl context export --api {}:1443 | smrctl --home laptop context import -y",
            rig[1].address()
        ),
    )?;

    laptop.run("shop", "smrctl --home ../laptop apply . --take-over --timeout 2m")?;
    assert_eq!(server.run(".", read)?, "data named own old");
    server.until("curl -s 127.0.0.1:8080/row", "data")?;
    assert_eq!(laptop.run(".", "curl -s -m 2 127.0.0.1:8080/row || echo closed")?, "closed");
    assert_eq!(
        server.run(".", "docker exec shop-web-1 stat -Lc '%a %u' /run/secrets/key")?,
        "600 7"
    );

    let again = laptop.run("shop", "smrctl --home ../laptop apply . --wait")?;
    assert!(again.contains(": no changes"), "{again}");
    laptop.write("shop", &file.replace("init: true", "init: true, environment: {NEW: '1'}"))?;
    laptop.run("shop", "smrctl --home ../laptop apply . --wait")?;
    assert_eq!(server.run(".", read)?, "data named own old");
    assert!(laptop.refused(".", "smrctl scale shop/web 2")?.contains("only one replica may use"));

    assert!(laptop.refused("shop", "smrctl remove . --hand-back")?.contains("smrctl volume move"));
    server.run("shop", "smrctl remove . --hand-back")?;
    assert_eq!(
        server.run(".", &format!("{}; {read}", containers("shop")))?,
        "shop-web-1 running\ndata named own old"
    );
    Ok(())
}

#[test]
fn a_file_that_the_service_writes_stays_the_servers_and_a_moved_directory_is_refused() -> Result<()>
{
    let Some(lab) = Lab::require() else { return Ok(()) };
    let node = Node::start(&lab, "")?;
    let shell = Shell::new(&lab, &node)?;
    let file = format!(
        "name: shop\nservices:\n  web: {{{WEB}, volumes: ['./acme.json:/data/acme.json']}}\n"
    );

    shell.write("old", &file)?;
    shell.run("old", "echo live >acme.json; docker compose up -d; mv ../old ../server")?;
    let printed = shell.refused("server", "smrctl apply . --take-over")?;
    assert!(printed.contains("may have been moved"), "{printed}");
    shell.run("server", "docker compose up -d --force-recreate; smrctl apply . --take-over")?;

    shell.write("checkout", &file.replace("init: true", "init: true, environment: {NEW: '1'}"))?;
    shell.run("checkout", "echo stale >acme.json; smrctl apply . --wait")?;
    shell.run(".", "docker exec shop-web-1 sh -c 'echo renewed >>/data/acme.json'")?;
    assert_eq!(shell.run("server", "xargs <acme.json")?, "live renewed");
    Ok(())
}

#[test]
fn a_project_that_began_on_smr_is_handed_to_compose_or_stays() -> Result<()> {
    let Some(lab) = Lab::require() else { return Ok(()) };
    let node = Node::start(&lab, "")?;
    let shell = Shell::new(&lab, &node)?;
    let file = format!("services:\n  web: {{{WEB}, volumes: [/data, /empty]}}\n");

    shell.write("notes", &file)?;
    shell.run(
        "notes",
        "smrctl apply . --wait; docker exec notes-web-1 sh -c 'echo kept >/data/row'",
    )?;

    // Compose cannot have the name of its container.
    shell.write("notes", &file.replace("init: true", "init: true, container_name: taken"))?;
    let printed = shell.refused(
        "notes",
        "docker create --name taken busybox:latest; smrctl remove . --hand-back",
    )?;
    assert!(printed.contains("returns to the cluster"), "{printed}");
    assert_eq!(
        shell.run("notes", "ls; docker exec notes-web-1 cat /data/row")?,
        "compose.yaml\nkept"
    );

    shell.run("notes", "docker rm taken; smrctl remove . --hand-back")?;
    assert_eq!(shell.run("notes", "docker compose exec -T web cat /data/row")?, "kept");
    Ok(())
}

#[test]
fn a_shared_network_stack_moves_in_and_what_would_be_lost_is_refused() -> Result<()> {
    let Some(lab) = Lab::require() else { return Ok(()) };
    let node = Node::start(&lab, "")?;
    let shell = Shell::new(&lab, &node)?;

    let idle = "image: 'busybox:latest', init: true, command: sleep 900";
    let file = format!(
        "services:\n  vpn: {{{idle}, container_name: tunnel, ports: ['8080:80'], networks: [front, lan]}}\n  \
         web: {{{WEB}, network_mode: 'service:vpn', volumes: ['./pages:/data']}}\n\
         networks: {{front: {{name: front}}, lan: {{external: true}}}}\n"
    );
    let more = "services: {vpn: {user: '7', read_only: true, ports: ['127.0.0.1:8081:81'], \
                networks: {lan: {ipv4_address: 192.168.77.53}}}}";
    shell.write("shop", &file)?;
    shell.write("blog", &format!("services: {{web: {{{idle}, networks: [front]}}}}\nnetworks: {{front: {{external: true}}}}\n"))?;
    shell.run(
        "shop",
        &format!(
            "mkdir pages; echo kept >pages/row; echo \"{more}\" >more.yaml; docker network create --subnet 192.168.77.0/24 lan; \
             docker compose -f compose.yaml -f more.yaml up -d; smrctl apply ../blog --wait; \
             docker run -d --name guest --init --network container:tunnel busybox:latest sleep 900"
        ),
    )?;

    let printed = shell.refused("shop", "smrctl apply . --take-over")?;
    for expected in [
        "has the port 8081 on 127.0.0.1 only and the user `7` and `read_only`",
        "more.yaml",
        "would lose its address 192.168.77.53",
        "which container `blog-web-1` uses too",
        "`guest` shares a namespace with `tunnel`",
    ] {
        assert!(printed.contains(expected), "{expected}: {printed}");
    }

    shell.run(
        "shop",
        "docker rm -f guest; smrctl remove ../blog --wait; docker compose up -d --force-recreate",
    )?;
    let printed = shell.run("shop", "smrctl apply . --take-over")?;
    assert!(!printed.contains("differs") && !printed.contains("not in the file"), "{printed}");
    shell.until("curl -s 127.0.0.1:8080/row", "kept")?;

    // A container outside the cluster asks only the engine for the service's name.
    assert_eq!(
        shell.run(".", "docker run --rm --network lan busybox:latest wget -qO- vpn/row")?,
        "kept"
    );
    Ok(())
}

#[test]
fn a_project_keeps_its_own_database_beside_one_of_the_same_name_on_a_shared_network() -> Result<()>
{
    let Some(lab) = Lab::require() else { return Ok(()) };
    let node = Node::start(&lab, "")?;
    let shell = Shell::new(&lab, &node)?;

    let (db, proxy) =
        (format!("{WEB}, volumes: ['./pages:/data']"), "networks: {proxy: {external: true}}");
    shell.write(
        "blog",
        &format!(
            "services: {{db: {{{db}}}, web: {{{db}, networks: [default, proxy]}}}}\n{proxy}\n"
        ),
    )?;
    shell.write("shop", &format!("services: {{db: {{{db}, networks: [proxy]}}}}\n{proxy}\n"))?;

    shell.run(".", "docker network create proxy")?;
    for project in ["shop", "blog"] {
        shell.run(
            project,
            &format!("mkdir pages; echo {project} >pages/row; docker compose up -d"),
        )?;
    }

    for project in ["shop", "blog"] {
        shell.run(project, "smrctl apply . --take-over")?;
        assert_eq!(shell.run(".", "docker exec blog-web-1 wget -qO- db/row")?, "blog");
    }

    let printed = shell.run(".", "mkdir -p news/pages; cd news; cp ../blog/compose.yaml .; echo news >pages/row; smrctl apply . --wait")?;
    assert!(printed.contains("`db` is also the name of `containers/shop/db`"), "{printed}");
    assert_eq!(shell.run(".", "docker exec news-web-1 wget -qO- db/row")?, "news");
    Ok(())
}
