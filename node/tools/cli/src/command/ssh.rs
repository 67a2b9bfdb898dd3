//! `conclave ssh`: gets a certificate or a one-time password, and runs ssh with it, as `vault ssh` does.

use std::ffi::OsString;
use std::io::Write as _;
use std::net::ToSocketAddrs as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use clap::{Args, ValueEnum};
use conclave_api::pki::{
    SshCertificateFields, SshCertificateType, SshHost, SshIssuer, SshOtp, SshOtpRequest, SshSignRequest,
    SshSignedKey,
};
use conclave_api::system::LeaseIdRequest;
use conclave_api::token::Envelope;
use conclave_client::{Answer, Client, Request};
use conclave_schema::{Deferred, Response};
use conclave_toolkit::failure::Failure;
use conclave_toolkit::json::lenient;
use conclave_toolkit::platform;
use serde_json::Value;
use tempfile::NamedTempFile;

use super::{logical, trimmed};
use crate::input;
use crate::output::Report;

/// The certificate extensions to ask for. `vault ssh` asks for the same, so roles that work with Vault allow them.
const EXTENSIONS: [&str; 5] = [
    "permit-X11-forwarding",
    "permit-agent-forwarding",
    "permit-port-forwarding",
    "permit-pty",
    "permit-user-rc",
];
/// The default keys in `~/.ssh`, in order of preference. Vault tries only the first.
const KEYS: [&str; 3] = ["id_rsa", "id_ed25519", "id_ecdsa"];
/// ssh's own exit code for a failure.
const CODE_SSH: u8 = 255;
const SSHPASS: &str = "sshpass";
/// The exit code with which sshpass silently ends when ssh asks about a host's key.
const CODE_UNKNOWN_HOST: u8 = 6;

#[derive(Clone, Copy, ValueEnum)]
enum Mode {
    /// Have a key signed
    Ca,
    /// Get a one-time password
    Otp,
}

#[derive(Args)]
pub struct Ssh {
    /// Role of the SSH engine
    #[arg(long)]
    role: String,
    /// Kind of credential
    #[arg(long, value_enum, default_value = "ca", ignore_case = true)]
    mode: Mode,
    /// Mount of the SSH engine
    #[arg(long, value_name = "PATH", default_value = "ssh/")]
    mount_point: String,
    /// Print the credential, and do not connect
    #[arg(long)]
    no_exec: bool,
    /// Key to have signed [default: the private key's path with .pub]
    #[arg(long, value_name = "FILE")]
    public_key_path: Option<String>,
    /// Its private key [default: the public key's path without .pub, or the first of id_rsa, id_ed25519 and id_ecdsa in
    /// ~/.ssh]
    #[arg(long, value_name = "FILE")]
    private_key_path: Option<String>,
    /// Principals of the certificate, separated by commas [default: the user]
    #[arg(long, value_name = "NAMES")]
    valid_principals: Option<String>,
    /// Trust only hosts with a certificate from the SSH engine at this mount [env: VAULT_SSH_HOST_KEY_MOUNT_POINT]
    #[arg(long, value_name = "PATH")]
    host_key_mount_point: Option<String>,
    /// The hosts that this mount is trusted for, separated by commas [env: VAULT_SSH_HOST_KEY_HOSTNAMES] [default: *]
    #[arg(long, value_name = "NAMES")]
    host_key_hostnames: Option<String>,
    /// ssh's option StrictHostKeyChecking [env: VAULT_SSH_STRICT_HOST_KEY_CHECKING]
    #[arg(long, value_name = "VALUE")]
    strict_host_key_checking: Option<String>,
    /// ssh's option UserKnownHostsFile [env: VAULT_SSH_USER_KNOWN_HOSTS_FILE]
    #[arg(long, value_name = "FILE")]
    user_known_hosts_file: Option<String>,
    /// The program to run [env: VAULT_SSH_EXECUTABLE] [default: ssh]
    #[arg(long, value_name = "FILE")]
    ssh_executable: Option<String>,
    /// USER@HOST, then options of ssh and a command. Put -- before options that come first
    #[arg(value_name = "ARGUMENT", required = true)]
    arguments: Vec<OsString>,
}

/// The user, host and port to which ssh will connect, according to its arguments and its configuration.
struct Destination {
    user: String,
    host: String,
    port: String,
}

