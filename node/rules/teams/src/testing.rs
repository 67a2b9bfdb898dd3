//! A cluster in memory with people in it. Handlers are called directly, so the rights for routes are not checked.

use conclave_access::policy::Right;
use conclave_access::token::plan_root_token;
use conclave_kernel::backend::Engines;
use conclave_kernel::{Context, Error, Operation, Plan, Reply};
use conclave_logins::METHODS;
use conclave_schema::payload::Payload;
use conclave_system::testing::logins::World;
use serde_json::{Value, json};

use crate::actor::Actor;
use crate::project::{api, member};
use crate::record_types;

pub const ENGINES: Engines = Engines(&[&conclave_kv::V1, &conclave_kv::V2]);

pub struct Team {
    pub world: World,
    pub root: String,
}

impl Team {
    pub fn new() -> Self {
        let mut world = World::new(METHODS);
        let (token, txn) = world.plan(|ctx| plan_root_token(ctx, None)).unwrap();
        world.commit(|_| Ok(Plan { txn, reply: Reply::no_content() })).unwrap();
        Self { world, root: token.expose().clone() }
    }

    /// Creates a user, and returns the token of their login, which lasts for weeks.
    pub fn person(&mut self, name: &str) -> String {
        let password = "long enough to pass";
        let user = json!({ "password": password, "token_ttl": "768h" });
        self.world.write(&format!("userpass/users/{name}"), user).unwrap();
        self.world
            .write(&format!("userpass/login/{name}"), json!({ "password": password }))
            .unwrap()
            .token()
            .to_owned()
    }

    /// Plans without committing.
    pub fn plan<T>(
        &mut self,
        token: &str,
        plan: impl FnOnce(&mut Context<'_>, &Actor<'_>) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let (caller, mounts) = (self.world.identify(token)?, self.world.table());
        let actor = Actor { caller: &caller, mounts: &mounts, types: record_types::with_engines(ENGINES) };
        self.world.plan(|ctx| plan(ctx, &actor))
    }

    /// Commits a plan, and returns the data of its reply.
    pub fn act<T>(
        &mut self,
        token: &str,
        plan: impl FnOnce(&mut Context<'_>, &Actor<'_>) -> Result<Plan<T>, Error>,
    ) -> Result<Value, Error> {
        let plan = self.plan(token, plan)?;
        Ok(self.world.take(plan.erase_type().into())?.data)
    }

    pub fn write_project(&mut self, token: &str, name: &str, body: Value) -> Result<Value, Error> {
        self.act(token, |ctx, actor| api::write(ctx, actor, name, Payload::new(body.as_object().unwrap())))
    }

    pub fn project(&mut self, name: &str) {
        self.write_project(&self.root.clone(), name, json!({})).unwrap();
    }

    pub fn give_role(&mut self, token: &str, project: &str, name: &str, role: &str) -> Result<Value, Error> {
        let body = json!({ "role": role });
        self.act(token, |ctx, actor| {
            member::write(ctx, actor, project, name, Payload::new(body.as_object().unwrap()))
        })
    }

    /// Creates a person, gives them a role with the root token, and returns their token.
    pub fn member(&mut self, project: &str, name: &str, role: &str) -> String {
        let token = self.person(name);
        self.give_role(&self.root.clone(), project, name, role).unwrap();
        token
    }

    pub fn may(&self, token: &str, operation: Operation, path: &str) -> bool {
        self.world
            .identify(token)
            .is_ok_and(|caller| caller.identity.acl().holds(&Right::new(operation, path)))
    }
}
