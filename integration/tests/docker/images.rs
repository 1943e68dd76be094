//! Images that are built, pulled or loaded on one node run on all others.

use std::{fs, path::PathBuf, time::Instant};

use serde_json::Value;
use smr_integration::{
    Client, Cluster, DockerVersion, Registry, Rig, compose::Version, process, registry::ADDRESS,
};

/// The two image stores give one image different ids, and the oldest engine has the oldest formats.
const ENGINES: [DockerVersion; 3] =
    [DockerVersion::V28Classic, DockerVersion::V28, DockerVersion::V20];

fn docker(node: &Client, line: &str) -> String {
    node.docker_ok(&line.split(' ').collect::<Vec<_>>()).unwrap()
}

/// Returns the error of a command that must fail.
fn refused(node: &Client, line: &str) -> String {
    let output = node.docker(&line.split(' ').collect::<Vec<_>>()).unwrap();
    assert_ne!(output.code, 0, "`docker {line}` printed {}", output.stdout);
    output.stderr
}

/// Returns a build context whose image appends `word` to the file `/words` of `base`.
fn context(node: &Client, base: &str, word: &str) -> PathBuf {
    let dir = node.dir().join(format!("context-{word}"));
    fs::create_dir_all(&dir).unwrap();
    fs::write(dir.join("Dockerfile"), format!("FROM {base}\nCOPY {word} /words/\n")).unwrap();
    fs::write(dir.join(word), word).unwrap();
    dir
}

fn build(node: &Client, buildkit: bool, tag: &str, base: &str, word: &str) {
    let mut command = node.docker_command();
    command.env("DOCKER_BUILDKIT", if buildkit { "1" } else { "0" });
    let output =
        command.args(["build", "-t", tag]).arg(context(node, base, word)).output().unwrap();
    assert!(output.status.success(), "{output:?}\n{}", node.log());
}

/// Runs an image on node `on` and returns the words that its builds have added.
fn words(node: &Client, on: u32, image: &str) -> String {
    docker(node, &format!("run --rm -e constraint:node==n{on} {image} ls /words"))
        .replace('\n', " ")
}

/// Returns the id of an image, which must be the same whichever node is asked, and how.
fn id(cluster: &Cluster<'_>, image: &str) -> String {
    let id = docker(&cluster[1], &format!("image inspect -f {{{{.Id}}}} {image}"));
    for node in [2, 3] {
        assert_eq!(docker(&cluster[node], &format!("images -q --no-trunc {image}")), id, "{image}");
    }
    id
}

fn tags(node: &Client, options: &str) -> Vec<String> {
    let listed =
        docker(node, &format!("images --format {{{{.Repository}}}}:{{{{.Tag}}}} {options}"));
    let mut tags: Vec<String> = listed.lines().map(str::to_owned).collect();
    tags.sort();
    tags
}

const PASSWORD: &str = "zq-image-password";

fn a_rebuilt_tag_is_used_at_once(cluster: &Cluster<'_>) {
    build(&cluster[1], false, "app", "busybox", "one");
    let first = id(cluster, "app");
    docker(
        &cluster[1],
        "run -d --name old --stop-signal KILL -e constraint:node==n2 app sleep 3600",
    );
    assert_eq!(id(cluster, "app"), first, "a copy in the other store keeps the id");

    // Node 3 does not have the base image.
    build(&cluster[3], false, "app", "app", "two");
    assert_eq!(words(&cluster[1], 2, "app"), "one two");
    assert_ne!(id(cluster, "app"), first);
    assert_eq!(words(&cluster[2], 1, &id(cluster, "app")[7..19]), "one two");
    assert_eq!(tags(&cluster[2], "app"), ["app:latest"], "internal tags are hidden");
    assert!(docker(&cluster[2], "history --no-trunc app").contains("COPY"));

    // A change of its definition must not give a container the new image.
    docker(&cluster[1], "rename old older");
    assert_eq!(docker(&cluster[3], "exec older ls /words"), "one");

    let broken = context(&cluster[1], "busybox\nCOPY absent /", "three");
    refused(&cluster[1], &format!("build -t app {}", broken.display()));
    assert_eq!(words(&cluster[1], 3, "app"), "one two", "node 1 still has the first `app`");
}

fn archives_and_commits_reach_other_nodes(cluster: &Cluster<'_>) {
    docker(&cluster[1], "exec older touch /words/written");
    docker(&cluster[3], "commit older committed:1");
    assert_eq!(words(&cluster[3], 1, "committed:1"), "one written");
    let labels = docker(&cluster[3], "image inspect -f {{.Config.Labels}} committed:1");
    assert!(!labels.contains("smr"), "{labels}");

    // No node has both images.
    build(&cluster[3], false, "saved:1", "busybox", "saved");
    docker(&cluster[1], "tag committed:1 saved:2");
    let archive = cluster[1].dir().join("archive.tar").display().to_string();
    docker(&cluster[1], &format!("save -o {archive} saved"));
    assert!(docker(&cluster[2], "rmi saved:1 saved:2").contains("Untagged: saved:2"));
    assert_eq!(tags(&cluster[1], "saved"), [""; 0]);
    docker(&cluster[2], &format!("load -i {archive}"));
    assert_eq!(tags(&cluster[1], "saved"), ["saved:1", "saved:2"]);
    assert_eq!(words(&cluster[1], 3, "saved:1"), "saved");

    docker(&cluster[1], &format!("export -o {archive} older"));
    docker(&cluster[3], &format!("import {archive} imported"));
    assert_eq!(tags(&cluster[1], "--filter node=n3 imported"), ["imported:latest"]);
    assert_eq!(tags(&cluster[1], "--filter node=n2 imported"), [""; 0]);
    assert_eq!(words(&cluster[1], 2, "imported"), "one written");
}

