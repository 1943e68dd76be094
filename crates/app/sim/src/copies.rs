//! A volume that moves between two nodes and fails over, with the real verdicts of `smr-copies`. The
//! nodes are a model of the agent: they crash, are cut off, and restart with an outdated keyspace.

use jiff::Timestamp;
use smr_copies::{Verdict, may_still_switch, verdict};
use smr_model::{Copied, JobRun, JobRunState};

use crate::{Bug, Check, Failure, Options, random::Random};

/// Each block has the number of the last write to it.
type Volume = [u64; 3];

#[derive(Clone, Default)]
struct Keyspace {
    data_on: usize,
    /// The latest run, and whether it is a move.
    run: JobRun,
    is_move: bool,
    /// The write that the other node's standby is known to have.
    standby: Option<u64>,
    /// Whether the node with the data has yet to apply its journal.
    is_promoted: bool,
}

#[derive(Default)]
struct Node {
    volume: Volume,
    /// A committed update that it has yet to apply.
    journal: Option<Volume>,
    /// The revision that it has, and the one that it would have after a crash.
    seen: usize,
    synced: usize,
    is_cut_off: bool,
    is_running: bool,
    has_fence: bool,
    is_confirmed: bool,
    /// The run that it sends, how far it has got, and what it has read.
    sending: Option<(u64, usize, Volume)>,
}

struct World {
    bug: Option<Bug>,
    history: Vec<Keyspace>,
    nodes: [Node; 2],
    /// The states of the volume since the last failover.
    moments: Vec<Volume>,
    /// The node that may still write because a user has failed over.
    abandoned: Option<usize>,
    switches: usize,
}

fn require(holds: bool, check: Check, message: &str) -> Result<(), Failure> {
    if holds { Ok(()) } else { Err(Failure { check, message: message.to_owned() }) }
}

/// Returns the number of switches and failovers.
///
/// # Errors
/// Fails if a write is lost, two nodes write, or a replica starts on half a copy.
pub fn volume_copies(options: &Options) -> Result<usize, Failure> {
    let mut random = Random::new(options.seed);
    let (history, moments) = (vec![Keyspace::default()], vec![Volume::default()]);
    let mut world = World {
        bug: options.bug,
        history,
        nodes: Default::default(),
        moments,
        abandoned: None,
        switches: 0,
    };
    for number in 1..=options.steps {
        let at = random.below(2) as usize;
        match random.below(100) {
            0 => world.crash(at),
            1 => world.nodes[at].is_cut_off = true,
            2..=7 => world.nodes[at].is_cut_off = false,
            8..=19 => world.catch_up(at, random.chance(200)),
            20..=34 => world.start(at)?,
            35..=49 => world.write(at, number, random.below(3) as usize)?,
            50..=79 => world.send(at),
            80..=89 => world.lead(&mut random),
            _ => world.ask(&mut random)?,
        }
    }
    Ok(world.switches)
}

impl World {
    fn current(&self) -> &Keyspace {
        &self.history[self.history.len() - 1]
    }

    fn commit(&mut self, change: impl FnOnce(&mut Keyspace)) {
        let mut next = self.current().clone();
        change(&mut next);
        self.history.push(next);
    }

    /// A power cut.
    fn crash(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        (node.seen, node.is_running, node.sending, node.is_cut_off) =
            (node.synced, false, None, true);
        node.is_confirmed = self.bug == Some(Bug::ForgetFence);
    }

    /// A read barrier, and what the agent does after one.
    fn catch_up(&mut self, at: usize, syncs: bool) {
        if self.nodes[at].is_cut_off {
            return;
        }
        let Keyspace { data_on, run, is_promoted, .. } = self.current().clone();
        let is_own = may_still_switch(&run) && run.progress.node_id == Some(at as u64);
        if is_own && self.nodes[at].sending.is_none() {
            self.commit(|it| it.run.progress.state = JobRunState::Failed);
        } else if data_on == at && is_promoted {
            self.nodes[at].apply_journal();
            self.commit(|it| it.is_promoted = false);
        }
        let node = &mut self.nodes[at];
        node.seen = self.history.len() - 1;
        node.synced = if syncs { node.seen } else { node.synced };
        node.is_running &= data_on == at;
        node.is_confirmed |= !is_own;
        node.sending.take_if(|it| !is_own || it.0 != run.number);
        self.abandoned.take_if(|it| *it == at);
    }

    fn start(&mut self, at: usize) -> Result<(), Failure> {
        let (node, view) = (&self.nodes[at], &self.history[self.nodes[at].seen]);
        let is_held = (node.has_fence && !node.is_confirmed)
            || (view.is_move && node.sending.is_some_and(|it| it.1 > 2));
        if node.is_running || view.data_on != at || view.is_promoted || is_held {
            return Ok(());
        }
        if self.abandoned != Some(at) {
            require(
                self.current().data_on == at,
                Check::OneWriter,
                "a node starts on its old copy",
            )?;
            require(
                self.moments.last() == Some(&node.volume),
                Check::NothingLost,
                "a node starts without the last write",
            )?;
        }
        self.nodes[at].is_running = true;
        Ok(())
    }

