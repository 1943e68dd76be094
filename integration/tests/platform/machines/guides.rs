//! Runs the commands of the README and of the guides to a first application and to pipelines, as written.

use std::{
    fs, io,
    net::{Ipv4Addr, Shutdown},
    os::unix::{
        fs::PermissionsExt as _,
        net::{UnixListener, UnixStream},
    },
    process::Command,
    thread,
};

use smr_integration::{
    Lab, Pebble, PebbleOptions, compose, images,
    vm::{Shell as _, SystemContainer},
};

use super::laptop::{self, Laptop};

/// The images that the pages name, each with the recipe that stands in for it.
const IMAGES: [(&str, &str); 2] = [("nginx", "nginx:alpine"), ("redis", "redis:alpine")];

/// The commands of a page, apart from those that create the cluster.
struct Page {
    /// The `machine add` lines.
    machines: String,
    blocks: Vec<Block>,
}

struct Block {
    commands: String,
    /// What the page shows in a `text` block after the commands.
    output: String,
}

impl Page {
    fn read(path: &str) -> Self {
        let text = fs::read_to_string(path).unwrap().replace("192.0.2.", "10.77.0.");
        let mut page = Self { machines: String::new(), blocks: Vec::new() };
        for block in text.split("```sh\n").skip(1) {
            let (machines, others): (Vec<_>, Vec<_>) = block
                .split_inclusive('\n')
                .take_while(|line| !line.starts_with("```"))
                .partition(|line| line.starts_with("smrctl machine add"));
            page.machines.push_str(&machines.concat());
            // `cargo xtask test` is what runs this test, and `up` would change the host.
            if !others.iter().all(|line| line.starts_with("cargo xtask ")) {
                let after = block.split_once("```\n").map_or("", |(_, after)| after.trim_start());
                let shown = after.strip_prefix("```text\n").and_then(|it| it.split("```").next());
                let output = shown.unwrap_or_default().to_owned();
                page.blocks.push(Block { commands: others.concat(), output });
            }
        }
        page
    }
}

/// Runs a block, which must print what the page shows. If its last line has a comment `# prints: TEXT`, the
/// output must end with that text. Returns whether it has one.
fn run(laptop: &Laptop, Block { commands, output }: &Block) -> bool {
    let printed = laptop.ok(commands);

    crate::guides::check_output(output, &printed).unwrap();

    let Some((_, expected)) = commands.split_once("# prints: ") else { return false };
    assert_eq!(printed.lines().last(), Some(expected.trim_end()), "{commands}{printed}");
    true
}

/// Starts Pebble, which stands in for Let's Encrypt and for DNS.
fn start_pebble<'l>(
    laptop: &Laptop,
    launch: &'l (dyn Fn(&str) -> Command + 'l),
    hosts: &mut [SystemContainer],
) -> Option<Pebble<'l>> {
    let listen = laptop.rig.address_of(laptop::NUMBER).parse().unwrap();
    let options = PebbleOptions { listen, dns_port: Some(53), ..PebbleOptions::loopback(80, 443) };
    let pebble = Pebble::require(laptop.rig.dir(), launch, &options)?;
    pebble.set_default_address(Ipv4Addr::new(10, 77, 0, 2)).unwrap();
    for host in hosts {
        host.sh(&format!("echo nameserver {listen} >/etc/resolv.conf")).unwrap();
    }
    laptop.write("acme.pem", &fs::read_to_string(pebble.ca_file()).unwrap());
    laptop.write("root.pem", &pebble.root().unwrap());
    laptop.write(".curlrc", "silent\nshow-error\nfail\ncacert root.pem\nresolve *:443:10.77.0.2");
    Some(pebble)
}

/// Gives the laptop buildx, and a socket that leads to the engine of `lab`.
fn lend_engine(laptop: &Laptop, lab: &Lab) -> anyhow::Result<()> {
    images::install_as(lab.docker(), IMAGES[0].0, IMAGES[0].1, &|_| {})?;
    let root = format!("/proc/{}/root", laptop.system.namespace());
    laptop.ok("mkdir -p .docker/cli-plugins");
    fs::copy(
        compose::Version::Older.buildx()?,
        format!("{root}/home/plain/.docker/cli-plugins/docker-buildx"),
    )?;
    let (socket, engine) = (format!("{root}/run/docker.sock"), lab.docker().socket().to_owned());
    let listener = UnixListener::bind(&socket)?;
    fs::set_permissions(socket, fs::Permissions::from_mode(0o666))?;
    thread::spawn(move || -> io::Result<()> {
        loop {
            let (near, far) = (listener.accept()?.0, UnixStream::connect(&engine)?);
            for (mut from, mut to) in [(near.try_clone()?, far.try_clone()?), (far, near)] {
                thread::spawn(move || {
                    io::copy(&mut from, &mut to).and(to.shutdown(Shutdown::Write))
                });
            }
        }
    });
    Ok(())
}

/// Checks that every host runs a replica of `shop/web`.
fn assert_spread(hosts: &mut [SystemContainer]) {
    for host in hosts {
        let replicas = host.sh("docker -H unix:///var/run/docker.sock ps -q -f name=shop-web-");
        assert_ne!(replicas.unwrap(), "");
    }
}

#[test]
fn two_servers_serve_https_as_the_manual_says() {
    let Some(laptop) = Laptop::require_from_release() else { return };
    let (readme, guide) = (Page::read("../README.md"), Page::read("../docs/first-application.md"));
    let mut hosts = [1, 2].map(|number| laptop.rent(number));
    let launch = |program: &str| {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net=/proc/{}/ns/net", laptop.system.namespace()));
        command.args(["setpriv", "--pdeathsig", "KILL", program]);
        command
    };
    let Some(pebble) = start_pebble(&laptop, &launch, &mut hosts) else { return };

    assert_eq!(readme.machines, guide.machines);
    laptop.ok(&readme.machines);
    laptop.wait_for_nodes(&["node-1", "node-2"]);
    for host in &hosts {
        for (recipe, image) in IMAGES {
            images::install_as(&host.engine(), recipe, image, &|_| {}).unwrap();
        }
    }
    laptop.ok(&format!("smrctl acme set --directory {} --ca-file acme.pem", pebble.directory()));

    let builder = Lab::start().unwrap();
    lend_engine(&laptop, &builder).unwrap();
    let (removal, steps) = guide.blocks.split_last().unwrap();
    let checked = steps.iter().filter(|block| run(&laptop, block)).count();
    assert_eq!(checked, 4, "the first release, the database, the update and the rollback");
    assert_spread(&mut hosts);
    let pipeline = Page::read("../docs/pipelines.md");
    assert_eq!(pipeline.blocks.iter().filter(|block| run(&laptop, block)).count(), 2);
    run(&laptop, removal);

    let (application, others) = readme.blocks.split_first().unwrap();
    let printed = laptop.ok(&application.commands);
    assert!(printed.ends_with("it works\n"), "{printed}");
    assert_spread(&mut hosts);
    for block in others {
        run(&laptop, block);
    }

    let _staging = laptop.rent(9);
    laptop.ok(&pipeline.machines);
    assert_eq!(laptop.ok("smrctl --context staging node ls -o name").lines().count(), 1);
    laptop.wait_for_nodes(&["node-1", "node-2"]);
}
