//! The program that `day.py` starts through `conclave run`. Wine has no other that can report what it gets.

use std::collections::BTreeMap;
use std::io;
use std::net::TcpListener;
use std::time::Duration;

use serde_json::json;

/// Long enough that a `conclave run` which does not wait would end first.
const CLEAN_UP: Duration = Duration::from_millis(500);
const CODE_INTERRUPTED: i32 = 7;

#[tokio::main(flavor = "current_thread")]
async fn main() -> io::Result<()> {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let variables = BTreeMap::from_iter(std::env::vars());
    match &Vec::from_iter(arguments.iter().map(String::as_str))[..] {
        ["report", rest @ ..] => println!("{}", json!({ "arguments": rest, "variables": variables })),
        ["print", name] => {
            println!("out {}", variables[*name]);
            eprintln!("err {}", variables[*name]);
        }
        ["exit", code] => std::process::exit(code.parse().map_err(io::Error::other)?),
        ["serve", name] => serve(&variables[*name]).await?,
        _ => return Err(io::Error::other("usage: app report WORD... | print NAME | exit CODE | serve NAME")),
    }
    Ok(())
}

/// Holds a port, and writes its number to the file `VALUE.port`. At Ctrl-C it cleans up slowly.
async fn serve(value: &str) -> io::Result<()> {
    // A script on Windows can send Ctrl-Break to a single program, but not Ctrl-C.
    #[cfg(windows)]
    let mut keys = (tokio::signal::windows::ctrl_c()?, tokio::signal::windows::ctrl_break()?);
    #[cfg(unix)]
    let mut keys = {
        use tokio::signal::unix::{SignalKind, signal};
        (signal(SignalKind::interrupt())?, signal(SignalKind::quit())?)
    };

    let listener = TcpListener::bind("127.0.0.1:0")?;
    std::fs::write(format!("{value}.port"), listener.local_addr()?.port().to_string())?;
    tokio::select! {
        _ = keys.0.recv() => {}
        _ = keys.1.recv() => {}
    }

    tokio::time::sleep(CLEAN_UP).await;
    std::fs::write(format!("{value}.clean"), "")?;
    std::process::exit(CODE_INTERRUPTED)
}