    fn write(&mut self, at: usize, number: u64, block: usize) -> Result<(), Failure> {
        if !self.nodes[at].is_running || self.abandoned == Some(at) {
            return Ok(());
        }
        require(self.current().data_on == at, Check::OneWriter, "a node writes to its old copy")?;
        self.nodes[at].volume[block] = number;
        self.moments.push(self.nodes[at].volume);
        Ok(())
    }

    /// One step of a sender: three live blocks, the stop or pause, three more blocks, and its report.
    fn send(&mut self, at: usize) {
        let (keyspace, is_linked) =
            (self.current().clone(), self.nodes.iter().all(|it| !it.is_cut_off));
        let (run, journals) =
            (&keyspace.run, keyspace.standby.is_some() && self.bug != Some(Bug::TornStandby));
        if !is_linked || keyspace.data_on != at || keyspace.is_promoted {
            return;
        }
        let Some((_, step, mut read)) =
            self.nodes[at].sending.filter(|it| it.0 == run.number && may_still_switch(run))
        else {
            if run.is_open() && run.number > 0 {
                self.commit(|it| {
                    (it.run.progress.state, it.run.progress.node_id) =
                        (JobRunState::Running, Some(at as u64))
                });
                self.nodes[at].sending = Some((run.number, 0, Volume::default()));
                self.nodes[1 - at].apply_journal();
                (0..2).for_each(|it| self.catch_up(it, false));
            }
            return;
        };
        let [sender, receiver] = self.nodes.get_disjoint_mut([at, 1 - at]).expect("they differ");
        match step {
            0..=2 => read[step] = sender.volume[step],
            3 => {
                sender.is_running &= !keyspace.is_move;
                read = if self.bug == Some(Bug::SkipLastPass) { read } else { sender.volume };
            }
            7 => {
                (sender.has_fence, sender.is_confirmed) = (true, !keyspace.is_move);
                receiver.journal = Some(read);
            }
            8 => receiver.apply_journal(),
            _ => {}
        }
        if matches!(step, 0..=2 | 4..=6) && !journals {
            receiver.volume[step % 4] = read[step % 4];
        }
        sender.sending = Some((run.number, step + 1, read));
        if step == 9 {
            let as_of = Timestamp::from_second(read.into_iter().max().unwrap_or(0).cast_signed())
                .unwrap_or_default();
            self.commit(|it| it.run.progress.copied = Some(Copied { node: 1 - at as u64, as_of }));
        }
    }

    fn lead(&mut self, random: &mut Random) {
        let Keyspace { data_on, mut run, is_move, .. } = self.current().clone();
        if self.bug == Some(Bug::SwitchEarly) && is_move {
            run.progress.copied.get_or_insert(Copied { node: 0, as_of: Timestamp::UNIX_EPOCH });
        }
        let obstacle = (self.nodes[1 - data_on].is_cut_off && random.chance(300)).then(String::new);
        match verdict(&run, obstacle) {
            Verdict::Wait => {}
            Verdict::Fail(_) => self.commit(|it| it.run.progress.state = JobRunState::Failed),
            Verdict::Complete(copied) => {
                self.switches += usize::from(is_move);
                self.commit(|it| {
                    it.run.progress.state = JobRunState::Completed;
                    it.standby = (!is_move).then(|| copied.as_of.as_second().cast_unsigned());
                    it.data_on = if is_move { 1 - data_on } else { data_on };
                });
            }
        }
    }

    /// A user starts or cancels a run, or fails over.
    fn ask(&mut self, random: &mut Random) -> Result<(), Failure> {
        let Keyspace { data_on, run, standby, is_promoted, .. } = self.current().clone();
        if let Some(as_of) =
            standby.filter(|_| self.nodes[data_on].is_cut_off && !is_promoted && random.chance(300))
        {
            let other = &self.nodes[1 - data_on];
            let moment =
                self.moments.iter().position(|it| *it == other.journal.unwrap_or(other.volume));
            require(moment.is_some(), Check::NoHalfCopy, "the standby is no moment of the volume")?;
            self.moments.truncate(moment.unwrap_or(0) + 1);
            require(
                self.moments.as_flattened().iter().any(|it| *it >= as_of),
                Check::NothingLost,
                "the standby is older than was shown",
            )?;
            self.commit(|it| {
                (it.data_on, it.standby, it.is_promoted) = (1 - data_on, None, true);
                it.run.progress.state = JobRunState::Lost;
            });
            (self.abandoned, self.switches) = (Some(data_on), self.switches + 1);
        } else if !run.progress.state.is_active() || run.cancelled || run.number == 0 {
            let is_move = random.chance(500);
            self.commit(|it| {
                (it.run, it.is_move) =
                    (JobRun { number: run.number + 1, ..JobRun::default() }, is_move)
            });
        } else if random.chance(50) {
            self.commit(|it| it.run.cancelled = true);
        }
        Ok(())
    }
}

impl Node {
    fn apply_journal(&mut self) {
        self.volume = self.journal.take().unwrap_or(self.volume);
    }
}
