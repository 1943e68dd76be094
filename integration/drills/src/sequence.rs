//! A sequence of operations, and the line of text that stands for it.

use std::{fmt, str::FromStr};

use anyhow::{Context as _, Error, Result, bail, ensure};
use sha2::{Digest as _, Sha256};
use smr_integration::ReleasedCommit;

use crate::{
    applications::{APPLICATIONS, Application},
    operations::{
        OPERATIONS, Operation, PREVIOUS_RELEASE, UPGRADE,
        data::DATA_OPERATIONS,
        guard::GUARD,
        outage::{CALM, OUTAGE},
        shipping::SHIP,
    },
    setup::Setup,
    ways::Way,
};

/// Projects to deploy and steps to take, written like
/// `shop=stack:web,database; release shop/web n1 v0; scale shop/web during drain n2 v1`.
#[derive(Debug, Clone, PartialEq)]
pub struct Sequence {
    /// The seed that generated it.
    pub(crate) seed: Option<u64>,
    pub(crate) setup: Vec<Setup>,
    pub(crate) projects: Vec<ProjectPlan>,
    pub(crate) steps: Vec<Step>,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct ProjectPlan {
    pub(crate) name: String,
    pub(crate) way: Way,
    pub(crate) applications: Vec<&'static Application>,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Step {
    pub(crate) operation: &'static Operation,
    /// The project and application of an operation on a service.
    pub(crate) target: Option<(String, &'static Application)>,
    /// An operation on a node that runs at the same time.
    pub(crate) during: Option<&'static Operation>,
    /// The node that an operation on a node concerns, or the next member. The operator uses the
    /// member after it.
    pub(crate) node: u32,
    /// A random number for choices within the operations.
    pub(crate) variant: u32,
}

impl Sequence {
    /// Returns whether it has a step that needs real engines.
    pub(crate) fn works_on_data(&self) -> bool {
        self.steps.iter().any(|it| DATA_OPERATIONS.contains(&it.operation))
    }

    /// Returns `seed-N`, or a hash of a sequence that was not generated.
    pub fn name(&self) -> String {
        let hash = || hex::encode(&Sha256::digest(self.to_string())[..4]);
        self.seed.map_or_else(hash, |seed| format!("seed-{seed}"))
    }

    /// Returns the release that the cluster begins with, if that is not the binary under test.
    pub(crate) fn release(&self) -> Option<ReleasedCommit> {
        self.steps.first().filter(|step| *step.operation == UPGRADE).map(|_| PREVIOUS_RELEASE)
    }

    /// Returns an error if a step cannot be taken with these projects.
    pub(crate) fn check(&self) -> Result<()> {
        for project in &self.projects {
            let is_possible = project.applications.iter().all(|it| project.way.can_deploy(it));
            ensure!(
                is_possible && !project.applications.is_empty(),
                "`{project}` cannot be deployed"
            );
        }
        for (index, step) in self.steps.iter().enumerate() {
            ensure!(index == 0 || *step.operation != UPGRADE, "an upgrade must be the first step");
            ensure!(
                step.target.is_none() == step.operation.is_on_node(),
                "`{step}` has the wrong kind of target"
            );
            let may_overlap = |other: &Operation| {
                other.is_on_node() && other.may_overlap && step.operation.may_overlap
            };
            ensure!(
                step.during.is_none_or(|other| step.target.is_some() && may_overlap(other)),
                "`{step}` cannot overlap"
            );
            let Some((name, application)) = &step.target else { continue };
            let project = self
                .projects
                .iter()
                .find(|it| it.name == *name && it.applications.contains(application));
            let project =
                project.with_context(|| format!("no project has the service of `{step}`"))?;
            ensure!(
                step.operation.applies_to(project.way, application),
                "`{step}` does not apply to `{project}`"
            );
        }
        Ok(())
    }
}

impl fmt::Display for ProjectPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let applications: Vec<&str> = self.applications.iter().map(|it| it.name).collect();
        write!(f, "{}={}:{}", self.name, self.way.name(), applications.join(","))
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.operation.name)?;
        if let Some((project, application)) = &self.target {
            write!(f, " {project}/{}", application.name)?;
        }
        if let Some(other) = self.during {
            write!(f, " during {}", other.name)?;
        }
        write!(f, " n{} v{}", self.node, self.variant)
    }
}

