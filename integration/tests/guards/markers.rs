//! No confidential value reaches a viewer, the log or the unencrypted store, however a replica or a run
//! fails. All routes and all files are searched, so a new route or table is covered as it is.

use std::{collections::BTreeSet, fs, path::Path, time::Duration};

use smr_integration::{Lab, wait};

use super::routes::{Names, User, routes};

const OBJECTS: &str = r#"
kind: secret
meta: {group: m, name: db}
spec: {data: {password: MARK-secret, encoded: TUFSSy1kZWNvZGVk, lines: "first\nMARK-second-line", nul: "MARK-nul\0"}}
---
kind: resource
meta: {group: m, name: files}
spec: {data: {.env: A=MARK-file}}
---
kind: configuration
meta: {group: m, name: settings}
spec: {data: {token: MARK-configuration}}
---
kind: httpauth
meta: {group: m, name: staff}
spec: {username: staff, password: MARK-httpauth, htpasswd: "ann:$apr1$MARK-ann$IRhhWsv6ZSej8NDjTbmQM0"}
---
kind: volume
meta: {group: m, name: share}
spec: {driver_opts: {type: nofs, device: //nas/share, o: "user=a,pass=MARK-volume-option"}}
---
kind: backuptarget
meta: {group: m, name: broken}
spec: {url: "rest:http://backup:MARK-target%zz@localhost", password: MARK-repository, envs: [A=MARK-target-env]}
"#;

/// Each replica's name, the state that it reaches, a part of its reason, and its specification.
const REPLICAS: &[(&str, &str, &str, &str)] = &[
    (
        "works",
        "running",
        "",
        r#"entrypoint: [sh, -c, "sleep 1000", MARK-entrypoint], args: [MARK-argument],
  configuration: {host: MARK-hostname, dir: MARK-directory}, hostname: (( .host )), envs: [A=MARK-env],
  labels: {a: '(( lookup "secret/m/db:password" ))',
    traefik.http.middlewares.a.basicauth.users: "ann:$apr1$MARK-ann$IRhhWsv6ZSej8NDjTbmQM0",
    traefik.http.middlewares.b.basicauth.users: "bob:for-a-running-traefik"},
  logging: {driver: json-file, options: {env: A, tag: MARK-log-option}},
  volumes: [{hostPath: 'DIR/(( lookup "secret/m/db:password" ))', mountPoint: /a},
    {hostPath: 'DIR/(( .dir ))', mountPoint: /b}],
  readiness: [{command: [echo, MARK-readiness]}], liveness: [{command: [echo, MARK-liveness]}]"#,
    ),
    (
        "runs",
        "running",
        "",
        r#"args: [sleep, "1000"], envs: [A=MARK-dump-env], secrets: [{group: m, name: db, key: password}],
  jobs: [{name: new, cron: "@yearly", command: ["tool -pMARK-job"]},
    {name: wrapped, cron: "@yearly", entrypoint: ["tool -pMARK-wrapper"], command: [x]},
    {name: inside, cron: "@yearly", in: replica, command: ["tool -pMARK-inside"]}],
  backup: {to: ops/offsite, mode: dump, load: [cat],
    dump: [sh, -c, 'echo denied $A $(cat /run/secrets/password) MARK-dump >&2; exit 1']}"#,
    ),
    (
        "target",
        "running",
        "",
        "args: [sleep, '1000'], backup: {to: m/broken, mode: dump, dump: [ls], load: [ls]}",
    ),
    (
        "unhealthy",
        "readiness_failed",
        "cannot connect",
        r#"args: [sleep, "1000"], secrets: [{group: m, name: db, key: lines}], readiness: [{healthcheck: true}],
  envs: ['A=(( lookup "secret/m/db:encoded" | base64decode ))'], healthcheck: {interval: 1s, retries: 1,
  command: [sh, -c, 'echo cannot connect $A $(cat /run/secrets/lines) MARK-check; exit 1']}"#,
    ),
    ("start", "daemon_failure", "spec.args[0]", r#"args: ["server --password \"MARK-quoted\""]"#),
    ("variable", "daemon_failure", "", r#"envs: ['A=(( lookup "secret/m/db:nul" ))']"#),
    ("volume", "daemon_failure", "", "volumes: [{type: volume, name: share, mountPoint: /a}]"),
    (
        "path",
        "daemon_failure",
        "",
        r#"volumes: [{hostPath: '/dev/null/(( lookup "secret/m/db:password" ))', mountPoint: /a}]"#,
    ),
    ("exits", "failed", "code 3", "args: [sh, -c, exit 3, MARK-exit], restart: never"),
    (
        "init",
        "init_failed",
        "",
        "args: [sh]}\ninitContainer: {image: busybox, tag: latest, args: ['false', MARK-init]",
    ),
    (
        "probe",
        "readiness_failed",
        "",
        "args: [sleep, '1000'], readiness: [{command: [MARK-probe], timeout: 1s}]",
    ),
    (
        "url",
        "readiness_failed",
        "",
        "args: [sleep, '1000'], readiness: [{url: 'http://a:MARK-url@localhost', timeout: 1s}]",
    ),
    (
        "template",
        "pending",
        "",
        r#"envs: ['A=(( lookup "secret/m/db:password" | base64decode ))']"#,
    ),
];

fn markers(text: &str) -> impl Iterator<Item = String> {
    let word =
        |at| text[at..].chars().take_while(|it| *it == '-' || it.is_ascii_alphabetic()).collect();
    text.match_indices("MARK-").map(move |(at, _): (usize, _)| word(at))
}

fn search_files(path: &Path, found: &mut BTreeSet<String>) {
    for entry in fs::read_dir(path).into_iter().flatten().flatten() {
        search_files(&entry.path(), found);
    }
    if path.is_file() {
        let text = String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned();
        found.extend(markers(&text).map(|it| format!("{it} in {}", path.display())));
    }
}

#[test]
fn no_marker_reaches_a_viewer_the_log_or_the_store() {
    let Some(lab) = Lab::require() else { return };
    let (node, _server) = crate::backups::start(&lab).unwrap();
    let mut text = OBJECTS.to_owned();
    for (name, .., spec) in REPLICAS {
        let spec = spec.replace("DIR", lab.dir().to_str().unwrap());
        text += &format!(
            "---\nkind: containers\nmeta: {{group: m, name: {name}}}\n\
             spec: {{image: busybox, tag: latest, stopTimeout: 1s, {spec}}}\n"
        );
    }
    node.ok(&["apply", &node.file("markers.yaml", &text).unwrap()]).unwrap();
    let docker = |line: &str| node.docker(&line.split(' ').collect::<Vec<_>>()).unwrap();
    for (line, code) in [
        (
            "run -d --name run --log-opt tag=MARK-run-log -e A=MARK-run --health-cmd MARK-run-check busybox sh -c sleep\t1000 MARK-run-argument",
            0,
        ),
        (
            "create --name labelled -l io.smr.jobs.a.cron=@yearly -l io.smr.jobs.a.command=MARK-label busybox",
            0,
        ),
        ("exec -e B=MARK-exec run true MARK-exec-argument", 0),
        ("commit run committed:1", 0),
        ("run -d --name of-image --health-interval 1s committed:1", 0),
        ("run -d --name refused busybox MARK-refused", 127),
        (
            "service create -d --name s --no-resolve-image --log-driver local --log-opt tag=MARK-service-log -e A=MARK-service busybox MARK-task",
            0,
        ),
        (
            "service update -d --label-add io.smr.jobs.a.cron=@yearly --label-add io.smr.jobs.a.command=MARK-stack s",
            0,
        ),
        ("service update -d --no-resolve-image --env-add A=MARK-updated s", 0),
    ] {
        let output = docker(line);
        assert_eq!(output.code, code, "{line}: {output:?}");
    }
    assert!(docker("ps --no-trunc -f name=of-image").stdout.contains("MARK-run-argument"));
    let viewer = User::create(&node, "viewer");
    for (name, state, reason, _) in REPLICAS {
        wait(&format!("`{name}` to be {state}"), Duration::from_secs(60), || {
            let trace = viewer.send("GET", &format!("/api/v1/replicas/m/m-{name}-1/debug"), b"");
            let trace = trace.unwrap().body;
            if trace.contains(&format!("Z {state}")) && trace.contains(reason) {
                Ok(())
            } else {
                Err(trace)
            }
        })
        .unwrap();
    }

    for job in ["m/runs/new", "m/runs/inside", "m/runs/volume.backup"] {
        node.ok(&["job", "run", job]).unwrap();
    }
    for alert in [
        "spec.jobs[0].command[0]",
        "m/runs/inside",
        "code 1: denied",
        "the backup target does not work: restic",
    ] {
        crate::backups::wait_output(&node, &["alerts", "-o", "json"], alert, true).unwrap();
    }

    // Docker's API has the content of a config in base64.
    let configs = viewer.send("GET", "/configs", b"").unwrap().body;
    assert!(configs.contains("\"Data\":\"KioqKioq\""), "{configs}");

    // A proxy that reads labels as a viewer still gets a hash that no `httpauth` object has.
    let containers = viewer.send("GET", "/containers/json", b"").unwrap().body;
    assert!(containers.contains("bob:for-a-running-traefik"), "{containers}");

    let (names, mut found) = (Names::read(&viewer), BTreeSet::new());
    let routes: Vec<_> = routes(&viewer).into_iter().filter(|it| it.is_for_viewers).collect();
    let mut answered = 0;
    // `wait` answers only when a container exits.
    for route in routes.iter().filter(|it| !it.path.ends_with("/wait")) {
        let flags = route.query_parameters().filter(|it| it.1["type"] == "boolean");
        let mut queries: Vec<String> = flags.map(|it| format!("{}=true", it.0)).collect();
        queries.retain(|it| it != "follow=true");
        let of_docker = "all=1&stdout=1&details=1&stream=0&one-shot=1&since=1";
        queries.push(match (route.is_docker(), route.path.as_str()) {
            (true, "/containers/json") => "all=1".to_owned(),
            (true, _) => of_docker.to_owned(),
            (false, _) => String::new(),
        });
        for path in names.paths(route) {
            for query in &queries {
                let answer = viewer.send(&route.method, &format!("{path}?{query}"), b"").unwrap();
                answered += usize::from(answer.status == 200);
                found.extend(markers(&answer.body).map(|it| format!("{it} in {}", route.path)));
            }
        }
    }
    found.extend(markers(&node.log()).map(|it| format!("{it} in the log")));
    search_files(&node.data_dir(), &mut found);
    assert!(found.is_empty(), "{found:#?}");
    assert!(answered > 2 * routes.len(), "only {answered} requests succeeded");
}
