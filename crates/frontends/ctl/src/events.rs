//! `events`: follows events or waits for one.

mod current_state;
mod follow;
mod node_state;

use jiff::{Timestamp, tz::TimeZone};
use smr_cli_runtime::{
    args::{EventOutput, EventsArgs, implied},
    error::Error,
    settings::{Settings, stderr_is_terminal},
};
use smr_model::{Event, Kind, ObjectKey, ObjectRef, ReplicaKey};
use smr_wire::{EventList, EventQuery, ReplicaQuery};

use self::follow::EventFollower;
use super::{
    DONE, Outcome, object_key,
    projects::{self, Projects},
};

/// Runs `events`.
pub async fn run(settings: &Settings, mut args: EventsArgs) -> Outcome {
    args.resource = args.resource.or(args.target.take().map(|target| *target));

    // A single word is a project, unless it names a replica or an object that is awaited.
    if let Some(resource) =
        args.resource.as_ref().filter(|it| args.wait.is_none() && it.is_kind_implied)
    {
        let client = settings.client()?;
        let replicas = client.replicas(&ReplicaQuery::default()).await?.items;
        let named = super::replica::select(settings, &replicas, resource)?;

        if named.is_empty()
            && let Some(first) = projects::select(&client, &replicas, resource).await?.first()
        {
            let projects = Projects::read(&client).await?;
            let project = projects.containing(&first.group, &first.name);
            return show(settings, &args, None, Some((project, &projects))).await;
        }
        if let [replica] = &named[..]
            && resource
                .name
                .as_ref()
                .is_some_and(|name| name.ends_with(&format!("{}-{}", replica.name, replica.index)))
        {
            args.resource =
                Some(implied(&format!("{}/{}", replica.group, replica.generated_name())));
        }
    }

    let resource = match &args.resource {
        Some(resource) => {
            Some(Target::new(settings, &super::names::resolve(settings, resource).await?)?)
        }
        None => None,
    };
    match &args.wait {
        Some(kind) => {
            let node =
                node_state::NodeCondition::from_event_type(kind).filter(|_| resource.is_none());
            let wait = async {
                match node {
                    Some(what) => {
                        node_state::wait(settings, what, kind, args.node.as_deref()).await
                    }
                    None => wait(settings, &args, kind, resource.as_ref()).await,
                }
            };
            let Some(timeout) = args.timeout else { return wait.await };
            tokio::time::timeout(timeout.0, wait).await.unwrap_or_else(|_| {
                let what = match &args.resource {
                    Some(_) => format!("`{kind}` for the resource"),
                    None => format!("`{kind}`"),
                };
                Err(Error::WaitTimeout { what, seconds: timeout.0.as_secs(), missing: Vec::new() })
            })
        }
        None => show(settings, &args, resource.as_ref(), None).await,
    }
}

/// Returns whether this event type signals that a node has started.
pub fn is_start(kind: Option<&str>) -> bool {
    kind.and_then(node_state::NodeCondition::from_event_type)
        == Some(node_state::NodeCondition::Started)
}

/// The type of deletion events.
const DELETED: &str = "deleted";

/// The object or replica that events are filtered by.
#[derive(Debug)]
pub(super) struct Target {
    kind: Kind,
    group: String,
    name: String,
    prefix: String,
}

impl Target {
    fn new(settings: &Settings, resource: &ObjectRef) -> Result<Self, Error> {
        let key = object_key(settings, resource)?;
        let name = resource.field.clone().unwrap_or(key.name);
        Ok(Self { kind: key.kind, group: key.group, name, prefix: key.prefix })
    }

    /// Returns whether the event concerns the target or, except for deletions, one of its replicas.
    fn matches_event(&self, event: &Event, wanted: &str) -> bool {
        let object = &event.object;
        object.kind == self.kind
            && object.group == self.group
            && object.prefix == self.prefix
            && (object.name == self.name
                || (wanted != DELETED
                    && self.kind == Kind::Containers
                    && self.has_replica_named(&object.name)))
    }

    /// Returns whether `generated` is the generated name of a replica of this object.
    fn has_replica_named(&self, generated: &str) -> bool {
        let index = generated
            .strip_prefix(&self.group)
            .and_then(|rest| rest.strip_prefix('-')?.strip_prefix(&self.name)?.strip_prefix('-'));
        index.is_some_and(|index| {
            !index.is_empty() && index.bytes().all(|byte| byte.is_ascii_digit())
        })
    }

    /// Returns whether `key` is the target or one of its replicas.
    fn is_replica(&self, key: &ReplicaKey) -> bool {
        key.group == self.group && (key.generated_name() == self.name || key.name == self.name)
    }

