//! Tests of problems, alarms and notifications.

mod alarms;
mod backups;
mod elements;
mod nodes;
mod transcripts;
mod unnamed;
mod world;
