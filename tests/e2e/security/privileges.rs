//! S12: permissions of users, processes and files. The tables correspond to those in docs/threat-model.md.

mod calls;
mod files;
mod processes;
mod secrets;

/// First ID that the framework uses if the distribution has no users for ACP. It is the ID of the group.
const BASE: u32 = 61_000;
const SHIM: u32 = BASE + 1;
const CLUSTER: u32 = BASE + 2;
const STORAGE: u32 = BASE + 3;
const NETWORK: u32 = BASE + 4;
const HYPERVISOR: u32 = BASE + 5;
const DNSMASQ: u32 = BASE + 6;
const NGINX: u32 = BASE + 14;
const DNS: u32 = BASE + 15;
const INGRESS: u32 = BASE + 16;
const HUB: u32 = BASE + 8;
const AGENT: u32 = BASE + 9;
const API: u32 = BASE + 10;
const WEBAPI: u32 = BASE + 11;
const TELEMETRY: u32 = BASE + 13;
const BACKUP: u32 = BASE + 17;
const MONITOR: u32 = BASE + 12;
const AUTH: u32 = BASE + 18;
const ORCHESTRATOR: u32 = BASE + 19;
/// First user ID of systems.
const SYSTEMS: u32 = BASE + 1_000;