    fn short(&self) -> String {
        format!("{}/{}/{}", self.kind, self.group, self.name)
    }
}

/// Waits for an event. Returns immediately if the state is already reached.
async fn wait(
    settings: &Settings,
    args: &EventsArgs,
    kind: &str,
    target: Option<&Target>,
) -> Outcome {
    let client = settings.client()?;
    let mut from = args.from;
    if let Some(target) = target
        && from.is_none()
    {
        let (holds, revision) = current_state::is_reached(&client, target, kind).await?;
        if holds {
            return Ok(DONE);
        }
        from = Some(revision + 1);
    }
    let query = EventQuery {
        from,
        new: from.is_none(),
        resource: target.map(Target::short),
        ..EventQuery::default()
    };
    let mut events = EventFollower::new(client, settings.printer, query);
    loop {
        let event = events.next().await?;
        if event.kind == kind && target.is_none_or(|target| target.matches_event(&event, kind)) {
            return Ok(DONE);
        }
    }
}

/// Prints events.
async fn show(
    settings: &Settings,
    args: &EventsArgs,
    target: Option<&Target>,
    project: Option<(&str, &Projects)>,
) -> Outcome {
    let client = settings.client()?;
    /// How many past events a person sees before the new ones.
    const RECENT: usize = 20;
    let is_readable = args.output == EventOutput::Table
        && (settings.printer.is_terminal() || args.since.is_some());
    let (since, ends) =
        (args.since.map(|it| it.seconds(Timestamp::now())), args.no_follow || args.since.is_some());
    let mut query = EventQuery {
        from: args.from,
        new: args.from.is_none() && !ends && !is_readable,
        resource: target.map(Target::short),
        ..EventQuery::default()
    };

    let group = settings
        .only_group
        .as_ref()
        .filter(|_| project.is_none() && (is_readable || since.is_some()));
    let is_shown = |it: &Event| {
        !(is_readable && it.is_routine())
            && Some(it.time.as_second()) >= since
            && group.is_none_or(|group| it.object.group == *group)
            && project.is_none_or(|(name, projects)| projects.containing_object(&it.object) == name)
    };
    let print = |event: &Event| {
        if is_readable {
            settings.printer.line(describe(event))
        } else {
            print(settings, args.output, event)
        }
    };

    if ends || is_readable {
        let EventList { revision, mut items } = client.events(&query).await?;
        items.retain(is_shown);
        let skipped =
            if ends || args.from.is_some() { 0 } else { items.len().saturating_sub(RECENT) };
        items[skipped..].iter().try_for_each(print)?;
        if (is_readable && !ends) || (items.is_empty() && (is_readable || target.is_some())) {
            settings.printer.note(if ends {
                "note: no events found"
            } else {
                "note: following new events; `--since 24h` shows earlier ones"
            });
        }
        if ends {
            return Ok(DONE);
        }
        query.from = Some(revision + 1);
    }

    if !settings.printer.is_terminal() && stderr_is_terminal() {
        // Without this note, `smrctl events | tail` would appear to hang.
        settings
            .printer
            .note("note: following new events; use `--no-follow` to show past events and exit");
    }
    let mut events = EventFollower::new(client, settings.printer, query);
    loop {
        let event = events.next().await?;
        if is_shown(&event) {
            print(&event)?;
        }
    }
}

/// Formats a time of the last days, in the user's time zone.
pub(crate) fn local_time(time: Timestamp) -> String {
    time.to_zoned_datetime(TimeZone::system()).strftime("%b %d %H:%M:%S").to_string()
}

/// Returns the shortest name of an event's subject.
pub(crate) fn subject(object: &ObjectKey) -> String {
    match object.kind {
        Kind::Containers => format!("{}/{}", object.group, object.name),
        _ if object.is_of_cluster() => format!("{}/{}", object.group, object.name),
        _ => object.short(),
    }
}

/// Returns whether an event's subject is a node or the cluster itself.
fn describe(Event { time, kind, object, message, node, .. }: &Event) -> String {
    let details = if message.is_empty() { &format!("on {node}") } else { message };
    format!(
        "{}  {:19}  {:24}  {details}",
        local_time(*time),
        kind.replace('_', " "),
        subject(object)
    )
    .replace(char::is_control, " ")
}

fn print(settings: &Settings, output: EventOutput, event: &Event) -> Result<(), Error> {
    match output {
        EventOutput::Table => settings.printer.json_line("event: ", event),
        EventOutput::Json => settings.printer.json_line("", event),
        EventOutput::Wide => {
            let Event { time, kind, object, message, .. } = event;
            let text = format!("{time:.0}  {kind}  {object}  {message}");
            settings.printer.line(text.trim_end().replace(|c: char| c.is_control(), " "))
        }
    }
}
