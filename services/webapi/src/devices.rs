//! Programs that wait until a user approves their code in a browser.

use std::{collections::BTreeMap, net::IpAddr};

use acp_base::{Code, Failure, Mutex};
use acp_io_pki::random;
use acp_wire_api::auth::Origin;
use acp_wire_model::resource::Secret;
use tokio::sync::oneshot;

use crate::limits::{CODES_MAX, CODES_PER_ADDRESS_MAX};

/// Characters of a code: 32 that cannot be confused. A code has 40 bits.
const ALPHABET: &[u8; 32] = b"ABCDEFGHJKLMNPQRSTUVWXYZ23456789";

#[derive(Debug)]
struct WaitingProgram {
    address: IpAddr,
    origin: Origin,
    token: oneshot::Sender<Secret>,
}

/// Waiting programs by their codes.
#[derive(Debug, Default)]
pub(crate) struct Devices(Mutex<BTreeMap<String, WaitingProgram>>);

impl Devices {
    /// Registers a program. Its code is valid until the receiver of its token is dropped.
    pub(crate) fn add(&self, address: IpAddr, origin: Origin) -> Result<(String, oneshot::Receiver<Secret>), Failure> {
        let bytes: [u8; 8] = random().map_err(|error| Failure::internal(format!("no random numbers: {error}")))?;
        let code: String = bytes.iter().map(|byte| char::from(ALPHABET[usize::from(byte % 32)])).collect();
        let mut waiting = self.0.lock();
        waiting.retain(|_code, program| !program.token.is_closed());
        let own = waiting.values().filter(|program| program.address == address).count();
        if waiting.len() >= CODES_MAX || own >= CODES_PER_ADDRESS_MAX {
            return Err(Failure::new(Code::ResourceExhausted, "too many sign-ins wait for approval: try again later"));
        }
        let (token, receiver) = oneshot::channel();
        waiting.insert(code.clone(), WaitingProgram { address, origin, token });
        Ok((format!("{}-{}", &code[..4], &code[4..]), receiver))
    }

    /// Returns the program with this code.
    pub(crate) fn origin(&self, code: &str) -> Result<Origin, Failure> {
        let waiting = self.0.lock();
        let program = waiting.get(&normalized(code)).filter(|program| !program.token.is_closed());
        let unknown =
            || Failure::not_found("no program waits with this code on this node; check it, or start the login again");
        program.map(|program| program.origin.clone()).ok_or_else(unknown)
    }

    /// Sends the program its token, or denies the sign-in.
    pub(crate) fn answer(&self, code: &str, token: Option<Secret>) {
        let program = self.0.lock().remove(&normalized(code));
        if let Some((program, token)) = program.zip(token) {
            // The program may have ended.
            drop(program.token.send(token));
        }
    }
}

fn normalized(code: &str) -> String {
    code.chars().filter(char::is_ascii_alphanumeric).collect::<String>().to_ascii_uppercase()
}
