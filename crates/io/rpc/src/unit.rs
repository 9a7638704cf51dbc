//! Units that a service keeps running through the framework of its node.

use std::time::Duration;

use acp_base::{Code, Failure};
use acp_io_platform::OwnedFd;
use acp_wire_api::framework::{
    EraseUnit, GetUnit, RemoveUnit, SignalUnit, SignalUnitRequest, SpawnUnit, SpawnUnitRequest, Unit as WireUnit,
    UnitRequest,
};
use acp_wire_model::unit::UnitStatus;

use crate::{Client, ServiceClient};

/// Time limit for the framework to answer. It confirms the start of a process within milliseconds.
const LIMIT: Duration = Duration::from_secs(10);

/// Time limit for the framework to end the processes of a unit, which it kills if they hang.
const REMOVE_LIMIT: Duration = Duration::from_secs(20);

/// A unit that is created from a template of the framework. The calling service must be an owner of the template.
#[derive(Clone, Debug)]
pub struct Unit {
    client: Client,
    template: &'static str,
    instance: String,
}

impl Unit {
    /// Selects a unit, which may not exist.
    pub fn new(client: &Client, template: &'static str, instance: impl Into<String>) -> Self {
        Self { client: client.clone(), template, instance: instance.into() }
    }

    /// Returns the name of the unit, `<template>@<instance>`.
    pub fn name(&self) -> String {
        format!("{}@{}", self.template, self.instance)
    }

    /// Ensures that the unit runs with these parameters. A unit with other parameters is replaced, and one that is
    /// stopping is started again.
    pub async fn ensure(&self, parameters: SpawnUnitRequest) -> Result<UnitStatus, Failure> {
        match self.spawn(parameters.clone()).await {
            Err(failure) if matches!(failure.code, Code::AlreadyExists | Code::Conflict) => {
                tracing::info!(unit = self.name(), reason = %failure, "replacing a unit");
                self.remove().await?;
                self.spawn(parameters).await
            }
            result => result,
        }
    }

    /// Starts the unit with these parameters, or finds it running with them. The template and the instance in the
    /// request are ignored.
    pub async fn spawn(&self, parameters: SpawnUnitRequest) -> Result<UnitStatus, Failure> {
        self.spawn_fds(parameters, Vec::new()).await.map(|unit| unit.status)
    }

    /// Starts the unit, and passes it these file descriptors. The request contains their names.
    pub async fn spawn_fds(&self, parameters: SpawnUnitRequest, fds: Vec<OwnedFd>) -> Result<WireUnit, Failure> {
        let (template, instance) = (self.template.to_owned(), self.instance.clone());
        let request = SpawnUnitRequest { template, instance, ..parameters };
        self.framework().call_fds::<SpawnUnit>(request, fds).await.map(|(reply, _none)| reply.unit)
    }

    /// Returns the status of the unit.
    pub async fn status(&self) -> Result<UnitStatus, Failure> {
        self.framework().call::<GetUnit>(self.request()).await.map(|reply| reply.unit.status)
    }

    /// Sends a signal to its main process.
    pub async fn signal(&self, signal: &str) -> Result<(), Failure> {
        let request = SignalUnitRequest { name: self.name(), signal: signal.to_owned() };
        self.framework().call::<SignalUnit>(request).await.map(drop)
    }

    /// Stops and deletes the unit, if it exists. Its processes have ended when this returns.
    pub async fn remove(&self) -> Result<(), Failure> {
        self.framework().deadline(REMOVE_LIMIT).call::<RemoveUnit>(self.request()).await.map(drop)
    }

    /// Removes the unit with its files and logs.
    pub async fn erase(&self) -> Result<(), Failure> {
        self.remove().await?;
        self.framework().call::<EraseUnit>(self.request()).await.map(drop)
    }

    fn request(&self) -> UnitRequest {
        UnitRequest { name: self.name() }
    }

    fn framework(&self) -> ServiceClient {
        self.client.service("framework").deadline(LIMIT)
    }
}
