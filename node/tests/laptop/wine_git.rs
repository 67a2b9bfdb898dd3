//! Stands in for `git.exe` under Wine: it has `machines.py` run Linux's git. Wine can start a Linux program, but
//! cannot give it pipes or wait for it.

use std::collections::BTreeMap;
use std::io::{self, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};

use serde_json::json;

fn main() -> io::Result<()> {
    // One connection has the request and the outcome. A second one is git's standard input and output.
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let request = json!({
        "arguments": Vec::from_iter(std::env::args().skip(1)),
        "variables": BTreeMap::from_iter(std::env::vars()),
        "folder": std::env::current_dir()?,
        "port": listener.local_addr()?.port(),
    });
    let mut control = TcpStream::connect(std::env::var("LINUX_GIT").map_err(io::Error::other)?)?;
    writeln!(control, "{request}")?;

    let (mut output, _) = listener.accept()?;
    let mut input = output.try_clone()?;
    std::thread::spawn(move || {
        let _git_has_exited = io::copy(&mut io::stdin(), &mut input);
        input.shutdown(Shutdown::Write)
    });
    io::copy(&mut output, &mut Unbuffered)?;

    let (code, errors): (i32, String) = serde_json::from_reader(control)?;
    eprint!("{errors}");
    std::process::exit(code)
}

/// Standard output without its buffer, because the caller may wait for each answer.
struct Unbuffered;

impl io::Write for Unbuffered {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = io::stdout().write(bytes)?;
        self.flush()?;
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stdout().flush()
    }
}
