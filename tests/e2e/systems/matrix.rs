//! Runs every command for one system in every state, and compares its `--plan` with what it then does.
//!
//! A plan changes nothing. If it refuses, the command ends with the same status and changes nothing. If it accepts, the
//! command succeeds with the effects that the plan names, and with no others.
//!
//! The methods of the hypervisor have such a matrix without a node, in `services/hypervisor/tests/it/matrix.rs`.

mod facts;
mod model;
mod plans;
mod rows;
mod spec;
mod subject;

use std::time::Instant;

use anyhow::{Context as _, Result, ensure};

use self::{
    facts::Observer,
    model::Model,
    rows::{Operation, Row, Step},
    subject::{Power, Setup, State, Subject},
};
use crate::fixtures::world::World;

cases! {
    gate {
        every_command_for_a_system_has_a_row_or_a_reason: rows::cover_all_commands;
    }
    slow {
        control_of_a_stopped_machine: control(Setup::Machine, Power::Stopped);
        control_of_a_running_machine: control(Setup::Machine, Power::Running);
        control_of_a_paused_machine: control(Setup::Machine, Power::Paused);
        control_of_a_stopped_container: control(Setup::Container, Power::Stopped);
        control_of_a_running_container: control(Setup::Container, Power::Running);
        control_of_a_paused_container: control(Setup::Container, Power::Paused);
        control_of_a_stopped_service: control(Setup::Stack, Power::Stopped);
        control_of_a_running_service: control(Setup::Stack, Power::Running);
        control_of_a_paused_service: control(Setup::Stack, Power::Paused);
        data_of_a_stopped_machine: data(Setup::Machine, Power::Stopped);
        data_of_a_running_machine: data(Setup::Machine, Power::Running);
        data_of_a_paused_machine: data(Setup::Machine, Power::Paused);
        data_of_a_running_machine_with_a_share: data(Setup::MachineWithShare, Power::Running);
        backups_and_clones_of_a_paused_machine_with_a_share: backups_and_clones;
        data_of_a_stopped_container: data(Setup::Container, Power::Stopped);
        data_of_a_running_container: data(Setup::Container, Power::Running);
        data_of_a_paused_container: data(Setup::Container, Power::Paused);
        data_of_a_stopped_service: data(Setup::Stack, Power::Stopped);
        data_of_a_running_service: data(Setup::Stack, Power::Running);
        data_of_a_paused_service: data(Setup::Stack, Power::Paused);
    }
}

fn backups_and_clones(world: &World) -> Result<()> {
    run(world, State { setup: Setup::MachineWithShare, power: Power::Paused }, &[rows::BACKUPS, rows::CLONES])
}

fn control(setup: Setup, power: Power) -> impl FnOnce(&World) -> Result<()> {
    move |world| run(world, State { setup, power }, rows::CONTROL)
}

fn data(setup: Setup, power: Power) -> impl FnOnce(&World) -> Result<()> {
    let memory: &[Row] = if setup == Setup::Machine { &[rows::MEMORY] } else { &[] };
    move |world| run(world, State { setup, power }, &[rows::DATA, memory].concat())
}

/// Runs rows on one system, so that each finds what the earlier ones have left. Reports all rows that fail.
fn run(world: &World, state: State, rows: &[Row]) -> Result<()> {
    let subject = Subject::create(world, state)?;
    let mut run = Run { world, observer: Observer::new(world)?, model: Model::new(subject.name()), subject };
    let mut wrong = Vec::new();
    for row in rows {
        wrong.extend(run.row(row).err().map(|error| format!("{error:#}")));
    }
    ensure!(wrong.is_empty(), "{}", wrong.join("\n\n"));
    Ok(())
}

struct Run<'a> {
    world: &'a World,
    subject: Subject<'a>,
    observer: Observer<'a>,
    model: Model,
}

impl Run<'_> {
    fn row(&mut self, row: Row) -> Result<()> {
        self.subject.delete_copies_and_snapshots()?;
        self.model.facts = self.observer.read_settled()?;
        for step in row.iter() {
            let began = Instant::now();
            match step {
                Step::Run(operation) => {
                    let line = self.subject.complete(operation.line)?;
                    self.operation(operation, &line).with_context(|| format!("acpctl {line}"))?;
                    eprintln!("{:5.1} s  {line}", began.elapsed().as_secs_f32());
                }
                Step::Write => {
                    self.subject.write_new_mark(&self.observer)?;
                    self.model.facts = self.observer.read_settled()?;
                }
                Step::SaveMemory => {
                    self.subject.save_memory()?;
                    self.model.note_snapshot("live");
                }
                Step::WaitForGuest => self.subject.wait_for_guest()?,
            }
        }
        Ok(())
    }

    fn operation(&mut self, operation: &Operation, line: &str) -> Result<()> {
        self.subject.enter_state()?;
        // The marks are those that the last operation had to leave, so a late change is noticed too.
        self.model.facts = self.observer.read_with_marks(&self.model.facts)?;
        let words: Vec<&str> = ["--yes"].into_iter().chain(line.split(' ')).collect();
        let is_accepted = (operation.is_accepted)(self.subject.state);

        let planned = operation.has_plan.then(|| plans::read(self.world, &words)).transpose()?;
        let after_plan = self.observer.read_with_marks(&self.model.facts)?;
        ensure!(after_plan == self.model.facts, "the plan has changed {:#?} to {after_plan:#?}", self.model.facts);

        let called = self.world.node.acpctl(&words)?;
        match &planned {
            Some(Ok(plan)) => {
                ensure!(called.status == 0, "the plan is {plan:?}, and the command fails: {called:?}");
                self.model.apply(plan)?;
            }
            Some(Err(refusal)) => ensure!(called.status == refusal.status, "the plan is {refusal:?}, but: {called:?}"),
            None => self.model.note_export(),
        }
        ensure!((called.status == 0) == is_accepted, "its row does not expect {called:?}");
        self.observer.wait_for(&self.model.facts).with_context(|| format!("{planned:?}"))
    }
}
