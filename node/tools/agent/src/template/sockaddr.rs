//! `sockaddr`: the addresses of this machine, chosen as by the library go-sockaddr.

use conclave_runtime::sockaddr::{evaluate, interfaces};
use gotmpl::Value;

use super::plain::{FuncResult, exec_error, text};

pub fn sockaddr(args: &[Value]) -> FuncResult {
    let expression = args.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ");
    let interfaces = interfaces().map_err(|_| exec_error("the network interfaces cannot be read"))?;
    let addresses = evaluate(&expression, interfaces).map_err(exec_error)?;
    Ok(text(addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")))
}
