//! The program `acpctl`. The library contains the code.

use std::process::ExitCode;

fn main() -> ExitCode {
    if cfg!(windows) {
        // There, the main thread has only 1 MiB of stack.
        let thread = std::thread::Builder::new().stack_size(8 << 20).spawn(acpctl::main);
        return thread.ok().and_then(|thread| thread.join().ok()).unwrap_or(ExitCode::FAILURE);
    }
    acpctl::main()
}
