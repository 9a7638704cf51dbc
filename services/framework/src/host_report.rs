//! Runs the commands that describe the host in a support bundle.

use std::time::Duration;

use acp_base::{Failure, sentence};
use acp_io_command::Command;
use acp_wire_api::host_report::{HostReport, HostReportRequest, REPORT_LIMIT_S, REPORTS, tail};

/// Maximum size of a command's output, and of its part in a reply.
const OUTPUT_BYTES_MAX: usize = 32 << 20;
const REPLY_BYTES_MAX: usize = 192 << 10;

pub(crate) async fn read(HostReportRequest { name }: HostReportRequest) -> Result<HostReport, Failure> {
    let Some((_name, [program, arguments @ ..])) = REPORTS.iter().find(|(known, _command)| *known == name) else {
        return Err(Failure::not_found(format!("name: there is no report {name}")));
    };
    let command = Command::new(program).args(arguments.iter().copied()).stdout_bytes_max(OUTPUT_BYTES_MAX);
    let output = command.time_limit(Duration::from_secs(REPORT_LIMIT_S)).run().await;
    // `dpkg-query` fails if one of its packages is missing.
    let output = output.and_then(|output| if output.text().is_empty() { output.success() } else { Ok(output) });
    let text = output.map_err(|error| Failure::precondition(sentence(&error)))?.text();
    Ok(HostReport { text: tail(&text, REPLY_BYTES_MAX).to_owned() })
}
