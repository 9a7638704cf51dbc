#![doc = include_str!("../README.md")]

mod absence;
pub mod args;
mod build_context;
mod columns;
mod commands;
mod completion;
mod confirm;
mod console;
mod contexts;
mod error;
mod interruption;
mod output;
mod plan;
mod private_file;
mod progress;
mod remote;
mod root_key;
mod secret;
mod session;
mod settled;
mod short_names;
mod terminal;
mod text_file;
mod trace;
mod wait;

use std::{ffi::OsString, process::ExitCode};

use acp_base::Failure;

use crate::{
    args::{Cli, Format},
    output::Writer,
    session::Session,
};

const HELP_WIDTH_MAX: usize = 100;

/// Exit status of a successful command.
const DONE: u8 = 0;

/// Runs the program.
pub fn main() -> ExitCode {
    if completion::answer() {
        return ExitCode::SUCCESS;
    }
    let (cli, parser, slots) = match read() {
        Ok(read) => read,
        Err(error) => {
            return help(&error).unwrap_or_else(|| error::usage(error, error::wants_json(std::env::args_os())));
        }
    };
    let is_json = cli.global.output == Format::Json;
    match start(cli, &parser, &slots) {
        Ok(status) => ExitCode::from(status),
        Err(failure) if Writer::is_closed_early(&failure) => ExitCode::from(DONE),
        Err(failure) => error::report(&failure, is_json),
    }
}

/// Parses the command line. The help text uses the width of the terminal, up to a limit that is easy to read.
fn read() -> Result<(Cli, clap::Command, Vec<short_names::Slot>), clap::Error> {
    let words: Vec<OsString> = std::env::args_os().collect();
    // Only aliases, help and errors need the parser of all commands.
    let mut parser = args::only(&|name| words.iter().any(|word| word == name));
    let mut matches = match parser.try_get_matches_from_mut(&words) {
        Ok(matches) => matches,
        Err(_alias) => {
            let width =
                terminal::size().map_or(HELP_WIDTH_MAX, |(_lines, columns)| usize::from(columns).min(HELP_WIDTH_MAX));
            parser = args::command().term_width(width);
            parser.try_get_matches_from_mut(&words)?
        }
    };
    let slots = short_names::slots(&parser, &matches);
    Ok((Cli::read(&mut matches)?, parser, slots))
}

/// Prints the help screens that are not clap's, if the command line asks for one.
fn help(error: &clap::Error) -> Option<ExitCode> {
    use args::help;
    use clap::error::ErrorKind;
    let words: Vec<String> = std::env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned()).collect();
    let is_bare = error.kind() == ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand;
    if !is_bare && error.kind() != ErrorKind::DisplayHelp && words.first().is_none_or(|word| word != "help") {
        return None;
    }
    let root = args::command();
    let (command, path) = help::find(&root, &words);
    let text = match words.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["help", "all"] => help::all(&root),
        ["help", "markdown"] => help::markdown(&root),
        _ if !is_bare && error.kind() != ErrorKind::DisplayHelp => return None,
        ref words if is_bare || path.is_empty() || words.contains(&"-h") => help::short(command, &path),
        _ => format!("{}\nExamples:\n  {}\n", error.render(), help::examples(command, &path).join("\n  ")),
    };
    if is_bare {
        error::say(&text);
        return Some(ExitCode::from(acp_base::Code::InvalidArgument.exit_status()));
    }
    Some(match Writer::stdout().text(&text) {
        Err(failure) if !Writer::is_closed_early(&failure) => error::report(&failure, false),
        Ok(()) | Err(_) => ExitCode::SUCCESS,
    })
}

fn start(mut cli: Cli, parser: &clap::Command, slots: &[short_names::Slot]) -> Result<u8, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| Failure::internal(format!("cannot start the runtime: {error}")))?;
    let run_dir = cli.global.run_dir.clone();
    runtime.block_on(async {
        if let Some(done) = commands::login::run(&cli.global, &cli.command).await {
            return done;
        }
        if let args::Command::SupportBundle { file } = &cli.command {
            return commands::support_bundle::run(&cli.global, file).await;
        }
        if let args::Command::Installer(arguments) = &cli.command {
            let (sentence, result) = (
                commands::installer::write(arguments)?,
                serde_json::json!({ "image": arguments.new_image.to_string_lossy() }),
            );
            return output::Output::new(cli.global.output).done(&sentence, &result).map(|()| DONE);
        }
        let is_local = contexts::selected(&cli.global)?.is_none();
        if is_local && cfg!(not(target_os = "linux")) {
            return Err(Failure::precondition("this machine is not a node; log in to one: acpctl login NODE"));
        }
        // The error says that nothing was changed. That is only true if the command has never reached a daemon.
        let is_down = is_local && absence::has_only_stale_sockets(&run_dir).await;
        let work = async {
            let mut session = Session::open(&cli.global).await?;
            if !slots.is_empty()
                && let Some(project) = session.project().await?
            {
                let words = short_names::complete(parser, std::env::args_os().collect(), slots, project);
                let read = parser.clone().try_get_matches_from(words).and_then(|mut matches| Cli::read(&mut matches));
                cli.command = read.map_err(|error| Failure::invalid(error.to_string()))?.command;
            }
            let mut result = commands::run(&mut session, cli.command).await;
            if let (Err(failure), Some(server)) = (&mut result, session.chosen_server())
                && failure.code == acp_base::Code::Unimplemented
                && let Some(hint) = commands::tools::other_version(session.acp(), &server.address).await
            {
                failure.message = format!("{}; {hint}", failure.message);
            }
            plan::show_if_made(&mut session, result)
        };
        tokio::select! {
            biased;
            done = work => done,
            failure = absence::wait_until_detected(&run_dir), if is_down => Err(failure),
        }
    })
}
