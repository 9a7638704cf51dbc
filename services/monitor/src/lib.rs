#![doc = include_str!("../README.md")]

mod cause;
mod config;
mod heartbeat;
mod history;
mod minority;
mod notifications;
mod outdated;
mod polling;
mod primary_task;
mod samples;
mod service;

use std::sync::Arc;

use acp_base::{Code, Failure};
use acp_core_health::Measurements;
use acp_io_daemon::{Call, Context, Daemon, Fatal, Pace, Router, boot_now};
use acp_io_rpc::{Client, Mirror};
use acp_wire_api::{
    Interface,
    monitor::{self, GetCpuAverages, GetScore, GetSeries, Score},
};
use acp_wire_model::Kind;
pub use config::Config;
use tokio::sync::{mpsc, watch};

use crate::{
    history::History,
    primary_task::{Dependencies, PrimaryTask},
    service::{Inputs, Service},
};

/// Length of the queue of questions about causes. If there are more problems at once, they have one common cause that
/// is not a log entry.
const QUESTIONS_MAX: usize = 64;

/// Maximum number of problems that are listed in one line of the score. Each problem still has its own alarm.
const TROUBLES_SHOWN: usize = 20;

/// Monitor daemon.
#[derive(Debug)]
pub struct Monitor;

/// Runs the daemon until it is stopped.
pub fn main() -> std::process::ExitCode {
    acp_io_daemon::main::<Monitor>()
}

impl Daemon for Monitor {
    const NOUN: &'static str = "monitor";
    const INTERFACES: fn() -> Vec<Interface> = || vec![monitor::interface()];
    type Config = Config;

    fn check(config: &Config) -> Result<(), String> {
        config.check()
    }

    async fn run(config: Config, context: Context) -> Result<(), Fatal> {
        let (score, scores) = watch::channel(None);
        let (beneath, beneath_seen) = watch::channel(Arc::default());
        let (nodes, nodes_seen) = watch::channel(Arc::default());
        let (duty_nodes, known_nodes) = (nodes_seen.clone(), nodes_seen.clone());
        let nothing = Measurements::of(&context.node(), boot_now());
        let (measured, measured_seen) = watch::channel(Arc::new(nothing));
        let (questions, asked) = mpsc::channel(QUESTIONS_MAX);
        let (answers, answered) = mpsc::channel(QUESTIONS_MAX);
        let every = |period, name: &str| context.reconciler(name, Pace::every(period));
        let schedule = every(polling::NODES_PERIOD, "the list of nodes");
        context.spawn("nodes", polling::nodes(schedule, context.clone(), nodes));
        let history = History::open(&context.paths.state, &context.health);
        let schedule = every(polling::MEASUREMENTS_PERIOD, "measurements");
        let measuring = polling::measurements(schedule, context.clone(), measured, history.clone());
        context.spawn("measurements", measuring);
        context.spawn("causes", cause::find(context.client.clone(), asked, answers));
        let objects = Mirror::new(context.client.clone(), Kind::ALL.to_vec()).of_all_nodes().brief();
        let inputs = Inputs { objects, nodes: nodes_seen, measured: measured_seen, answered };
        let service = Service::new(config.haste, questions, score, beneath);
        context.spawn("service", service.run(every(service::PERIOD, "health score"), inputs));
        let reporter = context.reporter();
        let (acting, acting_seen) = watch::channel(None);
        let places = Dependencies {
            client: context.client.clone(),
            context: context.clone(),
            reporter,
            scores: scores.clone(),
            beneath: beneath_seen,
            nodes: duty_nodes,
            acting,
        };
        context.spawn("duty", PrimaryTask::new(places, config.haste).run(every(primary_task::PERIOD, "alarms")));
        let signs = heartbeat::send_heartbeats(context.client.clone(), acting_seen.clone(), scores.clone());
        context.spawn("signs of life", signs);
        let haste = config.haste;
        let schedule = every(notifications::PERIOD / haste, "notifications");
        context.spawn(
            "telling",
            notifications::send_notifications(schedule, context.client.clone(), haste, acting_seen, scores.clone()),
        );
        let schedule = every(minority::PERIOD / haste, "notifications about a lost quorum");
        context.spawn(
            "minority",
            minority::send_notifications(schedule, context.clone(), haste, scores.clone(), known_nodes),
        );
        let _server = context.serve(router(&scores, &context.client, &history))?;
        context.ready();
        context.drain.cancelled().await;
        Ok(())
    }
}

fn router(scores: &watch::Receiver<Option<Arc<Score>>>, client: &Client, history: &History) -> Router {
    let mut router = Router::new();
    let mut routes = router.with(scores);
    routes.once::<GetScore, _>(|scores, call: Call<GetScore>| {
        let mut scores = scores;
        async move {
            let known = tokio::time::timeout_at(call.context.deadline, scores.wait_for(Option::is_some)).await;
            let score = known.ok().and_then(Result::ok).and_then(|score| score.clone());
            let score = score.ok_or_else(|| {
                let text = "the monitor does not know the cluster's objects yet; is the cluster service of this controller up?";
                Failure::new(Code::Unavailable, text)
            })?;
            let mut score = call.request.kind.map_or_else(|| Score::clone(&score), |kind| score.of_kind(kind));
            score.groups.iter_mut().for_each(|line| line.problems.truncate(TROUBLES_SHOWN));
            Ok(score)
        }
    });
    let mut routes = router.with(&(client.clone(), history.clone()));
    routes.once::<GetSeries, _>(|(client, history), call: Call<GetSeries>| async move {
        history.read(&client, call.request).await
    });
    routes.once::<GetCpuAverages, _>(|(_client, history), call: Call<GetCpuAverages>| async move {
        history.cpu_averages(call.request.systems).await
    });
    router
}
