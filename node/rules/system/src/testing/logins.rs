//! Shared by the tests of logins: a state in memory, and functions that send requests to it.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use bytes::Bytes;
use conclave_access::method::{LoginMethod, LoginMethods};
use conclave_access::policy::testing::permit;
use conclave_access::token::{self, Identified, Method, Renewed, StoredToken, TokenCaches};
use conclave_kernel::backend::mfa_codes::Codes;
use conclave_kernel::crypto::testing::seeded;
use conclave_kernel::effect::{Effect, EffectResults};
use conclave_kernel::external_call::{
    ExternalRequest, ExternalResponse, ExternalResponses, ExternalResult, PodFile, Task,
};
use conclave_kernel::password_hash::{PasswordDone, SALT_BYTES};
use conclave_kernel::testing::{START_MS as NOW_MS, barrier};
use conclave_kernel::view::testing::MemoryView;
use conclave_kernel::{
    Barrier, Context, Error, Mount, MountTable, Operation, Plan, PlanOutcome, Query, Reply, Request,
};
use conclave_schema::payload::Payload;
use serde_json::{Map, Value, json};

/// A cluster of one, without a log.
pub struct World {
    pub state: MemoryView,
    pub barrier: Barrier,
    pub now_ms: u64,
    /// Passwords that were hashed.
    pub hashed: usize,
    /// The answers of other servers: status and body, by URL.
    pub web: BTreeMap<String, (u16, String)>,
    /// Their answer to any other URL.
    pub elsewhere: ExternalResult,
    /// The external requests of the last request.
    pub asked: Vec<ExternalRequest>,
    /// `ca.crt` and `token` of the pod that it runs in, if it does.
    pub pod: Option<[String; 2]>,
    responses: ExternalResponses,
    pub query: Vec<(String, String)>,
    pub from: Option<IpAddr>,
    /// Sent with each login.
    pub codes: Codes,
    /// Shown in the handshake.
    pub certificates: Option<Vec<Bytes>>,
    methods: LoginMethods,
    caches: TokenCaches,
    seed: u64,
}

/// The result of a request.
#[derive(Debug)]
pub struct Answer {
    pub data: Value,
    pub auth: Value,
    pub warnings: Vec<String>,
}

impl Answer {
    pub fn token(&self) -> &str {
        self.auth["client_token"].as_str().unwrap()
    }
}

impl World {
    /// With one mount of each method, by its name.
    pub fn new(methods: LoginMethods) -> Self {
        let mut world = Self {
            state: MemoryView::default(),
            barrier: barrier(),
            now_ms: NOW_MS,
            hashed: 0,
            web: BTreeMap::new(),
            elsewhere: Err("it cannot be reached".into()),
            asked: Vec::new(),
            pod: None,
            responses: ExternalResponses::default(),
            query: Vec::new(),
            from: None,
            codes: Codes::default(),
            certificates: None,
            caches: TokenCaches::default(),
            seed: 1,
            methods,
        };
        for method in Method::names() {
            world.enable(method, json!({ "type": method })).unwrap();
        }
        world
    }

    pub fn from(&mut self, address: &str) -> &mut Self {
        self.from = address.parse().ok();
        self
    }

    pub fn table(&self) -> MountTable {
        MountTable::load(&self.state, &self.barrier).unwrap()
    }

    pub fn enable(&mut self, path: &str, body: Value) -> Result<Reply, Error> {
        let (table, permit) = (self.table(), permit(Operation::Write));
        self.commit(|ctx| {
            crate::mount::enable_auth(ctx, &permit, &table, path, Payload::new(body.as_object().unwrap()))
        })
    }

    pub fn tune(&mut self, path: &str, body: Value) -> Result<Reply, Error> {
        let (table, permit) = (self.table(), permit(Operation::Write));
        let path = format!("auth/{path}");
        self.commit(|ctx| {
            crate::mount::tune(ctx, &permit, &table, &path, Payload::new(body.as_object().unwrap()))
        })
    }

    pub fn remount(&mut self, from: &str, to: &str) -> Result<Reply, Error> {
        let (table, permit) = (self.table(), permit(Operation::Write));
        let body = json!({ "from": from, "to": to });
        self.commit(|ctx| {
            crate::mount::remount(ctx, &permit, &table, Payload::new(body.as_object().unwrap()))
                .map(Plan::erase_type)
        })
    }

    pub fn disable(&mut self, path: &str) -> Result<Reply, Error> {
        let (table, permit) = (self.table(), permit(Operation::Delete));
        self.commit(|ctx| crate::mount::disable_auth(ctx, &permit, &table, path, &Default::default()))
    }

