//! Executes one session's statements on the model subscriber, and injects errors.

use super::decode::decode;
use super::server::Progress;
use super::subscriber::Subscriber;
use crate::random::Random;
use crate::session::{Block, Database, Halt};
use crate::sink::Write;

/// What goes wrong by itself.
#[derive(Clone, Copy)]
pub struct Faults(pub bool);

/// The subscriber as the session with this id sees it.
pub struct Backend<'a> {
    pub id: usize,
    pub subscriber: &'a mut Subscriber,
    pub faults: Faults,
}

impl Backend<'_> {
    fn fail_once_in(&self, times: usize, random: &mut Random) -> Result<(), Halt> {
        const TRANSIENT: [&str; 5] = ["40P01", "55P03", "40001", "57014", "53100"];
        match self.faults.0 && random.once_in(times) {
            true => Err(Halt::Error(TRANSIENT[random.below(TRANSIENT.len())])),
            false => Ok(()),
        }
    }
}

impl Database for Backend<'_> {
    fn begin(&mut self) {
        self.subscriber.server.begin(self.id);
    }

    fn change(&mut self, write: &Write, random: &mut Random) -> Result<bool, Halt> {
        if !self.subscriber.server.is_executing(self.id) {
            if self.subscriber.poison == Some((write.xid, write.place.change)) {
                return Err(Halt::Error("23514"));
            }
            let op = decode(write.change(), write.piece.targets());
            self.subscriber.server.start(self.id, op);
        }
        self.fail_once_in(80, random)?;
        found_row(self.subscriber.server.go_on(self.id, random))
    }

    fn commit(&mut self, block: &Block, random: &mut Random) -> Result<bool, Halt> {
        self.fail_once_in(100, random)?;
        found_row(self.subscriber.server.check_deferred(self.id))?;
        let commits = !(self.faults.0 && random.once_in(300));
        let undo = self.subscriber.server.end(self.id, commits);
        if commits {
            let xids: Vec<u32> = block.unit.transactions.iter().map(|one| one.xid).collect();
            let ending = block.progress.as_ref().expect("COMMIT without progress");
            self.subscriber
                .committed(&xids, ending, &block.records, undo);
        }
        Ok(commits)
    }

    fn roll_back(&mut self) {
        self.subscriber.server.end(self.id, false);
    }
}

fn found_row(progress: Progress) -> Result<bool, Halt> {
    match progress {
        Progress::Done { missing } => Ok(!missing),
        Progress::Going | Progress::Waits => Err(Halt::Running),
        Progress::Error(sqlstate) => Err(Halt::Error(sqlstate)),
    }
}
