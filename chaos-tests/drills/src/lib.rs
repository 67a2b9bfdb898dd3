//! Drills: an operator loses, switches and promotes sites while clients work at every node, or restores machines.
//!
//! They use only the API, and run on a [`Testbed`]: simulated nodes in `make sim`, real ones in `make chaos`.

mod clients;
mod findings;
mod operator;
mod placement;
mod plan;
mod promotion;
mod restores;
mod testbed;

pub use findings::{Findings, Miss};
pub use plan::{Drill, Plan, Suffrage};
pub use testbed::{Pending, Request, Response, STALE_S, Testbed};

/// Runs the drill on a cluster that is laid out as `plan` says, and has KV v2 at `secret/`.
pub fn run(plan: &Plan, testbed: &mut dyn Testbed) -> Findings {
    let drill = match plan.drill {
        Drill::ThreeSites => placement::three_sites,
        Drill::Spares => placement::spares,
        Drill::Switch => placement::switch,
        Drill::Promotion => promotion::there_and_back,
        Drill::DisturbedPromotion => promotion::disturbed,
        Drill::RivalPromotions => promotion::rivals,
        Drill::Restores => restores::machines,
        Drill::CrashedPromotion => promotion::crashed,
    };

    let mut operator = operator::Operator::new(plan, testbed);
    let formed = operator.await_voters(&[&plan.voters()]);
    let ended = formed.and_then(|_| drill(&mut operator));
    operator.finish(ended)
}
