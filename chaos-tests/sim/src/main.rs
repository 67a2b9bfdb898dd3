//! `conclave-sim`: the server's own storage, Raft and request pipeline in simulated time, on a
//! simulated network and disks.
//!
//! Each seed runs in a process of its own, because all randomness of a process comes from one stream
//! (`chance.c`). So a seed gives the same run whichever seeds ran before it, and a failed run can be repeated
//! by its seed.

mod api;
mod arguments;
mod borrowers;
mod churn;
mod clients;
mod database;
mod disk;
mod faults;
mod fleet;
mod founding;
mod host;
mod invariants;
mod net;
mod pipe;
mod random;
mod request;
mod runner;
mod sites;
mod tuning;
mod world;

use std::process::ExitCode;

use clap::Parser as _;

use arguments::{Arguments, Command};

fn main() -> ExitCode {
    let done = match Arguments::parse().command {
        Command::One(one) => runner::one(&one),
        Command::Many(many) => runner::many(&many),
    };
    match done {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("conclave-sim: {error:#}");
            ExitCode::from(2)
        }
    }
}
