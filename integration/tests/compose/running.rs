//! Generated projects run with Docker Compose on one host and with `smr` on three. Their containers must see the
//! same files, variables and names, apart from the differences in the manual.

use std::{collections::BTreeSet, fs, path::Path, time::Duration};

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use smr_integration::{Cluster, Lab, Random, Rig, compose::Version, wait};

const LIMIT: Duration = Duration::from_secs(90);
const SERVICES: [&str; 4] = ["db", "my_api", "web", "worker"];
/// Leaves the service's name in each volume, and serves it.
const PROGRAM: &str = "for dir in /m/shared /m/anonymous /m/data; do echo 1 >$$dir/$$ME; done; \
    echo $$ME >/dev/shm/me; exec httpd -f -p 8080 -h /dev/shm";
/// Prints one fact per line. Its arguments are the names to try.
const PROBE: &str = r#"exec 2>/dev/null; env | sed 's/^/variable /'; echo "user $(id -u) $PWD"
for file in $(find /m /run/secrets -type f); do
  echo "file $file $(cat $file)"; (: >>$file) && echo "writable $file"
done
for name; do (answer=$(timeout 4 wget -qO- $name:8080/me) && echo "name $name $answer") & done; wait"#;

/// The start of a fact that may differ, whether only `smr` may have it, and its topic in the manual.
const ALLOWED: [(&str, bool, &str); 3] = [
    ("variable HOSTNAME=", false, "host name"),
    ("name link-", true, "scope of aliases"),
    ("name alias-", true, "scope of aliases"),
];

fn service(random: &mut Random, index: usize) -> Value {
    let name = SERVICES[index];
    let mut service = json!({
        "image": "busybox:latest", "command": ["sh", "-c", PROGRAM], "stop_signal": "SIGKILL", "environment": {"ME": name},
    });
    let mounts = [
        "shared:/m/shared",
        "./file:/m/file:ro",
        "./tree:/m/tree:ro",
        "./data:/m/data",
        "/m/anonymous",
    ];
    let options = [
        ("volumes", mounts.into_iter().filter(|_| random.chance(40)).collect()),
        ("env_file", json!("app.env")),
        ("working_dir", json!("/tmp")),
        ("hostname", json!(format!("host-{index}"))),
        ("secrets", json!(["password"])),
        ("configs", json!([{"source": "settings", "target": "/m/config"}])),
    ];
    let inherits = index > 0 && random.chance(35);
    for (field, value) in options.into_iter().filter(|_| random.chance(50)) {
        service[field] = value;
    }
    service["environment"]["TEXT"] =
        (*random.pick(&["${GIVEN}", "${UNSET:-a b}", "(( .index ))", "$$HOME", ""])).into();
    for network in ["default", "front", "back"] {
        if random.chance(45) {
            let aliases = Vec::from_iter(random.chance(40).then(|| format!("alias-{index}")));
            service["networks"][network] = json!({"aliases": aliases});
        }
    }
    if index > 0 {
        let other = random.below(index as u64) as usize;
        if inherits {
            service["volumes_from"] = json!([SERVICES[other]]);
        } else if random.chance(50) {
            service["links"] = json!([format!("{}:link-{other}", SERVICES[other])]);
        }
    }
    service
}

fn write_project(dir: &Path, project: &Value) -> Result<String> {
    let files = [
        (".env", "GIVEN='x y'"),
        ("app.env", "FROM_FILE=${GIVEN}\nME=no"),
        ("file", "(( a"),
        ("tree/leaf", "b"),
        ("data/seed", "c"),
    ];
    for (name, text) in files.into_iter().chain([("compose.yaml", &*project.to_string())]) {
        fs::create_dir_all(dir.join(name).parent().unwrap())?;
        fs::write(dir.join(name), text)?;
    }
    Ok(dir.join("compose.yaml").display().to_string())
}

/// Returns what a container sees, on whichever of the hosts it runs.
fn facts<'a>(
    mut hosts: impl Iterator<Item = &'a Lab>,
    project: &str,
    service: &str,
) -> BTreeSet<String> {
    let names = SERVICES.iter().enumerate().map(|(index, name)| {
        format!("{name} {project}-{name}-1 {name}.{project}_front host-{index} alias-{index} link-{index}")
    });
    let script = format!("set -- {}; {PROBE}", names.collect::<Vec<_>>().join(" "));
    let ran = hosts.find_map(|host| {
        host.docker().exec(&format!("{project}-{service}-1"), &["sh", "-c", &script]).ok()
    });
    ran.iter().flat_map(|it| it.output.lines()).map(str::to_owned).collect()
}

#[test]
fn containers_see_what_they_see_with_compose() -> Result<()> {
    let (Some(rig), Some(single)) = (Rig::require(3), Lab::require()) else { return Ok(()) };
    let cluster = Cluster::form(&rig, "")?;
    for seed in (smr_testkit::seed()..).take(smr_testkit::size(2, 12)) {
        let mut random = Random::new(seed);
        let name = format!("p{seed}");
        let services: Value = (0..SERVICES.len())
            .map(|index| (SERVICES[index], service(&mut random, index)))
            .collect();
        let project = json!({
            "services": services, "volumes": {"shared": {}}, "networks": {"front": {}, "back": {}},
            "secrets": {"password": {"file": "./file"}}, "configs": {"settings": {"file": "./file"}},
        });
        let theirs = write_project(&single.dir().join(&name), &project)?;
        let compose = |words: &[&str]| {
            let mut command = single.command(Version::Newer.program()?);
            command.env("DOCKER_HOST", format!("unix://{}", single.docker().socket().display()));
            let output = command.args(["-f", &theirs]).args(words).output()?;
            ensure!(output.status.success(), "{project}: {output:?}");
            Ok(())
        };
        compose(&["up", "-d"])?;
        let ours = write_project(&rig.dir().join(&name), &project)?;
        cluster[1].ok(&["apply", &ours, "--wait"])?;
        for service in SERVICES {
            wait(&format!("`{service}` of {project}"), LIMIT, || {
                let expected = facts([&single].into_iter(), &name, service);
                let found = facts(
                    rig.hosts().iter().map(|host| &**host),
                    &name,
                    &service.replace('_', "-"),
                );
                let differences: Vec<_> = (expected.symmetric_difference(&found))
                    .filter(|fact| {
                        !ALLOWED.iter().any(|(start, is_extra, _)| {
                            fact.starts_with(start) && (!is_extra || found.contains(*fact))
                        })
                    })
                    .map(|fact| {
                        format!(
                            "{} {fact}",
                            if found.contains(fact) { "only smr:" } else { "only Compose:" }
                        )
                    })
                    .collect();
                let has_run = expected.contains(&format!("name {service} {service}"));
                if has_run && differences.is_empty() {
                    Ok(())
                } else {
                    Err(format!("{differences:#?}"))
                }
            })?;
        }
        compose(&["down"])?;
        cluster[1].ok(&["remove", &ours])?;
    }
    Ok(())
}

#[test]
fn the_manual_lists_each_difference_at_run_time() {
    let manual = fs::read_to_string("../docs/reference/compose.md").unwrap();
    for (.., topic) in ALLOWED {
        assert!(manual.contains(&format!("| *{topic}* |")), "{topic}");
    }
}