impl fmt::Display for Sequence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let projects: Vec<String> = self.projects.iter().map(ToString::to_string).collect();
        self.setup.iter().try_for_each(|it| write!(f, "{} ", it.name()))?;
        f.write_str(&projects.join(" "))?;
        self.steps.iter().try_for_each(|step| write!(f, "; {step}"))
    }
}

/// Finds an item by its name, or lists the names.
fn named<T: Copy>(
    kind: &str,
    wanted: &str,
    items: impl IntoIterator<Item = T>,
    name: fn(T) -> &'static str,
) -> Result<T> {
    let items: Vec<T> = items.into_iter().collect();
    items.iter().copied().find(|it| name(*it) == wanted).with_context(|| {
        let names: Vec<&str> = items.iter().map(|it| name(*it)).collect();
        format!("no {kind} `{wanted}`; there are {}", names.join(", "))
    })
}

fn application(name: &str) -> Result<&'static Application> {
    named("application", name, APPLICATIONS, |it| it.name)
}

fn operation(name: Option<&str>) -> Result<&'static Operation> {
    named(
        "operation",
        name.unwrap_or_default(),
        OPERATIONS.iter().chain(DATA_OPERATIONS).copied().chain([&SHIP, &GUARD, &OUTAGE, &CALM]),
        |it| it.name,
    )
}

fn project(text: &str) -> Result<ProjectPlan> {
    let parts = text.split_once('=').and_then(|(name, rest)| Some((name, rest.split_once(':')?)));
    let (name, (way, applications)) =
        parts.with_context(|| format!("`{text}` is not like `shop=stack:web,database`"))?;
    ensure!(
        !name.is_empty() && name.bytes().all(|it| it.is_ascii_lowercase()),
        "`{name}` is not a name of lower-case letters"
    );
    let applications = applications.split(',').map(application).collect::<Result<_>>()?;
    Ok(ProjectPlan {
        name: name.to_owned(),
        way: named("way", way, Way::ALL, Way::name)?,
        applications,
    })
}

fn step(text: &str) -> Result<Step> {
    let mut words = text.split_whitespace();
    let mut step = Step {
        operation: operation(words.next())?,
        target: None,
        during: None,
        node: 1,
        variant: 0,
    };
    while let Some(word) = words.next() {
        let number = |prefix| {
            word.strip_prefix(prefix).and_then(|it: &str| it.parse::<u8>().ok()).map(u32::from)
        };
        match (word.split_once('/'), number('n'), number('v')) {
            (Some((project, name)), ..) => {
                step.target = Some((project.to_owned(), application(name)?))
            }
            (_, Some(node), _) => step.node = node,
            (.., Some(variant)) => step.variant = variant,
            _ if word == "during" => step.during = Some(operation(words.next())?),
            _ => bail!("`{word}` is not like `shop/web`, `during drain`, `n2` or `v1`"),
        }
    }
    Ok(step)
}

impl FromStr for Sequence {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let mut parts = text.split(';');
        let words = parts.next().unwrap_or_default().split_whitespace();
        let (projects, setup): (Vec<_>, Vec<_>) = words.partition(|word| word.contains('='));
        let sequence = Self {
            seed: None,
            setup: setup
                .into_iter()
                .map(|word| named("setup", word, Setup::ALL, Setup::name))
                .collect::<Result<_>>()?,
            projects: projects.into_iter().map(project).collect::<Result<_>>()?,
            steps: parts.map(step).collect::<Result<_>>()?,
        };
        sequence.check()?;
        Ok(sequence)
    }
}