pub async fn run(args: Ssh, client: &Client) -> Result<Report, Failure> {
    let program = setting(args.ssh_executable.as_ref(), "EXECUTABLE").unwrap_or_else(|| "ssh".to_owned());
    let destination = Destination::resolve(&program, &args.arguments)?;
    let mount = trimmed(&args.mount_point);
    let role = &args.role;

    match args.mode {
        Mode::Ca => {
            let (private, public) = key_paths(&args)?;
            let principals = args.valid_principals.clone().unwrap_or(destination.user);
            let certificate = SshCertificateFields {
                cert_type: SshCertificateType::User.into(),
                valid_principals: Deferred::from_flag(Some(principals)),
                extensions: EXTENSIONS.map(|name| (name.to_owned(), String::new())).into(),
                ..Default::default()
            };
            let body = SshSignRequest { public_key: input::read_file(&public)?, certificate }.to_body();
            let signed = write(client, &format!("{mount}/sign/{role}"), body).await?;
            if args.no_exec {
                return Ok(logical::report(&signed));
            }

            let signed = SshSignedKey::from_json(signed.data())?;
            let certificate = temporary(required(&signed.signed_key, "signed_key")?.as_bytes())?;
            let mut ssh = Command::new(&program);
            ssh.args(["-i", &private, "-o", &option("CertificateFile", certificate.path())]);
            connect(ssh, &args, client).await
        }
        Mode::Otp => {
            let host = SshHost { ip: destination.address()? };
            let body = SshOtpRequest { host, username: destination.user }.to_body();
            let made = write(client, &format!("{mount}/creds/{role}"), body).await?;
            if args.no_exec {
                return Ok(logical::report(&made));
            }

            let otp = SshOtp::from_json(made.data())?;
            let mut ssh = with_password(&program, required(&otp.key, "key")?);
            // Use the role's port, unless the arguments or ssh's configuration have chosen one.
            let is_port_chosen =
                destination.port != "22" || args.arguments.iter().any(|word| word == "22" || word == "-p22");
            if !is_port_chosen {
                let port = if otp.port == 0 { 22 } else { otp.port };
                ssh.args(["-p", &port.to_string()]);
            }
            let uses_sshpass = ssh.get_program() == SSHPASS;
            let ended = connect(ssh, &args, client).await;

            // Revoke the password, because it still works if the login has failed.
            let Envelope { lease_id, .. } = lenient(made.body());
            let lease = LeaseIdRequest { lease_id }.to_body();
            let revoked = client.send(Request::put("sys/leases/revoke", lease)).await;

            let mut report = ended?;
            if uses_sshpass && report.code() == CODE_UNKNOWN_HOST {
                report.warn(
                    "Exit code 6 means that the host's key is not known, unless the remote command returned 6 itself. Add \
                     the key to known_hosts, or set -strict-host-key-checking=accept-new",
                );
            }
            if let Err(error) = revoked
                && report.code() != 0
            {
                report
                    .warn(format!("If the password was not used, it works until its lease expires: {error}"));
            }
            Ok(report)
        }
    }
}

impl Destination {
    /// Asks `ssh -G` where it would connect with these arguments.
    fn resolve(program: &str, arguments: &[OsString]) -> Result<Self, Failure> {
        let output = Command::new(program).arg("-G").args(arguments).stdin(Stdio::null()).output();
        let output = output.map_err(|error| Failure::local(format!("cannot run {program}: {error}")))?;
        let settings = String::from_utf8_lossy(&output.stdout);
        let value_of = |name: &str| {
            let found = settings.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
            found.map(str::to_owned).ok_or_else(|| {
                let said = String::from_utf8_lossy(&output.stderr);
                Failure::usage(format!("{program} -G does not say where it would connect: {}", said.trim()))
            })
        };
        Ok(Self { user: value_of("user")?, host: value_of("hostname")?, port: value_of("port")? })
    }

    fn address(&self) -> Result<String, Failure> {
        let found = (self.host.as_str(), 0).to_socket_addrs().ok().and_then(|mut all| all.next());
        let found =
            found.ok_or_else(|| Failure::local(format!("cannot find the address of {}", self.host)))?;
        Ok(found.ip().to_string())
    }
}

/// Returns the value of a flag, or else of its environment variable.
fn setting(flag: Option<&String>, name: &str) -> Option<String> {
    let of_variable = |prefix: &str| std::env::var(format!("{prefix}_SSH_{name}")).ok();
    let given = flag.cloned().or_else(|| ["CONCLAVE", "VAULT", "BAO"].into_iter().find_map(of_variable));
    given.filter(|value| !value.is_empty())
}

/// Returns the paths of the private key and the public key. `~/` is expanded here, because a shell leaves the
/// tilde of `-flag=~/file` as it is.
fn key_paths(args: &Ssh) -> Result<(String, String), Failure> {
    let home = platform::home_folder().and_then(|home| home.to_str().map(str::to_owned)).unwrap_or_default();
    let full =
        |path: &String| path.strip_prefix("~/").map_or_else(|| path.clone(), |rest| format!("{home}/{rest}"));
    let public = args.public_key_path.as_ref().map(full);
    let private = match (&args.private_key_path, &public) {
        (Some(private), _) => Some(full(private)),
        (None, Some(public)) => public.strip_suffix(".pub").map(str::to_owned),
        (None, None) => KEYS
            .into_iter()
            .map(|name| format!("{home}/.ssh/{name}"))
            .find(|private| PathBuf::from(format!("{private}.pub")).is_file()),
    };

    let private = private.ok_or_else(|| Failure::usage("there is no key to sign: set --private-key-path"))?;
    let public = public.unwrap_or_else(|| format!("{private}.pub"));
    Ok((private, public))
}

