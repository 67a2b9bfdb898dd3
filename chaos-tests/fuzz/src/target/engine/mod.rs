//! Scripts of requests to the engines, each line `METHOD path {body}` as a client would send it, on
//! a state in memory.
//!
//! A request goes through the server's own parsers and route table; what is planned is checked and committed.

pub mod aws_secrets;

use std::sync::LazyLock;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use conclave_access::policy::{Access, Permit, authorize};
use conclave_access::token::{self, TokenCaches};
use conclave_kernel::due::{self, Step};
use conclave_kernel::effect::{Effect, EffectResult, EffectResults, RsaKey};
use conclave_kernel::plan::Requester;
use conclave_kernel::{Context, Error, Mount, MountTable, Operation, Plan, PlanOutcome, Request};
use conclave_proto::log::Txn;
use conclave_proto::wire::RECORD_BYTES_MAX;
use conclave_schema::Payload;
use conclave_server::failure::Failure;
use conclave_server::http::parse_head;
use conclave_server::pipeline::Call;
use conclave_server::registry::ENGINES;
use conclave_server::routes::TABLE;
use conclave_system::mount;
use http::{HeaderMap, Method, Uri};
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use serde_json::{Map, Value};

use super::others::Others;
use super::{check_refusal, object};
use crate::canary;
use crate::sealing::BARRIER;
use crate::state::State;

const LINES_MAX: usize = 24;
/// Fields whose values error messages may repeat: names and kinds.
const SPARED: &[&str] = &["from", "to", "plugin_name", "db_name", "username", "credential_type"];
const HOUSEKEEPING_ROUNDS_MAX: usize = 64;
/// The most items of due work that are settled at a time. Each line makes a few at most.
const SETTLED_MAX: usize = 1_000;
/// Longer than any pause before something is tried again.
const FAR_MS: u64 = 3_600_000;

