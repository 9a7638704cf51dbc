//! Clients of the soak test. Each one creates, uses and deletes its own objects, one operation after the other without
//! pauses.

use std::{
    sync::{
        PoisonError, RwLock,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use acp_base::Mutex;
use acp_dev_testkit::{Layout, process::Identity};
use anyhow::{Context as _, Result};

use super::{
    ask::{Answer, ask, must},
    journal::Journal,
    look,
    model::{Existence, Item, Kind, Model, Power, Verb},
    stop::Stop,
};
use crate::fixtures::random::Random;

/// Number of simultaneous clients. Together with the witness, this is the number of guests that two processors can
/// emulate.
pub(super) const CLIENTS: usize = 3;
/// Pause of a client while the node is off, or while a required service is missing.
const AWAY_PAUSE: Duration = Duration::from_millis(100);
/// Step in MiB for the sizes of volumes.
const STEP_MIB: u64 = 4;
/// Maximum size of a volume in MiB.
const SIZE_MIB_MAX: u64 = 32;

/// State that clients and conductor share.
#[derive(Debug)]
pub(super) struct Shared {
    pub(super) journal: Journal,
    pub(super) stop: Stop,
    /// Locked for reading by each operation, and for writing to pause all operations.
    pub(super) gate: RwLock<()>,
    /// Whether the node is without power.
    pub(super) is_away: AtomicBool,
    pub(super) models: Vec<Mutex<Model>>,
    /// Small disk that is imported as an image.
    pub(super) disk: String,
}

impl Shared {
    pub(super) fn new(disk: String, models: impl Iterator<Item = Model>) -> Self {
        Self {
            journal: Journal::new(),
            stop: Stop::default(),
            gate: RwLock::default(),
            is_away: AtomicBool::new(false),
            models: models.map(Mutex::new).collect(),
            disk,
        }
    }
}

/// Access of a client to the node that has its objects.
#[derive(Clone, Debug)]
pub(super) struct NodeAccess {
    home: Layout,
    /// Name of that node, if requests are sent through other nodes.
    name: Option<String>,
    /// Nodes that receive the requests, with equal probability.
    asked: Vec<Layout>,
}

impl NodeAccess {
    /// Sends requests to the node itself.
    pub(super) fn own(home: &Layout) -> Self {
        Self { home: home.clone(), name: None, asked: vec![home.clone()] }
    }

    /// Sends requests to any of these nodes, which forward them to the node with this name if necessary.
    pub(super) fn any(home: &Layout, name: String, asked: Vec<Layout>) -> Self {
        Self { home: home.clone(), name: Some(name), asked }
    }

    /// Selects a node for this request, and adds the necessary arguments.
    fn enter(&self, words: &[String], random: &mut Random) -> (&Layout, Vec<String>) {
        let to = self.name.iter().flat_map(|name| ["--node".to_owned(), name.clone()]);
        // The random stream is the same whether there is a choice or not.
        let drawn = if self.asked.len() > 1 { random.pick(&self.asked) } else { self.asked.first() };
        // A file must be read on the node where it is.
        let asked = drawn.filter(|_node| !words.iter().any(|word| word == "import")).unwrap_or(&self.home);
        (asked, to.chain(words.iter().cloned()).collect())
    }
}

/// Sends operations until the soak test ends or an answer contradicts a confirmed operation.
pub(super) fn work(door: &NodeAccess, shared: &Shared, client: usize, mut random: Random) {
    while !shared.stop.wait_for_end(Duration::ZERO) {
        if shared.is_away.load(Ordering::SeqCst) {
            shared.stop.wait_for_end(AWAY_PAUSE);
            continue;
        }
        let pass = shared.gate.read().unwrap_or_else(PoisonError::into_inner);
        let mut model = shared.models[client].lock();
        let result = operate(door, shared, client, &mut model, &mut random);
        drop((model, pass));
        if let Err(error) = result {
            shared.journal.defect(format!("client {client}: {error:#}"));
            return shared.stop.end();
        }
    }
}

fn operate(door: &NodeAccess, shared: &Shared, client: usize, model: &mut Model, random: &mut Random) -> Result<()> {
    let Some((at, verb)) = random.weighed(&model.choices()) else {
        shared.stop.wait_for_end(AWAY_PAUSE);
        return Ok(());
    };
    let plan = Plan::of(model, at, verb, client, &shared.disk, random);
    let began = Instant::now();
    let (asked, words) = door.enter(&plan.words, random);
    let answer = ask(asked, &words)?;
    let (took, line) = (began.elapsed(), words.join(" "));
    if matches!(&answer, Answer::Failed { code, .. } if code == "Unavailable") {
        shared.stop.wait_for_end(AWAY_PAUSE);
    }
    let end = match &answer {
        Answer::Done => "ok",
        Answer::Failed { code, .. } => code,
    };
    shared.journal.operation(&plan.called, end, took);
    shared.journal.note(&format!("client {client}: {line}: {} ({:.2} s)", answer.brief(), took.as_secs_f64()));
    model.items[at].doubt(&answer);
    plan.apply(&mut model.items[at], &answer)
        .and_then(
            |()| {
                if answer.is_excused() || is_answer_of_the_model(&answer) { Ok(()) } else { Err(answer.brief()) }
            },
        )
        .map_err(|reason| anyhow::anyhow!("{line}: {reason}"))?;
    if verb == Verb::Start && answer == Answer::Done {
        model.items[at].qemu = process(&door.home, &model.items[at].name);
    }
    Ok(())
}

/// Returns whether the model has already checked this answer.
fn is_answer_of_the_model(answer: &Answer) -> bool {
    matches!(answer, Answer::Failed { code, .. } if code == "NotFound" || code == "AlreadyExists")
}

/// Returns the process of a system that was just started, if it is known.
fn process(layout: &Layout, name: &str) -> Option<Identity> {
    let objects = look::objects(layout).ok()?;
    let status = &objects.iter().find(|seen| seen.kind == "system" && seen.name == name)?.status;
    let pid = status["pid"].as_i64().filter(|_pid| status["state"] == "running")?;
    Identity::of(i32::try_from(pid).ok()?)
}

/// Operation with all its random parameters.
struct Plan {
    verb: Verb,
    words: Vec<String>,
    /// Name in the tables.
    called: String,
    network: Option<String>,
    source: Option<String>,
    sizes: Vec<u64>,
}

impl Plan {
    fn of(model: &Model, at: usize, verb: Verb, client: usize, disk: &str, random: &mut Random) -> Self {
        let item = &model.items[at];
        let name = item.name.as_str();
        let mut plan =
            Self { verb, words: Vec::new(), called: String::new(), network: None, source: None, sizes: Vec::new() };
        let size = item.sizes.iter().max().copied().unwrap_or_default();
        let line = match (verb, item.kind) {
            (Verb::Create, Kind::System) => {
                let own = model.items.iter().find(|item| item.kind == Kind::Network);
                let own = own.filter(|own| own.belief == Existence::Present && random.below(2) == 0);
                let network = own.map_or("default", |own| own.name.as_str());
                plan.network = Some(network.to_owned());
                format!("system create {name} --image demo --network {network}")
            }
            (Verb::Create, Kind::Volume) => {
                plan.sizes = vec![STEP_MIB];
                let format = if random.below(3) == 0 { "raw" } else { "qcow2" };
                format!("volume create {name} --size {STEP_MIB}MiB --format {format}")
            }
            (Verb::Create, Kind::Image) => format!("image import {name} {disk}"),
            (Verb::Create, Kind::Network) => format!("network create {name} --address 10.{}.0.1/24", 90 + client),
            (Verb::Clone { from, linked }, _) => {
                let source = &model.items[from];
                plan.sizes.clone_from(&source.sizes);
                plan.source = linked.then(|| source.name.clone());
                let linked = if linked { " --linked" } else { "" };
                format!("volume clone {} {name}{linked}", source.name)
            }
            (Verb::Expand, _) => {
                let mib = (size + STEP_MIB).min(SIZE_MIB_MAX);
                plan.sizes = vec![mib];
                format!("volume expand {name} --size {mib}MiB")
            }
            (Verb::Start, _) => format!("system start {name}"),
            (Verb::Stop, _) => format!("--yes system stop --force {name}"),
            (Verb::Shutdown, _) => format!("--yes system stop {name} --within 1s --force"),
            (Verb::Reset, _) => format!("--yes system reset {name}"),
            (Verb::Delete, _) => deletion(item),
        };
        plan.words = line.split(' ').map(str::to_owned).collect();
        plan.called = plan.words.iter().filter(|word| *word != "--yes").take(2).cloned().collect::<Vec<_>>().join(" ");
        plan
    }

    /// Updates the model with the result.
    fn apply(self, item: &mut Item, answer: &Answer) -> Result<(), String> {
        match self.verb {
            Verb::Create | Verb::Clone { .. } => {
                (item.network, item.source) = (self.network, self.source);
                item.sizes = self.sizes;
                item.created(answer)
            }
            Verb::Expand => item.expanded(&self.sizes, answer),
            Verb::Start => item.powered(Power::On, answer),
            Verb::Stop | Verb::Shutdown => item.powered(Power::Off, answer),
            // No stored data changes.
            Verb::Reset => Ok(()),
            Verb::Delete => item.deleted(answer),
        }
    }
}

/// Returns the command that deletes an object for good. In the recycle bin, it would keep its files, and a volume its name.
fn deletion(item: &Item) -> String {
    let purge = match item.kind {
        Kind::System | Kind::Volume => " --purge",
        Kind::Image | Kind::Network => "",
    };
    format!("--yes {} delete{purge} {}", item.kind.noun(), item.name)
}

/// Deletes the remaining objects of a client: clones before their sources, systems before their networks.
pub(super) fn delete_all(layout: &Layout, model: &mut Model) -> Result<()> {
    let rank = |kind: Kind| match kind {
        Kind::System => 0,
        Kind::Volume => 1,
        Kind::Image | Kind::Network => 2,
    };
    let mut left: Vec<_> = model.items.drain(..).filter(|item| item.belief == Existence::Present).collect();
    left.sort_by_key(|item| rank(item.kind));
    while !left.is_empty() {
        let is_source = |name: &String| left.iter().any(|other| other.source.as_ref() == Some(name));
        let at = left.iter().position(|item| !is_source(&item.name)).context("clones of each other")?;
        let item = left.remove(at);
        let words = |line: String| line.split(' ').map(str::to_owned).collect::<Vec<_>>();
        let name = &item.name;
        if item.power == Power::On {
            must(layout, &words(format!("--yes system stop --force {name}")))?;
        }
        must(layout, &words(deletion(&item)))?;
    }
    Ok(())
}