/// Returns the command that runs ssh with `password`. ssh takes a password only at a terminal, where sshpass
/// types it. Without sshpass, the password is printed for the user to type.
fn with_password(program: &str, password: &str) -> Command {
    let folders = std::env::var_os("PATH").unwrap_or_default();
    if !std::env::split_paths(&folders).any(|folder| folder.join(SSHPASS).is_file()) {
        eprintln!("Enter this one-time password, or install sshpass: {password}");
        return Command::new(program);
    }
    let mut command = Command::new(SSHPASS);
    command.args(["-e", program]).env("SSHPASS", password);
    command
}

/// Runs ssh, and returns a report with its exit code.
async fn connect(mut ssh: Command, args: &Ssh, client: &Client) -> Result<Report, Failure> {
    // These temporary files must exist until ssh has exited.
    let mut known_hosts = None;
    let mut revoked = None;
    if let Some(mount) = setting(args.host_key_mount_point.as_ref(), "HOST_KEY_MOUNT_POINT") {
        let path = format!("{}/config/ca", trimmed(&mount));
        let authority = client.send(Request::get(&path)).await.map_err(|error| Failure::at(&path, error))?;
        let authority = SshIssuer::from_json(authority.data())?;
        let hosts = setting(args.host_key_hostnames.as_ref(), "HOST_KEY_HOSTNAMES");
        let line = format!(
            "@cert-authority {} {}",
            hosts.as_deref().unwrap_or("*"),
            required(&authority.public_key, "public_key")?
        );
        let file = known_hosts.insert(temporary(line.as_bytes())?);
        // These options come first, because ssh uses the first value of an option that is given twice.
        ssh.args(["-o", "StrictHostKeyChecking=yes", "-o", &option("UserKnownHostsFile", file.path())]);
        if let Some(krl) = revocation_list(client, trimmed(&mount)).await? {
            ssh.args(["-o", &option("RevokedHostKeys", revoked.insert(temporary(&krl)?).path())]);
        }
    }

    if let Some(value) = setting(args.strict_host_key_checking.as_ref(), "STRICT_HOST_KEY_CHECKING") {
        ssh.args(["-o", &format!("StrictHostKeyChecking={value}")]);
    }
    if let Some(file) = setting(args.user_known_hosts_file.as_ref(), "USER_KNOWN_HOSTS_FILE") {
        ssh.args(["-o", &format!("UserKnownHostsFile={file}")]);
    }

    let status = ssh.args(&args.arguments).status();
    drop((known_hosts, revoked));
    let status = status.map_err(|error| Failure::local(format!("cannot run ssh: {error}")))?;
    Ok(Report::silent().with_code(status.code().and_then(|code| code.try_into().ok()).unwrap_or(CODE_SSH)))
}

/// Downloads the mount's key revocation list. Returns `None` for a 403 or 404, as from Vault, which has no
/// such list.
async fn revocation_list(client: &Client, mount: &str) -> Result<Option<Vec<u8>>, Failure> {
    let path = format!("{mount}/krl");
    let mut krl = Vec::new();
    match client.download(&path, &mut krl).await {
        Ok(_) => Ok(Some(krl)),
        Err(error) if error.is_denied() || error.is_missing() => Ok(None),
        Err(error) => Err(Failure::at(&path, error)),
    }
}

fn option(name: &str, file: &Path) -> String {
    format!("{name}=\"{}\"", file.display())
}

fn temporary(content: &[u8]) -> Result<NamedTempFile, Failure> {
    let written = NamedTempFile::new().and_then(|mut file| file.write_all(content).map(|()| file));
    written.map_err(|error| Failure::local(format!("cannot write a temporary file: {error}")))
}

async fn write(client: &Client, path: &str, body: Value) -> Result<Answer, Failure> {
    client.send(Request::put(path, body)).await.map_err(|error| Failure::at(path, error))
}

/// Returns `text`, which is a field of a response, or fails if it is empty. A missing field is parsed as empty, and ssh
/// must not run without its value.
fn required<'a>(text: &'a str, field: &str) -> Result<&'a str, Failure> {
    if text.is_empty() {
        Err(Failure::refused(format!("the server's response has no {field}")))
    } else {
        Ok(text)
    }
}
