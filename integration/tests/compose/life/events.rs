//! Generates a project and what happens to it.

use serde_json::{Value, json};
use smr_integration::Random;

/// The number of events in a life, the first `up` included.
pub(super) const LENGTH: usize = 12;
/// The host port of `web`.
pub(super) const PORT: u16 = 18080;
const SERVICES: [&str; 3] = ["db", "web", "worker"];

/// Serves its name until it gets an exit code through a pipe. Like most servers, it exits with 0 on `SIGTERM`.
const PROGRAM: &str = "trap 'exit 0' TERM; cd /dev/shm; echo NAME >me; mkfifo exit; httpd -p 8080; \
    (read code <exit; exit $$code) & wait $$!";

#[derive(Debug, Clone)]
pub(super) enum Event {
    Up,
    /// The files have changed in this way, and are deployed.
    Edit {
        _change: String,
    },
    Exit {
        service: &'static str,
        code: u8,
    },
    RestartDocker,
    Reboot,
    PowerCut,
    DeleteDirectory(&'static str),
    Prune(&'static [&'static str]),
    DownAndUp,
}

impl Event {
    pub(super) fn stops_engine(&self) -> bool {
        matches!(self, Self::RestartDocker | Self::Reboot | Self::PowerCut)
    }
}

/// The files of a project.
#[derive(Clone)]
pub(super) struct Project {
    pub(super) name: String,
    pub(super) file: Value,
    /// The value of `TAG` in `.env`.
    pub(super) tag: &'static str,
}

impl Project {
    pub(super) fn services(&self) -> impl Iterator<Item = &str> {
        self.file["services"].as_object().into_iter().flatten().map(|(name, _)| name.as_str())
    }
}

pub(super) struct Life {
    random: Random,
    pub(super) project: Project,
    /// The project before the last edit.
    before: Project,
    /// Whether that edit has failed with Compose. It stands until the user deploys again.
    is_refused: bool,
    first: Value,
    history: Vec<Event>,
}

/// Returns the field, the kind and the value of each edit.
pub(super) fn rows() -> impl Iterator<Item = (&'static str, &'static str, &'static str)> {
    let lines = include_str!("edits.txt").lines().filter(|line| !line.starts_with('#'));

    lines.filter_map(|line| {
        let (field, rest) = line.split_once(' ')?;
        let (kind, value) = rest.trim_start().split_once(' ')?;
        Some((field, kind, value.trim_start()))
    })
}

fn service(random: &mut Random, name: &str) -> Value {
    let mut service = json!({
        "image": *random.pick(&["app:1", "app:${TAG}"]),
        "command": ["sh", "-c", PROGRAM.replace("NAME", name)],
        "environment": {"TEXT": "first"},
    });

    let policies = [None, Some("always"), Some("unless-stopped"), Some("on-failure"), Some("no")];
    if let Some(policy) = random.pick(&policies) {
        service["restart"] = json!(policy);
    }

    let optional = ["./cache:/m/cache", "./uploads:/m/uploads", "/m/anonymous"];
    let mut volumes: Vec<_> = optional.into_iter().filter(|_| random.chance(35)).collect();
    match name {
        "db" => volumes.push("data:/m/data"),
        "web" if random.chance(70) => service["ports"] = json!([format!("{PORT}:8080")]),
        _ => {}
    }
    service["volumes"] = json!(volumes);

    if name != "db" && random.chance(50) {
        service["depends_on"] = json!(["db"]);
    }
    service
}

impl Life {
    pub(super) fn new(seed: u64) -> Self {
        let mut random = Random::new(seed);
        let services: Value =
            SERVICES.map(|name| (name, service(&mut random, name))).into_iter().collect();

        let file = json!({
            "services": services,
            "volumes": {"data": {}, "other": {}},
            "networks": {"back": {}},
            "secrets": {"password": {"file": "./app.env"}},
            "configs": {"settings": {"file": "./app.env"}},
        });
        let project = Project { name: format!("p{seed}"), file: file.clone(), tag: "1" };
        let before = project.clone();
        Self { random, project, before, is_refused: false, first: file, history: Vec::new() }
    }

    pub(super) fn note_refusal(&mut self) {
        self.is_refused = true;
    }

    pub(super) fn describe(&self) -> String {
        let events: Vec<_> = self.history.iter().map(|event| format!("  {event:?}")).collect();
        format!("the first file: {}\n{}", self.first, events.join("\n"))
    }

    pub(super) fn next_event(&mut self) -> Event {
        let event = if self.history.is_empty() { Event::Up } else { self.choose() };
        self.history.push(event.clone());
        event
    }

    fn choose(&mut self) -> Event {
        const PRUNES: [&[&str]; 3] = [
            &["system", "prune", "--force", "--volumes"],
            &["volume", "prune", "--force", "--all"],
            &["network", "prune", "--force"],
        ];
        let service = *self.random.pick(&SERVICES);

        match self.random.below(100) {
            0..15 => Event::Exit { service, code: *self.random.pick(&[0, 1]) },
            15..20 => Event::RestartDocker,
            20..26 => Event::Reboot,
            26..30 => Event::PowerCut,
            30..40 => Event::DeleteDirectory(self.random.pick::<&str>(&["cache", "uploads"])),
            40..46 => Event::Prune(self.random.pick::<&[&str]>(&PRUNES)),
            46..52 => {
                self.undo_refused_edit();
                Event::DownAndUp
            }
            _ => {
                let undone =
                    if self.undo_refused_edit() { "the last edit is undone; " } else { "" };
                self.before = self.project.clone();
                Event::Edit { _change: format!("{undone}{}", self.edit(service)) }
            }
        }
    }

    /// Compose deploys a part of a broken file and `smr` may refuse all of it, so nothing is added to one.
    fn undo_refused_edit(&mut self) -> bool {
        if self.is_refused {
            self.project = self.before.clone();
        }
        std::mem::take(&mut self.is_refused)
    }

    fn edit(&mut self, service: &str) -> String {
        let kind = *self
            .random
            .pick(&["valid", "valid", "valid", "empty", "refused", "refused", "variable"]);
        if kind == "variable" {
            self.project.tag = self.random.pick::<&str>(&["1", "2", ""]);
            return format!("TAG={}", self.project.tag);
        }

        let edits: Vec<_> = rows().filter(|(_, of_row, _)| *of_row == kind).collect();
        let (field, _, value) = *self.random.pick(&edits);
        self.project.file["services"][service][field] = serde_json::from_str(value).unwrap();
        format!("{service}.{field} = {value}")
    }
}
