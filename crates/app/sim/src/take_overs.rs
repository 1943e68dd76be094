//! Takes a Compose project over with the real machine of `smr-takeover`, on a model of one engine.

use smr_takeover::{Command, OldContainer, OldNetwork, TakeOver};
use smr_wire::TakeOverPhase;

use crate::{Check, Failure};

/// What befalls a take-over.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mishap {
    /// smr is killed after a command, or after a phase was stored.
    Kill,
    /// The machine loses power there, so that only containers with a restart policy run afterwards.
    PowerCut,
    /// A command of the way forward fails, after it has had its effect.
    Error,
    /// The quorum is lost there, and returns only once the old containers run or the replicas are ready.
    /// A runner on another node is away there until its lease has expired.
    CutOff,
}

/// Which node carries a take-over out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TakeOverRunner {
    /// That of the old containers.
    Local,
    /// Another one, as for a restricted worker.
    Remote,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Container {
    runs: bool,
    restarts: bool,
    is_renamed: bool,
    /// Whether it refers to the network that exists now.
    is_connected: bool,
}

const UNTOUCHED: Container =
    Container { runs: true, restarts: true, is_renamed: false, is_connected: true };

#[derive(Debug)]
struct Host {
    /// The database and the application; `None` once removed.
    old: [Option<Container>; 2],
    has_old_network: bool,
    /// Whether the objects are stored. Their replicas may then start at any time.
    is_applied: bool,
    /// Whether the node ignores the objects.
    is_withheld: bool,
    /// Whether a remote runner holds a lease.
    is_leased: bool,
    becomes_ready: bool,
}

impl Host {
    fn container(&mut self, old: &OldContainer) -> Result<&mut Container, String> {
        self.old[old.level].as_mut().ok_or_else(|| format!("{} is gone", old.name))
    }

    fn execute(&mut self, record: &TakeOver, command: Command<'_>) -> Result<(), String> {
        let require =
            |is_true: bool| if is_true { Ok(()) } else { Err(format!("{command:?} fails")) };

        match command {
            Command::RenewLease | Command::EndLease if self.is_withheld => {
                require(record.is_on_way_back())?
            }
            Command::RenewLease => self.is_leased = record.can_undo_locally(true),
            Command::EndLease => self.is_leased = false,

            Command::DisableRestart(old) => self.container(old)?.restarts = false,
            Command::Stop(old) => self.container(old)?.runs = false,
            Command::Rename(old) => self.container(old)?.is_renamed = true,
            Command::RemoveNetwork(_) => {
                require(self.old.iter().flatten().all(|container| !container.runs))?;
                self.has_old_network = false;
                self.old.iter_mut().flatten().for_each(|container| container.is_connected = false);
            }

            Command::Apply => self.is_applied = true,
            Command::AwaitReady => {
                let has_names = self.old.iter().flatten().all(|container| container.is_renamed);
                require(self.becomes_ready && has_names && !self.has_old_network)?;
            }
            Command::RemoveContainer(old) => self.old[old.level] = None,

            Command::CheckWayBack => require(self.old.iter().all(Option::is_some))?,
            Command::RemoveObjects => self.is_applied = false,
            Command::WithholdObjects => self.is_withheld = true,
            Command::CreateNetwork(_) => self.has_old_network = true,
            Command::Restore(old) => {
                let is_connected = self.has_old_network;
                let container = self.container(old)?;
                *container = Container { runs: container.runs, is_connected, ..UNTOUCHED };
            }
            Command::Start(old) => {
                let container = self.container(old)?;
                container.runs = container.is_connected;
                require(container.runs)?;
            }

            Command::Pull(_)
            | Command::RelaxPlacement
            | Command::HoldVolumes(_)
            | Command::ReleaseVolumes(_)
            | Command::RemoveService(_)
            | Command::AwaitTasksGone
            | Command::CreateService(_) => {}
        }
        Ok(())
    }

    fn expire_lease(&mut self, record: &TakeOver) -> Result<(), Failure> {
        if self.is_leased {
            for command in record.local_undo_batches().into_iter().flatten() {
                let has_succeeded = self.execute(record, command).is_ok();
                self.check(has_succeeded, "a local undo fails")?;
                self.check_not_both()?;
            }
        }

        let new_runs = self.is_applied && !self.is_withheld && self.becomes_ready;
        self.check(new_runs || self.old == [Some(UNTOUCHED); 2], "nothing runs without the runner")
    }

