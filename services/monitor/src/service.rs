//! Task that maintains the state of the cluster and computes the health score from it.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use acp_base::{Name, Uid};
use acp_core_health::{Health, Measurements, Question, RuleInput, Subject};
use acp_io_daemon::{Reconciler, boot_now, wall_now};
use acp_io_rpc::{Change, Mirror};
use acp_wire_api::monitor::{Cause, Score};
use tokio::sync::{mpsc, watch};

use crate::polling::Nodes;

/// Interval at which the score is computed. It is short so that the effect of a repair is visible immediately.
pub(crate) const PERIOD: Duration = Duration::from_secs(1);

/// Sources of the cluster's state.
#[derive(Debug)]
pub(crate) struct Inputs {
    pub(crate) objects: Mirror,
    pub(crate) nodes: watch::Receiver<Arc<Nodes>>,
    pub(crate) measured: watch::Receiver<Arc<Measurements>>,
    pub(crate) answered: mpsc::Receiver<(Question, Option<Cause>)>,
}

/// Task that computes the score.
#[derive(Debug)]
pub(crate) struct Service {
    health: Health,
    subjects: BTreeMap<Uid, Subject>,
    /// Whether all objects were received. The score of a part of them would be wrong.
    is_whole: bool,
    questions: mpsc::Sender<Question>,
    score: watch::Sender<Option<Arc<Score>>>,
    /// Alarms that are still active although the score does not contain them.
    beneath: watch::Sender<Arc<BTreeSet<Name>>>,
}

impl Service {
    pub(crate) const fn new(
        haste: u32,
        questions: mpsc::Sender<Question>,
        score: watch::Sender<Option<Arc<Score>>>,
        beneath: watch::Sender<Arc<BTreeSet<Name>>>,
    ) -> Self {
        Self { health: Health::new(haste), subjects: BTreeMap::new(), is_whole: false, questions, score, beneath }
    }

    pub(crate) async fn run(mut self, mut reconciler: Reconciler, mut inputs: Inputs) {
        loop {
            tokio::select! {
                change = inputs.objects.next() => self.take(change),
                Some((question, cause)) = inputs.answered.recv() => self.health.answer(question, cause),
                is_due = reconciler.due() => match is_due {
                    true => reconciler.done(self.judge(&inputs)),
                    false => return,
                }
            }
        }
    }

    fn take(&mut self, change: Change) {
        match change {
            Change::Put(object) => match Subject::of(&object) {
                Some(subject) => drop(self.subjects.insert(object.uid, subject)),
                None => drop(self.subjects.remove(&object.uid)),
            },
            Change::Ended(object) | Change::Missing(object) => drop(self.subjects.remove(&object.uid)),
            Change::Whole => self.is_whole = true,
        }
    }

    fn judge(&mut self, inputs: &Inputs) -> Result<(), &'static str> {
        if !self.is_whole {
            return Err("the cluster service has not sent all objects yet");
        }
        let (nodes, measured) = (Arc::clone(&inputs.nodes.borrow()), Arc::clone(&inputs.measured.borrow()));
        let known = RuleInput {
            subjects: &self.subjects,
            nodes: nodes.members(),
            degraded: nodes.told.as_ref().map_or("", |told| told.degraded.as_str()),
            measured: &measured,
        };
        let score = self.health.judge(boot_now(), wall_now(), &known);
        metrics::gauge!("acp_monitor_score").set(score.score);
        self.beneath.send_replace(Arc::new(self.health.beneath()));
        self.score.send_replace(Some(Arc::new(score)));
        for question in self.health.questions() {
            // If the queue is full, the question is repeated in the next round.
            if self.questions.try_send(question).is_err() {
                break;
            }
        }
        Ok(())
    }
}
