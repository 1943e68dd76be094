//! WordPress keeps answering while its cluster is upgraded from the previous release.

mod from_7f7816c {
    use std::{
        collections::BTreeSet,
        sync::atomic::{AtomicBool, Ordering::Relaxed},
        thread,
        time::Duration,
    };

    use anyhow::Result;
    use serde_json::Value;
    use smr_integration::{Cluster, Lab, Rig, pace, released_binary, smr_binary};

    const PROJECT: &str = "name: blog
volumes: {rows: }
services:
  db:
    image: smr-examples/mariadb:1
    volumes: ['rows:/var/lib/mysql']
    healthcheck: {test: mariadb -e 'do 1', interval: 2s, start_period: 3m}
    deploy: {placement: {constraints: [node.hostname == n2]}}
  web:
    image: smr-examples/wordpress:1
    environment: {WORDPRESS_DB_HOST: db, WORDPRESS_DB_NAME: blog, WORDPRESS_DB_USER: root}
    x-routes: [{host: blog.test, tls: 'off'}]
    stop_signal: SIGINT
    depends_on: {db: {condition: service_healthy}}
    deploy: {replicas: 3}
";
    const POSTS: &str = "http://blog.test/?rest_route=/wp/v2/posts&_fields=id";

    /// A browser for which the site's name has the addresses of all nodes. It tries the next one if a node refuses
    /// the connection, and never repeats a request.
    struct Author<'a> {
        host: &'a Lab,
        addresses: Vec<String>,
        login: &'a str,
    }

    impl Author<'_> {
        fn request(&self, arguments: &[&str]) -> Result<Value> {
            let resolve = format!("blog.test:80:{}", self.addresses.join(","));
            let options =
                ["--fail", "--max-time", "60", "--resolve", &resolve, "--user", self.login];
            Ok(serde_json::from_str(&self.host.curl(&[&options, arguments].concat())?)?)
        }

        /// Returns the id of each post, or why it has failed.
        fn post_until(&self, is_done: &AtomicBool) -> Vec<Result<u64>> {
            let mut answers = Vec::new();
            while !is_done.load(Relaxed) {
                let post = self.request(&["--data", "title=news&status=publish", POSTS]);
                answers.push(post.and_then(|it| Ok(serde_json::from_value(it["id"].clone())?)));
                pace(Duration::from_millis(50));
            }
            answers
        }
    }

    /// Returns the containers of all nodes, each with the time of its start.
    fn containers(rig: &Rig) -> Result<BTreeSet<String>> {
        let mut all = BTreeSet::new();
        for host in rig.hosts() {
            let filter = serde_json::json!({"label": ["smr.group=blog"]});
            for container in host.docker().containers(&filter)? {
                let started = &host.docker().inspect(&container.id)?["State"]["StartedAt"];
                all.insert(format!("{} {} {started}", container.name, container.id));
            }
        }
        Ok(all)
    }

    #[test]
    fn no_container_is_replaced_and_no_request_fails() -> Result<()> {
        let Some(rig) = Rig::require(4) else { return Ok(()) };
        rig[2].image("mariadb")?;
        rig[1].image("wordpress")?;
        let released = released_binary("7f7816c")?;
        let cluster = Cluster::prepare_binary(&rig, &released, "")?.without_last();
        for node in cluster.nodes() {
            node.install_private_binary(&released)?;
        }
        let cluster = cluster.start()?;
        cluster.wait_voters(3)?;

        let client = &cluster[1];
        let file = client.file("compose.yaml", PROJECT)?;
        client.ok(&["apply", &file, "--wait"])?;
        client.ok(&["exec", "blog/blog-db-1", "--", "mariadb", "-e", "create database blog"])?;
        let password = client.ok(&["exec", "blog/blog-web-1", "--", "install-wordpress"])?;
        let login = format!("admin:{}", password.trim());
        let before = containers(&rig)?;
        assert_eq!(before.len(), 4);

        let authors = [[1, 2, 3], [2, 3, 1], [3, 1, 2]].map(|order| Author {
            host: &rig[4],
            addresses: order.map(|number| rig[number].address()).into(),
            login: &login,
        });
        let (new, is_done) = (smr_binary()?, AtomicBool::new(false));
        let (upgraded, answers) = thread::scope(|scope| {
            let posting = authors.each_ref().map(|it| scope.spawn(|| it.post_until(&is_done)));
            let upgraded = client.ok(&["upgrade", &new.to_string_lossy()]).and_then(|_| {
                cluster.wait_ready()?;
                client.ok(&["apply", &file, "--wait"])
            });
            is_done.store(true, Relaxed);
            (upgraded, posting.map(|it| it.join().unwrap()))
        });
        upgraded?;

        assert_eq!(containers(&rig)?, before);
        let (ids, failures): (Vec<_>, Vec<_>) =
            answers.into_iter().flatten().partition(Result::is_ok);
        println!("{} posts", ids.len());
        assert!(failures.is_empty(), "{} of them failed: {failures:#?}", failures.len());

        let count = "select count(*) from blog.wp_posts where post_title = 'news'";
        let stored = client.ok(&["exec", "blog/blog-db-1", "--", "mariadb", "-Ne", count])?;
        assert!(!ids.is_empty() && stored.trim() == ids.len().to_string(), "{stored}");
        Ok(())
    }
}
