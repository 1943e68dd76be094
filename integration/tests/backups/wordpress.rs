//! The real WordPress, whose images are files on one node and rows of MariaDB on another.

use std::{
    collections::BTreeMap,
    fs,
    sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    thread,
    time::Duration,
};

use anyhow::{Context as _, Result};
use serde_json::Value;
use smr_integration::{BackupServer, Client, Cluster, Lab, Node, Rig, pace, wait};

use super::{LIMIT, operate, sh, snapshots};

/// The rules leave `web` only `n3`, and fit a new cluster whose node has another name.
const PROJECT: &str = "name: blog
x-backup: {to: ops/offsite, schedule: '@yearly', maxPause: 2m}
volumes: {rows: , uploads: }
services:
  db:
    image: smr-examples/mariadb:1
    volumes: ['rows:/var/lib/mysql']
    healthcheck: {test: mariadb -e 'do 1', interval: 2s, start_period: 3m}
    deploy: {placement: {constraints: [node.hostname != n3]}}
  web:
    image: smr-examples/wordpress:1
    environment: {WORDPRESS_DB_HOST: db, WORDPRESS_DB_NAME: blog, WORDPRESS_DB_USER: root}
    volumes: ['uploads:/usr/share/wordpress/wp-content/uploads']
    ports: [{target: 80, published: 8080, mode: host}]
    stop_signal: SIGINT
    depends_on: {db: {condition: service_healthy}}
    deploy: {placement: {constraints: [node.hostname != n1, node.hostname != n2]}}
";
const WEB: &str = "blog/blog-web-1";
const SITE: &str = "http://127.0.0.1:8080";
const MEDIA: &str = "?rest_route=/wp/v2/media&_fields=slug,source_url";

/// Returns a GIF of one pixel. The number behind its end makes each different.
fn image(number: usize) -> String {
    format!("GIF89a\x01\0\x01\0\0\0\0,\0\0\0\0\x01\0\x01\0\0\x02\x02D\x01\0;{number}")
}

/// An author who uploads one image after another.
#[derive(Default)]
struct Author {
    acknowledged: AtomicUsize,
    failed: AtomicUsize,
    is_done: AtomicBool,
}

impl Author {
    fn upload_until_done(&self, host: &Lab, password: &str) -> Result<()> {
        let file = host.dir().join("upload.gif");
        let (login, body) = (format!("admin:{password}"), format!("@{}", file.display()));
        let url = format!("{SITE}/{MEDIA}");

        for number in (0..usize::MAX).take_while(|_| !self.is_done.load(Relaxed)) {
            fs::write(&file, image(number))?;
            let name = format!("Content-Disposition: attachment; filename={number}.gif");
            // It outwaits a pause, so that there is never a second upload under way.
            let options = ["--fail", "--max-time", "150", "--user", &login];
            let request =
                ["-H", "Content-Type: image/gif", "-H", &name, "--data-binary", &body, &url];

            let answer = host.curl(&[&options[..], &request[..]].concat());
            let count = if answer.is_ok() { &self.acknowledged } else { &self.failed };
            count.fetch_add(1, Relaxed);
            pace(Duration::from_millis(20));
        }
        Ok(())
    }

    /// Waits for ten more uploads, and returns how many have been acknowledged.
    fn wait_for_uploads(&self) -> Result<usize> {
        let wanted = self.acknowledged.load(Relaxed) + 10;
        wait("ten more uploads", LIMIT, || match self.acknowledged.load(Relaxed) {
            count if count >= wanted => Ok(count),
            count => Err(format!("{count}, and {} have failed", self.failed.load(Relaxed))),
        })
    }
}

/// Returns the path of each image that the database lists, by its number.
fn library(host: &Lab) -> Result<BTreeMap<usize, String>> {
    let mut all = BTreeMap::new();
    loop {
        let url = format!("{SITE}/{MEDIA}&orderby=id&per_page=100&offset={}", all.len());
        let page: Vec<Value> = serde_json::from_str(&host.curl(&["--fail", &url])?)?;
        if page.is_empty() {
            return Ok(all);
        }
        for item in page {
            let number: usize = item["slug"].as_str().context("no name")?.parse()?;
            let path = item["source_url"].as_str().and_then(|it| it.strip_prefix(SITE));
            let earlier = all.insert(number, path.context("no link")?.to_owned());
            assert_eq!(earlier, None, "{number} is listed twice");
        }
    }
}

