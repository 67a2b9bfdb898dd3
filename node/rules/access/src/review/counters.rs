//! `sys/internal/counters`: how many entities and tokens there are.

use std::ops::ControlFlow;

use conclave_kernel::{Context, Error, Reply};
use conclave_schema::Response;

use crate::identity;
use crate::token::live;

#[derive(Response)]
pub struct Counters<T> {
    counters: T,
}

#[derive(Response)]
pub struct EntityCounters {
    entities: Count,
}

#[derive(Response)]
pub struct TokenCounters {
    /// Batch tokens are not stored, so they cannot be counted.
    service_tokens: Count,
}

#[derive(Response)]
struct Count {
    total: u64,
}

pub fn entities(ctx: &Context<'_>) -> Result<Reply<Counters<EntityCounters>>, Error> {
    let mut total = 0;
    identity::each_entity(ctx, |_| {
        total += 1;
        Ok(())
    })?;
    Ok(Reply::of(&Counters { counters: EntityCounters { entities: Count { total } } }))
}

pub fn tokens(ctx: &Context<'_>) -> Result<Reply<Counters<TokenCounters>>, Error> {
    let mut total = 0;
    live::each(ctx, None, |_| {
        total += 1;
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(Reply::of(&Counters { counters: TokenCounters { service_tokens: Count { total } } }))
}