    fn lose_power(&mut self) {
        for container in self.old.iter_mut().flatten() {
            container.runs = container.restarts && container.is_connected;
        }
    }

    fn check(&self, is_true: bool, problem: &str) -> Result<(), Failure> {
        if is_true {
            Ok(())
        } else {
            Err(Failure { check: Check::OldOrNew, message: format!("{problem}: {self:?}") })
        }
    }

    fn check_not_both(&self) -> Result<(), Failure> {
        let old_runs = self.old.iter().flatten().any(|container| container.runs);
        let new_runs = self.is_applied && !self.is_withheld;
        self.check(!(old_runs && new_runs), "old containers run beside the replicas")
    }
}

fn record(runner: TakeOverRunner) -> TakeOver {
    let container = |(level, name): (usize, &str)| OldContainer {
        name: name.to_owned(),
        level,
        was_running: true,
        is_replaced: true,
        ..OldContainer::default()
    };
    TakeOver {
        runner: u64::from(runner == TakeOverRunner::Remote),
        containers: ["db", "app"].into_iter().enumerate().map(container).collect(),
        networks: vec![OldNetwork::default()],
        new_images: ["new".to_owned()].into(),
        ..TakeOver::default()
    }
}

/// Runs a take-over in which each mishap follows the step with its number. Returns the phase that it ends in,
/// and the number of its steps.
///
/// # Errors
/// Fails if old and new ever run together, or if in the end neither does.
pub fn take_over(
    runner: TakeOverRunner,
    becomes_ready: bool,
    mishaps: &[(usize, Mishap)],
) -> Result<(TakeOverPhase, usize), Failure> {
    let mut host = Host {
        old: [Some(UNTOUCHED); 2],
        has_old_network: true,
        is_applied: false,
        is_withheld: false,
        is_leased: false,
        becomes_ready,
    };
    let (mut stored, mut steps) = (record(runner), 0);
    let is_remote = runner == TakeOverRunner::Remote;
    let (mut has_quorum, mut may_be_applied) = (true, false);

    while stored.phase.is_active() {
        let record = stored.clone();
        let is_local_undo = !has_quorum && record.can_undo_locally(may_be_applied);
        may_be_applied |= has_quorum && record.phase == TakeOverPhase::Starting;
        let batches = if is_local_undo { record.local_undo_batches() } else { record.batches() };
        let mut errors = Vec::new();
        let (mut has_crashed, mut is_abandoned) = (false, false);

        // The first step of a phase is that it has been stored.
        for command in [None].into_iter().chain(batches.into_iter().flatten().map(Some)) {
            errors.extend(command.and_then(|command| host.execute(&record, command).err()));
            let mishap = mishaps.iter().find(|(step, _)| *step == steps).map(|(_, mishap)| *mishap);
            steps += 1;

            match mishap {
                Some(Mishap::PowerCut) => host.lose_power(),
                Some(Mishap::CutOff) if is_remote => host.expire_lease(&record)?,
                Some(Mishap::CutOff) => has_quorum = false,
                Some(Mishap::Error) if !record.is_on_way_back() && !is_local_undo => {
                    errors.push("injected".to_owned())
                }
                _ => {}
            }
            host.check_not_both()?;

            has_crashed = matches!(mishap, Some(Mishap::Kill | Mishap::PowerCut));
            is_abandoned = !has_quorum && !is_local_undo && record.waits_for_cluster();
            if has_crashed
                || is_abandoned
                || (!errors.is_empty() && !record.continues_after_errors())
            {
                break;
            }
        }

        if has_crashed {
            may_be_applied = true;
            if host.is_withheld && !is_remote {
                stored.begin_local_undo()
            } else {
                stored.interrupt()
            }
        } else if is_local_undo {
            host.check(host.old == [Some(UNTOUCHED); 2], "nothing runs without a quorum")?;
            has_quorum = true;
            stored.begin_local_undo();
        } else if !is_abandoned {
            stored.advance(errors);
        }
    }
    host.is_withheld = false;

    // The result must outlast the next reboot too.
    for _ in 0..2 {
        match stored.phase {
            TakeOverPhase::Done => {
                host.check(host.is_applied && becomes_ready, "no replicas run")?
            }
            _ => host.check(
                host.old == [Some(UNTOUCHED); 2],
                "the old containers are not as they were",
            )?,
        }
        host.lose_power();
        host.check_not_both()?;
    }
    Ok((stored.phase, steps))
}