    pub fn plan<T>(&mut self, plan: impl FnOnce(&mut Context<'_>) -> T) -> T {
        self.seed += 1;
        let mut rng = seeded(self.seed);
        plan(&mut Context {
            view: &self.state,
            barrier: &self.barrier,
            now_ms: self.now_ms,
            agreed_ms: self.now_ms,
            rng: &mut rng,
        })
    }

    pub fn commit(
        &mut self,
        plan: impl FnOnce(&mut Context<'_>) -> Result<Plan, Error>,
    ) -> Result<Reply, Error> {
        let planned = self.plan(plan)?;
        self.state.apply(&planned.txn).expect("nothing came in between");
        Ok(planned.reply)
    }

    /// One decision on `path`, which is below `auth/`; nothing is committed.
    pub fn decide(
        &mut self,
        operation: Operation,
        path: &str,
        body: &Value,
        password: Option<&PasswordDone>,
    ) -> Result<PlanOutcome, Error> {
        self.with_request(operation, path, body, password, |ctx, method, mount, request| {
            if method.is_login(request.path) {
                method.login(ctx, mount, request)
            } else {
                method.handle(ctx, &permit(operation), mount, request)
            }
        })
    }

    /// The role by which rate limits count a login.
    pub fn role_of(&mut self, path: &str, body: &Value) -> Option<String> {
        let found = self.with_request(Operation::Write, path, body, None, |ctx, method, mount, request| {
            assert!(method.is_login(request.path));
            method.subject_of(ctx, mount, request)
        });
        found.unwrap()
    }

    fn with_request<T>(
        &mut self,
        operation: Operation,
        path: &str,
        body: &Value,
        password: Option<&PasswordDone>,
        decide: impl FnOnce(&mut Context<'_>, &'static dyn LoginMethod, &Mount, &Request<'_>) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let full_path = format!("auth/{path}");
        let (table, from, codes) = (self.table(), self.from, self.codes.clone());
        let certificates = self.certificates.clone();
        let (mount, rest) = table.resolve(&full_path).ok_or(Error::NotFound)?;
        let method = self.methods.of(mount).ok_or(Error::NotFound)?;
        let (query, nothing) = (Query(self.query.clone()), Map::new());
        let results = EffectResults {
            responses: self.responses.clone(),
            password: password.cloned(),
            ..EffectResults::default()
        };
        let request = Request {
            full_path: &full_path,
            from,
            results: &results,
            codes: &codes,
            certificates: certificates.as_deref(),
            ..Request::new(operation, rest, &query, body.as_object().unwrap_or(&nothing))
        };
        self.plan(|ctx| decide(ctx, method, mount, &request))
    }

    /// A request, as the server plans it: decided, hashed if need be, decided again, committed.
    pub fn ask(&mut self, operation: Operation, path: &str, body: Value) -> Result<Answer, Error> {
        let mut password = None;
        (self.responses, self.asked) = Default::default();
        loop {
            match self.decide(operation, path, &body, password.as_ref())? {
                PlanOutcome::Blocked(_, Effect::Request(external)) => {
                    assert!(self.responses.has_room(), "more external requests than a request may need");
                    self.run(external);
                }
                PlanOutcome::Blocked(_, Effect::PasswordHash(work)) => {
                    self.hashed += 1;
                    password = Some(work.run([7; SALT_BYTES])?);
                }
                step => return self.take(step),
            }
        }
    }

    /// Commits what a decision came to.
    pub fn take(&mut self, step: PlanOutcome) -> Result<Answer, Error> {
        let (plan, refusal) = match step {
            PlanOutcome::Ready(plan) => (plan, None),
            PlanOutcome::Denied(txn, error) => (Plan { txn, reply: Reply::no_content() }, Some(error)),
            PlanOutcome::Blocked(..) => {
                panic!("there is nothing to be done first")
            }
        };
        self.state.apply(&plan.txn).expect("nothing came in between");
        let json = |text: Option<&[u8]>| serde_json::from_slice(text.unwrap_or(b"null")).unwrap();
        let reply = plan.reply;
        refusal.map_or_else(
            || {
                Ok(Answer {
                    data: json(reply.data.as_deref().map(Vec::as_slice)),
                    auth: json(reply.auth.as_deref().map(Vec::as_slice)),
                    warnings: reply.warnings,
                })
            },
            Err,
        )
    }

    pub fn run(&mut self, external: ExternalRequest) {
        if let Task::PodFile(file) = external.task {
            let content = self.pod.clone().map(|[authorities, token]| match file {
                PodFile::Authorities => authorities,
                PodFile::Token => token,
            });
            let content = content.ok_or_else(|| "there is no such file".into());
            let outcome = content.map(|content| ExternalResponse::of_file(content.into_bytes()));
            return self.responses.add(external, Arc::new(outcome));
        }
        let known = self.web.get(&external.url).map(|(status, body)| {
            let content_type = if body.starts_with('<') { "text/xml" } else { "" };
            let body = body.as_bytes().to_vec().into();
            Ok(ExternalResponse {
                status: *status,
                content_type: content_type.to_owned(),
                retry_after: None,
                body,
            })
        });
        self.asked.push(external.clone());
        self.responses.add(external, Arc::new(known.unwrap_or_else(|| self.elsewhere.clone())));
    }

    /// A GET with these parameters.
    pub fn visit(&mut self, path: &str, query: &[(&str, &str)]) -> Result<Answer, Error> {
        self.query = query.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        let answer = self.ask(Operation::Read, path, Value::Null);
        self.query.clear();
        answer
    }

    pub fn write(&mut self, path: &str, body: Value) -> Result<Answer, Error> {
        self.ask(Operation::Write, path, body)
    }

    pub fn read(&mut self, path: &str) -> Result<Value, Error> {
        Ok(self.ask(Operation::Read, path, Value::Null)?.data)
    }

    pub fn list(&mut self, path: &str) -> Result<Value, Error> {
        Ok(self.ask(Operation::List, path, Value::Null)?.data["keys"].take())
    }

    pub fn delete(&mut self, path: &str) -> Result<Answer, Error> {
        self.ask(Operation::Delete, path, Value::Null)
    }

    pub fn identify(&self, token: &str) -> Result<Identified, Error> {
        token::identify(&self.state, &self.barrier, &self.caches, self.now_ms, token, self.from)
    }

    pub fn holds(&self, token: &str) -> bool {
        self.identify(token).is_ok()
    }
}

/// Makes a token last longer, within the limits of its mount as they stand.
pub fn renew(ctx: &mut Context<'_>, found: &StoredToken, increment_ms: u64) -> Result<Renewed, Error> {
    let table = MountTable::load(ctx.view, ctx.barrier)?;
    token::plan_renew(ctx, &table, found, increment_ms)
}
