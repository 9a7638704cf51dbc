//! Tests of problems, alarms and notifications.

mod alarms;
mod backups;
mod elements;
mod forecast;
mod killed;
mod nodes;
mod outages;
mod placement;
mod remedies;
mod transcripts;
mod unnamed;
mod world;