/// Only node 1 can reach the registry.
fn a_pulled_tag_is_used_on_nodes_without_the_registry(
    cluster: &Cluster<'_>,
    registry: &Registry<'_>,
) {
    let (node, image) = (&cluster[1], &format!("{ADDRESS}/team/app:1"));
    build(node, false, image, "busybox", "pushed");
    refused(node, &format!("push {image}"));
    refused(node, &format!("login -u ci -p wrong {ADDRESS}"));
    docker(node, &format!("login -u ci -p {PASSWORD} {ADDRESS}"));
    docker(node, &format!("push {image}"));
    assert!(registry.log().contains("PUT /v2/team/app/manifests/1"));

    build(&cluster[3], false, image, "busybox", "local");
    assert_eq!(words(node, 2, image), "local");
    assert!(docker(node, &format!("pull {image}")).contains("Digest: sha256:"));
    assert_eq!([2, 3].map(|on| words(&cluster[3], on, image)), ["pushed", "pushed"]);
    id(cluster, image);
    let stored: Value =
        serde_json::from_str(&node.ok(&["image", "ls", "-o", "json"]).unwrap()).unwrap();
    let mut items = stored["items"].as_array().unwrap().iter();
    assert!(!items.any(|it| it["image"] == **image && it["pushed"].is_string()), "{stored}");

    docker(node, &format!("rmi {image}"));
    assert_eq!(words(node, 1, image), "pushed", "`run` pulls with the client's login");
    assert!(!node.log().contains(PASSWORD));
}

fn secrets_stay_out_of_images(cluster: &Cluster<'_>) {
    let yaml = "kind: secret\nmeta: {group: shop, name: db}\nspec: {data: {key: zq-secret}}\n---\n\
                kind: containers\nmeta: {group: shop, name: web}\nspec:\n  image: saved\n  tag: '1'\n  \
                args: [sleep, '3600']\n  stopSignal: SIGKILL\n  \
                configuration: {key: '(( lookup \"secret/shop/db:key\" ))'}\n  envs: ['KEY=(( .key ))']\n";
    cluster[1].apply(yaml).unwrap();
    assert!(refused(&cluster[2], "commit shop-web-1 leak").contains("docker export"));
}

fn only_unused_images_are_removed(rig: &Rig, cluster: &Cluster<'_>) {
    assert!(refused(&cluster[3], "rmi saved:1").contains("is using its referenced image"));
    assert!(refused(&cluster[3], "rmi absent").contains("No such image: absent:latest"));
    let foreign = rig[3].docker().run("foreign", "imported", &["true"]).unwrap();
    docker(&cluster[1], "image prune -af");
    let left = tags(&cluster[2], "--filter dangling=false").join("\n");
    assert_eq!(rig[2].without_node(&left).trim(), "imported:latest\nsaved:1");
    assert_eq!(docker(&cluster[3], "exec older ls /words/one"), "/words/one");
    rig[3].docker().remove(&foreign).unwrap();
    docker(&cluster[1], "rmi imported");
    for host in rig.hosts() {
        assert!(host.docker().call("GET", "/images/imported/json", None).is_err());
    }
    assert_eq!(cluster[1].smrctl(&["image", "forget", "imported"]).unwrap().code, 1);
}

#[test]
fn images_made_on_one_node_run_on_all() {
    let Some(rig) = Rig::require_on(&ENGINES) else { return };
    let Some(registry) = Registry::require(&rig[1], Some(("ci", PASSWORD))) else { return };
    let cluster = Cluster::form(&rig, "").unwrap();
    a_rebuilt_tag_is_used_at_once(&cluster);
    archives_and_commits_reach_other_nodes(&cluster);
    a_pulled_tag_is_used_on_nodes_without_the_registry(&cluster, &registry);
    secrets_stay_out_of_images(&cluster);
    only_unused_images_are_removed(&rig, &cluster);
}

#[test]
fn buildx_builds_run_on_other_nodes_and_a_hanging_node_is_left_out() {
    let Some(rig) = Rig::require_on(&ENGINES) else { return };
    let cluster = Cluster::form(&rig, "").unwrap();
    // The client of Docker 20.10 has BuildKit built in.
    let mut command = cluster[3].docker_command();
    command.env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin");
    DockerVersion::V20.programs(&|_| ()).unwrap().put_on_path(&mut command);
    command.env("DOCKER_BUILDKIT", "1").args(["build", "-t", "base"]);
    let output = command.arg(context(&cluster[3], "busybox", "a")).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let mut expected = "a".to_owned();
    for (version, letters) in Version::ALL.into_iter().zip([["b", "c", "d"], ["e", "f", "g"]]) {
        for (number, word) in (1..).zip(letters) {
            let plugins = cluster[number].dir().join("home/.docker/cli-plugins");
            fs::create_dir_all(&plugins).unwrap();
            let _ = fs::remove_file(plugins.join("docker-buildx"));
            std::os::unix::fs::symlink(version.buildx().unwrap(), plugins.join("docker-buildx"))
                .unwrap();
            build(&cluster[number], true, "base", "base", word);
            expected = format!("{expected} {word}");
            assert_eq!(
                words(&cluster[number], (number + 1) % 3 + 1, "base"),
                expected,
                "{version:?}"
            );
        }
    }
    docker(&cluster[1], "builder prune -af");

    process::signal(cluster[2].pid(), "STOP").unwrap();
    let start = Instant::now();
    let listed = cluster[1].docker_ok(&["images", "-q", "base"]);
    process::signal(cluster[2].pid(), "CONT").unwrap();
    assert!(!listed.unwrap().is_empty() && start.elapsed().as_secs() < 10);
}
