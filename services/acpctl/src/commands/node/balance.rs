//! `acpctl node balance`: shows the migrations of rebalancing, and carries them out.

use crate::commands::procedure;
use acp_base::Failure;
use acp_client::home::CLUSTER;
use acp_wire_api::cluster::{BALANCE_REASON, BalanceMove, BalancePlan, FindMigrations, FindMigrationsRequest};
use acp_wire_api::orchestrator::{Balance, BalanceRequest};
use serde_json::json;

use crate::{
    args::Wait,
    output::{Column, Style::Plain},
    session::Session,
};

const COLUMNS: &[Column] = &[
    Column("NODE", "/name", Plain),
    Column("CPU, LAST HOUR", "/cpu", Plain),
    Column("RESERVED MEMORY", "/memory", Plain),
];

pub(super) async fn run(session: &mut Session, apply: bool, disks: bool) -> Result<u8, Failure> {
    let plan =
        session.call_patiently::<FindMigrations>(CLUSTER, FindMigrationsRequest { disks, skip: Vec::new() }).await?;
    let mut text = describe(session, &plan);
    if plan.moves.is_empty() || !apply {
        if !plan.moves.is_empty() {
            let command = session.advice(if disks { "node balance --apply --disks" } else { "node balance --apply" });
            text.push_str(&format!("\nnothing was changed; to carry this out: {command}"));
        }
        return session.out.done(&text, &plan).map(|()| crate::DONE);
    }
    if session.out.is_for_people() {
        session.out.writer().text(&format!("{text}\n"))?;
    }
    procedure::run::<Balance>(session, &session.acp().clone(), BalanceRequest { disks }, Wait::default()).await
}

fn describe(session: &Session, BalancePlan { nodes, moves, remaining }: &BalancePlan) -> String {
    let rows = nodes.iter().map(|node| {
        json!({ "name": node.name, "cpu": format!("{}%", node.cpu_percent), "memory": format!("{}%", node.memory_percent) })
    });
    let mut lines = vec![session.out.table(&rows.collect::<Vec<_>>(), COLUMNS).trim_end().to_owned(), String::new()];
    lines.extend(moves.iter().map(describe_move));
    lines.extend(remaining.iter().map(|text| format!("not solved: {text}")));
    if moves.is_empty() && remaining.is_empty() {
        lines.push("no migration is needed: no node is busy, and no placement rule asks for one".to_owned());
    }
    lines.join("\n")
}

fn describe_move(BalanceMove { system, from, to, reason, memory_bytes, disk_bytes }: &BalanceMove) -> String {
    let parts = [(memory_bytes, "memory"), (disk_bytes, "disks")].into_iter().filter(|(bytes, _part)| bytes.0 > 0);
    let parts: Vec<String> = parts.map(|(bytes, part)| format!("{bytes} of {part}")).collect();
    let copies = if parts.is_empty() { "nothing".to_owned() } else { parts.join(" and ") };
    format!("{system}: {from} -> {to}, copies {copies}\n  {}", reason.trim_start_matches(BALANCE_REASON))
}