/// Restores the project, loads every image that it lists, and returns those with the number of its files.
fn restore(client: &Client, host: &Lab) -> Result<(BTreeMap<usize, String>, usize)> {
    operate(client, "restore", "blog", &["--yes"])?;
    let listed = wait("the library", LIMIT, || library(host).map_err(|it| format!("{it:#}")))?;
    for (number, path) in &listed {
        let loaded = host.curl(&["--fail", &format!("{SITE}{path}")]);
        assert_eq!(loaded.with_context(|| format!("load {path}"))?, image(*number));
    }

    let files = sh(client, WEB, "find /usr/share/wordpress/wp-content/uploads -type f")?;
    Ok((listed, files.lines().count()))
}

fn deploy(client: &Client, server: &BackupServer) -> Result<()> {
    client.apply(&server.target(""))?;
    client.ok(&["apply", &client.file("compose.yaml", PROJECT)?, "--wait"]).map(drop)
}

#[test]
fn every_listed_image_loads_after_the_loss_of_a_node_and_in_a_new_cluster() -> Result<()> {
    let Some(mut rig) = Rig::require(4) else { return Ok(()) };
    let server = BackupServer::start(rig.add_bare_machine(9)?, &rig.address_of(9), rig.dir())?;
    for host in rig.hosts() {
        BackupServer::install_restic(host)?;
    }
    for (image, hosts) in [("mariadb", [2, 4]), ("wordpress", [3, 4])] {
        hosts.iter().try_for_each(|host| rig[*host].image(image))?;
    }
    // Each import has another digest, and the release runs only the one that it has recorded.
    let archive = rig.dir().join("mariadb.tar");
    let mut save = rig[2].docker_cli();
    assert!(save.args(["save", "smr-examples/mariadb:1", "-o"]).arg(&archive).status()?.success());
    assert!(rig[1].docker_cli().args(["load", "-i"]).arg(&archive).status()?.success());

    let mut cluster = Cluster::prepare(&rig, "")?.without_last().start()?;
    cluster.wait_voters(3)?;
    cluster[1].ok(&["node", "cordon", "n1"])?;
    deploy(&cluster[1], &server)?;
    cluster[1].ok(&["node", "uncordon", "n1"])?;
    let places = [("blog-db-1".to_owned(), 2), ("blog-web-1".to_owned(), 3)];
    assert_eq!(cluster.running("blog-")?, places);
    sh(&cluster[1], "blog/blog-db-1", "mariadb -e 'create database blog'")?;
    let password = sh(&cluster[1], WEB, "install-wordpress")?;

    let author = Author::default();
    let web: &Lab = &rig[3];
    let (before, after) = thread::scope(|scope| {
        let uploads = scope.spawn(|| author.upload_until_done(web, &password));
        let back_up = || {
            let before = author.wait_for_uploads()?;
            operate(&cluster[1], "backup", "blog", &[])?;
            let after = author.acknowledged.load(Relaxed);
            author.wait_for_uploads().map(|_| (before, after))
        };
        let counts = back_up();
        author.is_done.store(true, Relaxed);
        uploads.join().unwrap().and(counts)
    })?;
    let backups = snapshots(&cluster[1], "blog")?;
    assert!(backups.len() == 1 && backups[0]["consistency"] == "oneMoment", "{backups:?}");

    cluster.node(2).kill()?;
    rig[2].power_off()?;
    wait("the advice", LIMIT, || {
        let status = cluster[1].smrctl(&["status"]).map_err(|it| it.to_string())?.stdout;
        if status.contains("next: smrctl volume restore blog\n") { Ok(()) } else { Err(status) }
    })?;
    let (listed, files) = restore(&cluster[1], web)?;

    // The upload that was under way, and one that has failed, may have left a row or only a file.
    let (rows, doubtful) = (listed.len(), 1 + author.failed.load(Relaxed));
    assert!((before..=after + doubtful).contains(&rows), "{rows} rows, of {before} to {after}");
    assert!(files <= rows + doubtful, "{files} files are of a later moment than {rows} rows");

    for host in [1, 3] {
        cluster.node(host).kill()?;
        rig[host].power_off()?;
    }
    let node = Node::start(&rig[4], "")?;
    deploy(&node, &server)?;
    assert_eq!(restore(&node, &rig[4])?, (listed, files));
    Ok(())
}