/// A state with a mount of each engine.
static MOUNTED: LazyLock<State> = LazyLock::new(|| {
    let mut script = Script::new(State::default(), 1);
    for (path, engine_type) in [
        ("v1", "kv-v1"),
        ("v2", "kv-v2"),
        ("transit", "transit"),
        ("totp", "totp"),
        ("db", "database"),
        ("mq", "rabbitmq"),
        ("aws", "aws"),
        ("k8s", "kubernetes"),
        ("pki", "pki"),
        ("ssh", "ssh"),
    ] {
        script.send(&format!(r#"POST sys/mounts/{path} {{"type":"{engine_type}"}}"#));
    }
    script.state
});

/// Fuzzes requests below the mounts.
pub fn secrets(input: &[u8]) {
    run(input, |line| !line.contains("sys/"));
}

/// Fuzzes the syntax of references. Once a text is escaped, readers must get it unchanged.
pub fn reference(input: &[u8]) {
    use conclave_kv::reference_syntax::{Piece, escape, pieces};
    let text = String::from_utf8_lossy(input);
    assert!(pieces(&text).count() <= text.len());

    let mut escaped = Value::from(&*text);
    escape(&mut escaped);
    let read = pieces(escaped.as_str().unwrap_or_default())
        .map(|piece| if let Piece::Text(text) = piece { Some(text) } else { None });
    assert_eq!(read.collect::<Option<String>>().as_deref(), Some(&*text));
}

/// Fuzzes each parser of the PKI engine: CSRs, certificates, CRLs, OCSP requests and names.
pub fn pki_formats(input: &[u8]) {
    conclave_pki::fuzzing::parse(&Script::new(State::default(), 2).context(), input);
}

/// Fuzzes the signed request of an ACME client, with its keys and identifiers.
pub fn acme(input: &[u8]) {
    conclave_pki::fuzzing::parse_acme(&Script::new(State::default(), 2).context(), input);
}

/// Fuzzes a transit key's backup, as a client uploads it. The restored key must work, or the backup be
/// refused.
pub fn transit_backup(input: &[u8]) {
    let backup = serde_json::json!({ "backup": BASE64.encode(input) });
    let lines = [
        format!("POST transit/restore/a {backup}"),
        r#"POST transit/encrypt/a {"plaintext":"YQ==","context":"YQ=="}"#.to_owned(),
        r#"POST transit/sign/a {"input":"YQ==","context":"YQ=="}"#.to_owned(),
        "GET transit/export/public-key/a".to_owned(),
        "GET transit/backup/a".to_owned(),
        "POST transit/keys/a/rotate".to_owned(),
    ];
    run(lines.join("\n").as_bytes(), |_| true);
}

/// Fuzzes the engines that make changes in other systems. Lines between the requests set what these systems
/// answer, as `others.rs` describes. In the end, all due work must be settled.
pub fn other_systems(input: &[u8]) {
    let mut script = run(input, |line| !line.contains("sys/"));
    script.state.now_ms += FAR_MS;
    script.settle();
}

/// Fuzzes requests that change the mount table, with some secrets in the mounts. Housekeeping must end
/// afterwards.
pub fn mounts(input: &[u8]) {
    let mut script = run(input, |_| true);
    for _ in 0..HOUSEKEEPING_ROUNDS_MAX {
        let table = script.table();
        let batch = mount::housekeeping::next_batch(&mut script.context(), ENGINES, &table);
        let Some(txn) = batch.expect("the state is whole") else { return };
        script.state.commit(txn);
    }
    panic!("housekeeping finds no end");
}

fn run(input: &[u8], is_meant: fn(&str) -> bool) -> Script {
    let mut script = Script::new(MOUNTED.clone(), 2);
    let text = String::from_utf8_lossy(input);
    for line in text.lines().filter(|line| is_meant(line)).take(LINES_MAX) {
        script.send(line);
    }
    script
}

struct Script {
    state: State,
    rng: StdRng,
    others: Others,
}

impl Script {
    fn new(state: State, seed: u64) -> Self {
        Self { state, rng: StdRng::seed_from_u64(seed), others: Others::default() }
    }

    fn context(&mut self) -> Context<'_> {
        Context {
            view: &self.state,
            barrier: &BARRIER,
            now_ms: self.state.now_ms,
            agreed_ms: self.state.now_ms,
            rng: &mut self.rng,
        }
    }

    fn table(&self) -> MountTable {
        MountTable::load(&self.state, &BARRIER).expect("the table was written by a plan")
    }

    /// Runs one line of the script: `wait SECONDS`, an instruction for the other systems, or a request.
    fn send(&mut self, line: &str) {
        self.state.now_ms += 1;
        if let Some(seconds) = line.strip_prefix("wait ").and_then(|seconds| seconds.parse::<u32>().ok()) {
            self.state.now_ms += u64::from(seconds) * 1_000;
            self.settle();
        }
        if self.others.are_told(line) {
            return;
        }

        let mut words = line.splitn(3, ' ');
        let method = words.next().and_then(|word| Method::from_bytes(word.as_bytes()).ok());
        let uri = words.next().and_then(|word| Uri::try_from(format!("/v1/{word}")).ok());
        let (Some(method), Some(uri)) = (method, uri) else { return };
        let body = words.next().unwrap_or_default();

        let parsed = parse_head(&method, &uri, &HeaderMap::new(), String::new())
            .and_then(|call| Ok((call, object(body.as_bytes())?)));
        match parsed {
            Err(failure) => check_refusal(&failure),
            Ok((call, mut body)) => {
                canary::plant(&mut body, SPARED);
                self.answer(&call, &body);
            }
        }
    }

    /// Plans a request, checks the plan, and commits it.
    fn answer(&mut self, call: &Call, body: &Map<String, Value>) {
        let plan = match self.plan(call, body) {
            // A missing path is a valid answer.
            Err(Failure::Rule(Error::NotFound)) => return,
            // The other system is to blame, or Vault's clients expect that status.
            Err(Failure::Rule(Error::Upstream(message) | Error::Unresolved(message))) => {
                return canary::assert_absent(&message);
            }
            Err(failure) => return check_refusal(&failure),
            Ok(plan) => plan,
        };

        plan.reply.warnings.iter().for_each(|warning| canary::assert_absent(warning));
        if let Some(data) = &plan.reply.data {
            serde_json::from_slice::<Value>(data).expect("a reply is JSON");
        }
        if plan.txn.is_empty() {
            return;
        }

        // Some reads write: a backup of a transit key is noted, credentials are made, and CRLs are rotated.
        let writes = call.path.starts_with("transit/")
            || call.path.contains("/creds/")
            || call.path.contains("/crl/rotate");
        assert!(call.changes() || writes, "a read plans a change");
        self.check_and_commit(plan.txn);
        self.check_mounts();
        self.read_back(call, body);
    }

    fn plan(&mut self, call: &Call, body: &Map<String, Value>) -> Result<Plan, Failure> {
        let route = TABLE.find(call.operation, &call.path)?;
        let captured = route.capture(&call.path).expect("the route was found by this path");
        let table = self.table();
        let permit = root(call.operation);
        if route.is_engine() {
            let (mount, path) = table.resolve(&call.path).ok_or(Error::NotFound)?;
            let request = Request::new(call.operation, path, &call.query, body);
            return self.handle(&permit, mount, request);
        }

        let context = &mut self.context();
        Ok(match (call.operation, route.pattern) {
            (Operation::Read, "sys/mounts") => mount::list(&table).erase_type().into(),
            (Operation::Read, "sys/mounts/{path}") => mount::read(&table, captured)?.erase_type().into(),
            (Operation::Read, "sys/mounts/{path}/tune") => {
                mount::read_tune(&table, captured)?.erase_type().into()
            }
            (Operation::Read, "sys/remount/status/{id}") => {
                mount::remount_status(&table, captured)?.erase_type().into()
            }
            (Operation::Read, "sys/internal/ui/mounts/{path}") => {
                mount::ui_mount(&table, captured, |_| true).ok_or(Error::Denied)?.erase_type().into()
            }
            (Operation::Write, "sys/mounts/{path}") => {
                mount::enable(context, ENGINES, &permit, &table, captured, Payload::new(body))?
            }
            (Operation::Delete, "sys/mounts/{path}") => {
                mount::disable(context, &permit, &table, captured, &Default::default())?
            }
            (Operation::Write, "sys/mounts/{path}/tune") => {
                mount::tune(context, &permit, &table, captured, Payload::new(body))?
            }
            (Operation::Write, "sys/remount") => {
                mount::remount(context, &permit, &table, Payload::new(body))?.erase_type()
            }
            _ => return Err(Failure::Unsupported),
        })
    }

    /// Handles a request as the server does: commits each intent, runs its effect, and decides again with the
    /// result.
    fn handle(&mut self, permit: &Permit, mount: &Mount, request: Request<'_>) -> Result<Plan, Failure> {
        let caller = self.others.caller.clone();
        let requester = Requester { display_name: &caller, ..Requester::default() };
        let mut results = EffectResults::default();
        loop {
            let request = Request { requester, results: &results, engines: ENGINES, ..request };
            match conclave_system::dispatch::permitted(&mut self.context(), permit, mount, &request)? {
                PlanOutcome::Ready(plan) => return Ok(plan),
                PlanOutcome::Blocked(intent, effect) => results.add(self.run(intent, effect)),
                PlanOutcome::Denied(txn, error) => {
                    self.check_and_commit(txn);
                    return Err(error.into());
                }
            }
        }
    }

    fn run(&mut self, intent: Txn, effect: Effect) -> EffectResult {
        self.check_and_commit(intent);
        match effect {
            Effect::Change(change) => EffectResult::Change(self.others.make(&change)),
            Effect::Request(request) => EffectResult::Response(request, self.others.answer.clone().into()),
            Effect::PasswordHash(_) => panic!("no engine hashes a password"),
            Effect::RsaKey { bits } => {
                // One key serves all requests, because finding primes would take most of the time.
                static KEY: std::sync::LazyLock<RsaKey> = std::sync::LazyLock::new(|| {
                    conclave_keys::rsa::generate(2_048).expect("the size is valid")
                });
                EffectResult::RsaKey(RsaKey { bits, secret: KEY.secret.clone(), public: KEY.public.clone() })
            }
        }
    }

    /// Works off what is due, as the leader does it.
    fn settle(&mut self) {
        for _ in 0..SETTLED_MAX {
            let Some(entry) = due::next(&self.context(), None).expect("the state is whole") else { return };
            let mut results = EffectResults::default();
            loop {
                let step = conclave_system::due::decide(
                    &mut self.context(),
                    ENGINES,
                    &entry,
                    &results,
                    &Default::default(),
                );
                match step.expect("the state is whole") {
                    Step::Settled => break,
                    Step::Commit(txn) => break self.check_and_commit(txn),
                    Step::Blocked(intent, effect) => results = self.run(intent, effect).into(),
                }
            }
        }
        panic!("what is due has no end");
    }

    /// Commits a transaction after checking that it names what it was decided from (I7), and holds nothing in
    /// clear (I1).
    fn check_and_commit(&mut self, txn: Txn) {
        if txn.is_empty() {
            return;
        }
        assert!(!txn.preconditions.is_empty(), "a change that requires nothing");
        for write in &txn.writes {
            let Some(sealed) = &write.value else { continue };
            assert!(sealed.len() <= RECORD_BYTES_MAX);
            canary::assert_absent_in(sealed);
            canary::assert_absent_in(&write.key);
            BARRIER.open(&write.key, sealed).expect("it is sealed for its place");
        }
        self.state.commit(txn);
    }

    /// Asserts that no mount lies in another, and that each serves its own path.
    fn check_mounts(&self) {
        let table = self.table();
        let paths: Vec<&str> = table.iter().map(Mount::path).collect();
        for path in &paths {
            assert!(paths.iter().all(|other| other == path || !other.starts_with(path)), "mounts nest");
            let below = format!("{path}x/y");
            let (served_by, rest) = table.resolve(&below).expect("a mount serves what is below it");
            assert_eq!((served_by.path(), rest), (*path, "x/y"));
        }
    }

    /// Asserts after a write of a KV secret that a read returns the written value.
    fn read_back(&mut self, call: &Call, body: &Map<String, Value>) {
        let table = self.table();
        let Some((mount, path)) = table.resolve(&call.path) else { return };
        let is_secret = mount.engine_type() == "kv" && (!mount.is_versioned() || path.starts_with("data/"));
        if call.operation != Operation::Write || !is_secret || call.path.starts_with("sys/") {
            return;
        }

        let query = Default::default();
        let nothing = Map::new();
        let request = Request::new(Operation::Read, path, &query, &nothing);
        let plan = self.handle(&root(Operation::Read), mount, request);
        let reply = plan.expect("what was just written is there").reply;
        let data: Value = serde_json::from_slice(&reply.data.expect("a read has data")).expect("it is JSON");

        if mount.is_versioned() {
            assert_eq!((reply.status, &data["data"]), (200, &body["data"]));
        } else {
            assert_eq!(data.as_object(), Some(body));
        }
    }
}

/// Returns a permit of the root token. This takes a real token, because only policy code makes permits, and
/// only for callers with a valid token.
pub(super) fn root(operation: Operation) -> Permit {
    const TOKEN: &str = "root";
    static HOLDS_TOKEN: LazyLock<State> = LazyLock::new(|| {
        let mut state = State::default();
        let mut rng = StdRng::seed_from_u64(3);
        let mut context = Context {
            view: &state,
            barrier: &BARRIER,
            now_ms: state.now_ms,
            agreed_ms: state.now_ms,
            rng: &mut rng,
        };
        let (_, txn) = token::plan_root_token(&mut context, Some(TOKEN)).expect("a token may be fixed");
        state.commit(txn);
        state
    });

    let state = &*HOLDS_TOKEN;
    let identified = token::identify(state, &BARRIER, &TokenCaches::default(), state.now_ms, TOKEN, None);
    let identified = identified.expect("the token was just made");
    let path = conclave_kernel::ResolvedPath::without_secret("v1/x");
    let access = Access::at(operation, &path);
    authorize(&identified.identity, &access).expect("root may do everything")
}
